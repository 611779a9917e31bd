#!/usr/bin/env bash
# Builds in release mode in .build/release. The demo and the tests share this build, so each
# compiles only what the other has not.
#
#   Tests/build.sh [programs]   raftlog, walinspect, raftlog-sim and logbench
#   Tests/build.sh demo         only raftlog, without TLS unless that is already compiled
#   Tests/build.sh tests        what the default test tier needs: everything except logbench
#   Tests/build.sh all          everything
#
# The build has no debug information, which is slow to generate. Other release builds in .build
# recompile everything unless they also pass `-debug-info-format none`.
set -euo pipefail
usage() { sed -n '2,/^set/s/^# \{0,1\}//p' "$0"; }
root=$(cd "$(dirname "$0")/.." && pwd)
options=(-c release -debug-info-format none --package-path "$root")
omitted=''
case ${1:-programs} in
  programs) ;;
  demo)
    options+=(--product raftlog)
    [ -e "$root/.build/release/Modules/NIOSSL.swiftmodule" ] || omitted=TLS ;;
  tests) options+=(--build-tests) omitted=benchmarks ;;
  all) options+=(--build-tests) ;;
  -h | --help) usage; exit ;;
  *) echo "unknown argument: $1" >&2; usage >&2; exit 64 ;;
esac
"$root/Tests/setup.sh" build
RAFTLOG_OMIT=$omitted swift build "${options[@]}" >&2
