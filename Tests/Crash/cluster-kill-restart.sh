#!/usr/bin/env bash
# Kills and pauses the nodes of a three-node cluster under load, and checks after each round that
# the clients' history is linearizable and that all nodes hold every acknowledged write.
#
#   Tests/Crash/cluster-kill-restart.sh [ROUNDS] [--seed=N]    100 rounds by default
#
# The logs are created in TMPDIR. The programs are built first, unless RAFTLOG_BIN is set.
tests=$(dirname "$0")/../Integration
[[ ${1:---seed=} != --seed=* ]] || set -- 100 "$@"
[[ $1 =~ ^0*[1-9][0-9]*$ ]] || { echo "usage: $0 [ROUNDS] [--seed=N]" >&2; exit 64; }
"$tests/run.sh" "$tests/cluster/test_kill_restart.py" "--rounds=$1" "${@:2}" &&
  echo "$1 rounds: no acknowledged entry was lost, changed or reordered"
