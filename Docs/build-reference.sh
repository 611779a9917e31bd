#!/usr/bin/env bash
# Builds the DocC reference for the public modules from an existing release build. Warnings are
# treated as errors.
#
#   Docs/build-reference.sh [DIRECTORY]
#
# Writes a static site to DIRECTORY. Without DIRECTORY, the output is discarded.
set -euo pipefail
# Make the output path absolute before changing the working directory.
output=${1:-}
case $output in '' | /*) ;; *) output=$PWD/$output ;; esac
cd "$(dirname "$0")/.."
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
. Tests/modules.sh
target=$(swift -print-target-info | sed -n 's/^ *"triple" *: *"\(.*\)".*/\1/p' | head -n 1)

mkdir "$scratch/graphs"
for page in Docs/Reference.docc/*.md; do
  module=$(basename "$page" .md)
  [ "$module" != Reference ] || continue
  swift symbolgraph-extract -module-name "$module" -target "$target" "${modules[@]}" \
    -minimum-access-level public -skip-inherited-docs -output-dir "$scratch/graphs"
done
"$(dirname "$(readlink -f "$(command -v swift)")")/docc" convert Docs/Reference.docc --warnings-as-errors \
  --additional-symbol-graph-dir "$scratch/graphs" --output-dir "${output:-$scratch/pages}" \
  --fallback-display-name raftlog --fallback-bundle-identifier raftlog
