#!/usr/bin/env bash
# Builds the release archive for this Linux host's architecture, and prints its path.
#
#   Sources/Packaging/release.sh [DIRECTORY]    the default is .build-release
#
# The archive has stripped `raftlog` and `walinspect` programs with TLS and S3, shell completions,
# manual pages and licenses. It runs without a Swift toolchain on hosts whose glibc is at least as
# new as that of the build host. The first build takes about 10 minutes on two cores.
set -euo pipefail
case ${1:-} in -*) sed -n '2,/^set/s/^# \{0,1\}//p' "$0"; exit 64 ;; esac
root=$(cd "$(dirname "$0")/../.." && pwd)
scratch=$root/.build-release
mkdir -p "${1:-$scratch}"
output=$(cd "${1:-$scratch}" && pwd)
cd "$root"

programs=(raftlog walinspect)
Sources/Packaging/install.sh "$scratch/bin" --traits S3
swift build --package-path "$scratch/checkouts/swift-argument-parser" --product generate-manual \
  --scratch-path "$scratch/manual" -debug-info-format none >&2

name=raftlog-$("$scratch/bin/raftlog" --version)-linux-$(uname -m)
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
umask 022
mkdir -p "$stage/$name" && cd "$stage/$name"
mkdir -p bin share/{man/man1,doc/raftlog,bash-completion/completions,zsh/site-functions} \
  share/fish/vendor_completions.d
for program in "${programs[@]}"; do
  install --strip "$scratch/bin/$program" bin/
  completion=("bin/$program" --generate-completion-script)
  "${completion[@]}" bash >"share/bash-completion/completions/$program"
  "${completion[@]}" zsh >"share/zsh/site-functions/_$program"
  "${completion[@]}" fish >"share/fish/vendor_completions.d/$program.fish"
  "$scratch/manual/debug/generate-manual" "$PWD/bin/$program" --multi-page \
    --output-directory share/man/man1
done
# The generator writes empty lines, which mdoc rejects, and a placeholder for the exit statuses.
sed -i 's/^$/.Pp/; /^\.Sh "EXIT STATUS"$/d; /^\.Ex -std$/d' share/man/man1/*.1
# The generator names a subcommand's page `raftlog.serve`, but `man raftlog serve` needs a hyphen.
for page in share/man/man1/*.*.1; do
  stem=$(basename "$page" .1)
  ln -s "$stem.1" "share/man/man1/${stem//./-}.1"
done
install -m 644 "$root"/{README.md,CHANGELOG.md,LICENSE} share/doc/raftlog/
while read -r file; do install -D -m 644 "$root/$file" "share/doc/raftlog/$file"; done < <(
  cd "$root" && find Docs -name '*.md' -not -path '*/.*'
)
# The programs contain code from their dependencies.
for file in "$scratch"/checkouts/*/{LICENSE,NOTICE}*; do
  [ ! -f "$file" ] || install -D -m 644 "$file" "share/doc/raftlog/licenses/${file#*/checkouts/}"
done

tar -C "$stage" --sort=name --owner=0 --group=0 --numeric-owner -czf "$output/$name.tar.gz" "$name"
cd "$output"
sha256sum "$name.tar.gz" >"$name.tar.gz.sha256"
echo "$output/$name.tar.gz"
