#!/usr/bin/env bash
# Builds and runs `raftlog demo`: starts three nodes, kills the leader under load, and verifies that
# every line is stored exactly once. The first build takes 6 to 9 minutes on two cores.
#
#   Docs/Examples/demo.sh [--input FILE] [--entries N] [--nodes N] [--keep] [--json]
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
"$root/Tests/build.sh" demo
exec "$root/.build/release/raftlog" demo "$@"
