#!/usr/bin/env bash
# Builds `raftlog` and `walinspect` for distribution, and installs them in a directory.
#
#   Sources/Packaging/install.sh DIRECTORY [OPTION...]
#
#   --logbench                 also installs `logbench`, the benchmark suite
#   --traits S3                adds support for archives in S3
#   --disable-default-traits   leaves out TLS, which shortens the build
#
# The programs use cross-module optimization. On Linux, they also contain the Swift runtime, so they
# run without a toolchain. The build directory is .build-release, and the first build takes about 10
# minutes on two cores. The script calls sudo only to install a missing system package.
set -euo pipefail
usage() { sed -n '2,/^set/s/^# \{0,1\}//p' "$0"; }
fail() { echo "$1" >&2; usage >&2; exit 64; }
root=$(cd "$(dirname "$0")/../.." && pwd)
scratch=$root/.build-release

# These are command-line options because a package with unsafe flags cannot be a dependency.
options=(-c release -Xswiftc -cross-module-optimization -debug-info-format none)
[ "$(uname)" != Linux ] || options+=(--static-swift-stdlib)
programs=(raftlog walinspect)
destination='' setup=build
while [ $# -gt 0 ]; do
  case $1 in
    -h | --help) usage; exit ;;
    --logbench) programs+=(logbench) ;;
    --disable-default-traits) options+=("$1") ;;
    --traits)
      [ "${2:-}" = S3 ] || fail "--traits needs the value S3"
      options+=(--traits S3) setup=release
      shift ;;
    -*) fail "unknown option: $1" ;;
    *) [ -z "$destination" ] || fail "unexpected argument: $1"; destination=$1 ;;
  esac
  shift
done
[ -n "$destination" ] || fail "name the directory to install in"

"$root/Tests/setup.sh" $setup
if ! mkdir -p "$destination" || [ ! -w "$destination" ]; then
  echo "cannot write to $destination; install in a directory such as ~/.local/bin" >&2
  exit 73
fi
for program in "${programs[@]}"; do
  swift build --package-path "$root" --scratch-path "$scratch" "${options[@]}" \
    --product "$program" >&2
done
for program in "${programs[@]}"; do install -m 755 "$scratch/release/$program" "$destination/"; done
echo "installed ${programs[*]} in $destination" >&2
