#!/usr/bin/env bash
# Runs integration tests. The arguments are those of pytest; see Docs/Internals/Testing.md.
#
#   Tests/Integration/run.sh Tests/Integration/cli -k truncate
#
# Builds the programs in release mode first, unless RAFTLOG_BIN names a directory that has them.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
"$root/Tests/setup.sh" python
[ -n "${RAFTLOG_BIN:-}" ] || "$root/Tests/build.sh" programs
# Without a path among the arguments, pytest collects `testpaths` only when it runs in its root.
exec "$root/.build/venv/bin/python" -B -m pytest -c "$root/Tests/Integration/pytest.ini" \
  --rootdir "$PWD" -o "testpaths='$root/Tests/Integration'" "$@"
