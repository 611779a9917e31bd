#!/usr/bin/env bash
# Builds and runs `raftlog demo`: starts three nodes, kills the leader under load, and verifies that
# every line is stored exactly once. The first build takes a few minutes.
#
#   Docs/Examples/demo.sh [--input FILE] [--entries N] [--nodes N] [--keep] [--json]
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
"$root/Tests/setup.sh" build
# The demo needs neither TLS nor debug information. Its own build directory keeps these options
# from invalidating the regular build.
swift build -c release --package-path "$root" --scratch-path "$root/.build/demo" \
  --product raftlog --disable-default-traits -debug-info-format none >&2
exec "$root/.build/demo/release/raftlog" demo "$@"
