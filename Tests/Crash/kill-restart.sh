#!/usr/bin/env bash
# Kills the writer of a standalone log with SIGKILL at random times, also during recovery, and
# checks after each kill that every acknowledged entry is intact.
#
#   Tests/Crash/kill-restart.sh [ROUNDS] [--seed=N]    200 rounds by default
#
# The log is created in TMPDIR. The programs are built first, unless RAFTLOG_BIN is set.
tests=$(dirname "$0")/../Integration
[[ ${1:---seed=} != --seed=* ]] || set -- 200 "$@"
[[ $1 =~ ^0*[1-9][0-9]*$ ]] || { echo "usage: $0 [ROUNDS] [--seed=N]" >&2; exit 64; }
"$tests/run.sh" "$tests"/crash/test_{kill_restart,repacking}.py -k survive_sigkill \
  "--rounds=$1" "${@:2}" &&
  echo "$1 rounds: no acknowledged entry was lost, changed or reordered"
