#!/usr/bin/env bash
# Kills and pauses the nodes of a three-node cluster under load, and checks after each round that
# the clients' history is linearizable and that all nodes hold every acknowledged write.
#
#   Tests/Crash/cluster-kill-restart.sh [ROUNDS]    100 rounds by default
#
# The logs are created in TMPDIR. The programs are built first, unless RAFTLOG_BIN is set.
tests=$(dirname "$0")/../Integration
[[ ${1:-1} =~ ^0*[1-9][0-9]*$ ]] || { echo "usage: $0 [ROUNDS]" >&2; exit 64; }
exec "$tests/run.sh" "$tests/cluster/test_kill_restart.py" "--rounds=${1:-100}" "${@:2}"
