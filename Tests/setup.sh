#!/usr/bin/env bash
# Installs missing prerequisites. Only system packages need root or sudo.
#
#   Tests/setup.sh build       liblz4 and pkg-config
#   Tests/setup.sh python      the Python packages of the tests, in .build/venv
#   Tests/setup.sh redis       Redis 8 for the differential tests, in .build/redis; skipped without
#                              micromamba
#   Tests/setup.sh [test]      all three, and the tools of the default test tier
#   Tests/setup.sh extended    also the tools of the extended tier, including a browser
#   Tests/setup.sh containers  Buildah, a Debian base system, Compose and a Kubernetes API server;
#                              needs micromamba and takes minutes
#   Tests/setup.sh s3          MinIO, and a debug build with the S3 trait in .build-s3; needs
#                              micromamba and takes minutes
#   Tests/setup.sh release     what Sources/Packaging/release.sh needs
#   Tests/setup.sh measure     what `logbench all` and `logbench cost` need
set -euo pipefail
cd "$(dirname "$0")/.."
PATH=$PATH:/usr/sbin:/sbin
case ${1:-test} in
  build | python | redis) groups=$1 ;;
  test) groups="build python redis test" ;;
  extended) groups="build python redis test extended" ;;
  containers) groups="build python test containers" ;;
  s3) groups="build s3" ;;
  release) groups="build release" ;;
  measure) groups="build measure" ;;
  *) echo "usage: $0 [build|python|redis|test|extended|containers|s3|release|measure]" >&2; exit 64 ;;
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
      has xfs_io || add xfsprogs
      has qemu-aarch64 || add qemu-user
      has aarch64-linux-gnu-gcc || { add gcc-aarch64-linux-gnu; add libc6-dev-arm64-cross; }
      has haproxy || add haproxy
      has prometheus || add prometheus
      has prometheus-redis-exporter || add prometheus-redis-exporter
      has systemd-analyze || add systemd
      ruby -e 'require "redis"' 2>/dev/null || add ruby-redis
      has chromium || add chromium ;;
    containers)
      has micromamba || { echo "micromamba is not on PATH; install it first" >&2; exit 1; }
      for tool in buildah debootstrap; do has "$tool" || add "$tool"; done ;;
    s3)
      has micromamba || { echo "micromamba is not on PATH; install it first" >&2; exit 1; }
      pkg-config --exists zlib 2>/dev/null || add zlib1g-dev ;;
    release)
      has strip || add binutils
      pkg-config --exists zlib 2>/dev/null || add zlib1g-dev ;;
    measure)
      has redis-server || add redis-server redis
      has valgrind || add valgrind ;;
  esac
done

as_root=(env DEBIAN_FRONTEND=noninteractive)
[ "$(id -u)" -eq 0 ] || as_root=(sudo "${as_root[@]}")
install_packages() {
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
  # Debian starts the servers that it installs, but the tests run their own.
  for package in "${missing[@]}"; do
    if [[ -d /run/systemd/system && $package =~ ^(haproxy|prometheus)$ ]]; then
      "${as_root[@]}" systemctl disable --now "$package"
    fi
  done
fi

if [[ $groups == *containers* ]]; then
  tools=$PWD/.build/containers
  [ -d "$tools/conda" ] || micromamba create --quiet --yes --prefix "$tools/conda" \
    --channel conda-forge docker-compose etcd kubernetes-client kubernetes-server
  if [ ! -f "$tools/debian.tar" ]; then
    echo "installing a Debian base system in $tools/debian.tar" >&2
    "${as_root[@]}" debootstrap --variant=minbase bookworm "$tools/debian" >/dev/null
    "${as_root[@]}" tar -C "$tools/debian" --exclude='*.deb' -cf "$tools/debian.tar" .
    "${as_root[@]}" rm -rf --one-file-system "$tools/debian"
  fi
fi

# The replies must match exactly, so a new version of Redis needs a look at its changes.
redis=8.8.0
if [[ $groups == *redis* && $(.build/redis/bin/redis-server --version 2>&1) != *"v=$redis "* ]]; then
  rm -rf .build/redis
  has micromamba && micromamba create --quiet --yes --prefix "$PWD/.build/redis" \
    --channel conda-forge "redis-server=$redis" ||
    echo "cannot install Redis $redis with micromamba; the differential tests cannot run" >&2
fi

if [[ $groups == *s3* ]]; then
  [ -d .build/minio ] || micromamba create --quiet --yes --prefix "$PWD/.build/minio" \
    --channel conda-forge minio-server
  for program in raftlog walinspect; do
    swift build --scratch-path .build-s3 --traits S3 -debug-info-format none --product $program
  done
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
