#!/usr/bin/env bash
# Makes the reference of the public modules from a build that is there already; a warning fails it.
#
#   docs.sh [DIRECTORY]        where it goes, to be served as static files; default: nowhere
set -euo pipefail
# What follows runs elsewhere.
output=${1:-}
case $output in '' | /*) ;; *) output=$PWD/$output ;; esac
cd "$(dirname "$0")/../.."
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
. Tests/Scripts/modules.sh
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
