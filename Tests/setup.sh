#!/usr/bin/env bash
# Installs missing prerequisites. Only system packages need root or sudo.
#
#   Tests/setup.sh build       liblz4 and pkg-config
#   Tests/setup.sh python      the Python packages of the tests, in .build/venv
#   Tests/setup.sh [test]      both, and the tools of the default test tier
#   Tests/setup.sh extended    also the tools of the extended tier, including a browser
#   Tests/setup.sh measure     what `logbench all` and `logbench cost` need
set -euo pipefail
cd "$(dirname "$0")/.."
PATH=$PATH:/usr/sbin:/sbin
case ${1:-test} in
  build | python) groups=$1 ;;
  test) groups="build python test" ;;
  extended) groups="build python test extended" ;;
  measure) groups="build measure" ;;
  *) echo "usage: $0 [build | python | test | extended | measure]" >&2; exit 64 ;;
esac

missing=()
has() { type -P "$1" >/dev/null; }
add() { # add DEBIAN_PACKAGE [HOMEBREW_FORMULA]; without a formula it is needed only on Linux
  if [ "$(uname)" = Linux ]; then missing+=("$1"); elif [ $# -gt 1 ]; then missing+=("$2"); fi
}
for group in $groups; do
  case $group in
    build)
      has swift || { echo "swift is not on PATH; install Swift 6.3 from swift.org" >&2; exit 1; }
      has pkg-config || add pkg-config pkg-config
      pkg-config --exists liblz4 2>/dev/null || add liblz4-dev lz4 ;;
    python) python3 -c 'import ensurepip' 2>/dev/null || add python3-venv python ;;
    test)
      has redis-cli || add redis-tools redis
      has openssl || add openssl openssl
      pkg-config --exists sqlite3 2>/dev/null || add libsqlite3-dev
      has ip || add iproute2
      has pgrep || add procps
      has mkfs.ext4 || add e2fsprogs
      has cc || has clang || add gcc
      for tool in strace time mount; do has "$tool" || add "$tool"; done ;;
    extended)
      has valgrind || add valgrind
      has strip || add binutils
      has chromium || add chromium ;;
    measure)
      has redis-server || add redis-server redis
      has valgrind || add valgrind ;;
  esac
done

install_packages() {
  local as_root=(env DEBIAN_FRONTEND=noninteractive)
  [ "$(id -u)" -eq 0 ] || as_root=(sudo "${as_root[@]}")
  if [ "$(uname)" = Darwin ]; then
    has brew && brew install "$@"
  else
    has apt-get && has "${as_root[0]}" && "${as_root[@]}" apt-get update -qq &&
      "${as_root[@]}" apt-get install -y -qq --no-install-recommends "$@" >/dev/null
  fi
}
if [ ${#missing[@]} -gt 0 ]; then
  echo "installing system packages: ${missing[*]}" >&2
  install_packages "${missing[@]}" || {
    echo "cannot install ${missing[*]}; install these packages as root, then try again" >&2
    exit 1
  }
fi

venv=.build/venv
requirements=Tests/Integration/requirements.txt
if [[ $groups == *python* ]] &&
  ! { [ -x $venv/bin/python ] && cmp -s $requirements $venv/requirements.txt; }; then
  python3 -c 'import sys; sys.exit("the tests need Python 3.9" if sys.version_info < (3, 9) else 0)'
  echo "installing Python packages in $venv" >&2
  python3 -m venv --clear $venv
  $venv/bin/python -m pip install --quiet --requirement $requirements
  cp $requirements $venv
fi
