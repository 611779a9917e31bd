#!/usr/bin/env bash
# Kills and pauses three hosts of 100 groups under load, and checks that the history of each group is
# linearizable.
#
#   Tests/Crash/groups-kill-restart.sh [ROUNDS] [--seed=N]    100 rounds by default
#
# The logs are created in TMPDIR. The programs and Docs/Examples are built first.
tests=$(dirname "$0")/../Integration
[[ ${1:---seed=} != --seed=* ]] || set -- 100 "$@"
[[ $1 =~ ^0*[1-9][0-9]*$ ]] || { echo "usage: $0 [ROUNDS] [--seed=N]" >&2; exit 64; }
"$tests/run.sh" "$tests/embedding/test_shards.py" --extended -k survive_kills "--rounds=$1" "${@:2}" &&
  echo "$1 rounds: the history of each group is linearizable"
