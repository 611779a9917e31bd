#!/usr/bin/env bash
# Installs what the tests need, builds in release mode, and runs the Swift and integration tests.
#
#   Tests/run.sh               the default tier: every feature once, in about seven minutes after the build
#   Tests/run.sh --extended    all tests, with larger workloads; the S3 tests need micromamba
#   Tests/run.sh --part=K/N    also the slow tests and every Nth short extended test, from the Kth
#   Tests/run.sh --seed=N      repeats the random choices of an earlier run
#
# To run single tests, use `swift test --filter NAME` or Tests/Integration/run.sh.
set -euo pipefail
usage() { sed -n '2,/^set/s/^# \{0,1\}//p' "$0"; }
tier="test" build=tests complete=false
for argument in "$@"; do
  case $argument in
    --extended) tier=extended build=all complete=true ;;
    --part=*) tier=extended build=all ;;
    --seed=* | --durations=*) ;;
    -h | --help) usage; exit ;;
    *) echo "unknown option: $argument" >&2; usage >&2; exit 64 ;;
  esac
done
cd "$(dirname "$0")/.."
step() { printf '=== %s (at %d:%02d)\n' "$1" $((SECONDS / 60)) $((SECONDS % 60)); }

step "setup and build"
Tests/setup.sh "$tier"
Tests/build.sh $build
export RAFTLOG_BIN=$PWD/.build/release
remaining="slow or extended"
if $complete; then
  # The simulations and the other builds take over an hour, so they run while other tests wait.
  Tests/Integration/run.sh --numprocesses=2 --dist=worksteal -v -m background "$@" \
    >.build/background.log 2>&1 &
  background=$! remaining="($remaining) and not background"
  trap 'kill $background 2>/dev/null || true' EXIT
  # Without micromamba, pytest reports the S3 tests as skipped.
  if type -P micromamba >/dev/null; then Tests/setup.sh s3; fi
fi

# If nodes cannot connect at all, fail now instead of after a timeout in every other test.
step "smoke test"
Tests/Integration/run.sh --quiet Tests/Integration/cluster/test_unprivileged.py

step "Swift tests, which run in parallel and mostly report at the end"
swift_test=(swift test -c release --skip-build)
if [ "$(id -u)" -eq 0 ] && [ "$(uname)" = Linux ]; then
  # These tests run nodes in their own process, so it must not have root's capabilities. It keeps
  # file access only if it needs that for another user's checkout.
  capabilities=-all
  [ -O . ] || capabilities+=,+dac_override,+fowner
  swift_test=(setpriv --inh-caps=-all "--bounding-set=$capabilities" "${swift_test[@]}")
fi
# A port reservation lasts for a minute, and the exhaustive tests can delay other tests for longer.
# The tests that listen on ports therefore run separately.
listening='^(RaftLogTests|RaftTransportTests|RESPServerTests)\.'
"${swift_test[@]}" --filter "$listening"
skipped=$listening
[ $tier = extended ] || skipped+='|(StorageExploration|RepairExploration|ReaderComparison)Tests'
"${swift_test[@]}" --skip "$skipped"

# The quick tests mostly wait for timers and disks. The others can each use all cores.
step "quick integration tests, in parallel"
Tests/Integration/run.sh --numprocesses=4 --dist=loadgroup -m "not slow and not extended" "$@"
if [ $tier = extended ]; then
  step "slow and extended integration tests"
  Tests/Integration/run.sh -m "$remaining" "$@"
fi
if $complete; then
  step "simulations and other builds, whose progress is in .build/background.log"
  wait $background || { cat .build/background.log; exit 1; }
  trap - EXIT
  tail -n 1 .build/background.log
fi
step "all tests passed"
