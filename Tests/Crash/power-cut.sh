#!/usr/bin/env bash
# Shuts down ext4 and XFS images without flushing them, under a standalone log and under all nodes of
# a cluster at once, and checks after each cut that every acknowledged entry is intact.
#
#   sudo Tests/Crash/power-cut.sh [ROUNDS] [--seed=N]    125 rounds of each of the four by default
#
# A cut loses the page cache and the unwritten journal, and a control run without the log's syncs must
# lose entries. It cannot show a lost drive cache or a torn sector, so a direct write into initialized
# blocks survives it even without a sync. `raftlog-sim storage` covers those.
#
# The images are created in TMPDIR. The programs are built first, unless RAFTLOG_BIN is set.
tests=$(dirname "$0")/../Integration
[[ ${1:---seed=} != --seed=* ]] || set -- 125 "$@"
[[ $1 =~ ^0*[1-9][0-9]*$ ]] || { echo "usage: $0 [ROUNDS] [--seed=N]" >&2; exit 64; }
# With CI, a missing prerequisite is a failure.
CI=true "$tests/run.sh" "$tests/crash/test_power_cuts.py" "--rounds=$1" "${@:2}" &&
  echo "$1 rounds each: no acknowledged entry was lost, changed or reordered"
