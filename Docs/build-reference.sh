#!/usr/bin/env bash
# Builds the DocC reference for the public modules from an existing release build. Warnings are
# treated as errors.
#
#   Docs/build-reference.sh [DIRECTORY]
#
# Writes a static site to DIRECTORY. Without DIRECTORY, the output is discarded.
# Fails if the declarations differ from Docs/public-api.txt, which RECORD_API=1 updates.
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
python3 - "$scratch"/graphs/* >"$scratch/api" <<'PYTHON'
import json, sys

lines = set()
for graph in (json.load(open(path)) for path in sys.argv[1:]):
    names = {s["identifier"]["precise"]: ".".join(s["pathComponents"]) for s in graph["symbols"]}
    for symbol in graph["symbols"]:
        if "::SYNTHESIZED::" not in symbol["identifier"]["precise"]:
            text = "".join(part["spelling"] for part in symbol["declarationFragments"])
            scope = ".".join(symbol["pathComponents"][:-1]) or symbol["pathComponents"][0]
            lines.add(f"{scope}: {' '.join(text.split())}")
    for link in graph["relationships"]:
        target = link.get("targetFallback") or names.get(link["target"])
        if link["kind"] in ("conformsTo", "inheritsFrom") and link["source"] in names and target:
            if target not in ("Swift.SendableMetatype", "Swift.Copyable", "Swift.Escapable"):
                lines.add(f"{names[link['source']]}: is {target.split('.')[-1]}")
print(*sorted(lines), sep="\n")
PYTHON
[ -z "${RECORD_API:-}" ] || cp "$scratch/api" Docs/public-api.txt
diff -U0 Docs/public-api.txt "$scratch/api" >&2 ||
  { echo "the public API has changed; update CHANGELOG.md, and run RECORD_API=1 $0" >&2; exit 1; }
"$(dirname "$(readlink -f "$(command -v swift)")")/docc" convert Docs/Reference.docc --warnings-as-errors \
  --additional-symbol-graph-dir "$scratch/graphs" --output-dir "${output:-$scratch/pages}" \
  --fallback-display-name raftlog --fallback-bundle-identifier raftlog
