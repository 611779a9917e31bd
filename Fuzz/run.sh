#!/usr/bin/env bash
# Builds and runs the fuzzers.
#
#   Fuzz/run.sh SECONDS [FUZZER...]
#
# Runs each FUZZER (default: all) for SECONDS seconds, then prints a table of execution counts. If
# SECONDS is 0, only builds the fuzzers. Exits with 1 if a fuzzer fails and 64 on a usage error.
#
# Each fuzzer generates its own seed corpus and replays Regressions/FUZZER before it starts fuzzing.
# Set FUZZ_CORPUS to a directory to keep corpora and crashing inputs between runs. By default they
# go to a temporary directory, which is deleted unless a fuzzer fails.
#
# A failed check prints FOUND and a description to standard error. Any other trap prints the Swift
# runtime's message. The script then prints the path of the input and the seed of the run.
#
# To reproduce a crash:
#
#   SWIFT_BACKTRACE=enable=no .build/fuzz/release/FUZZER PATH
#
# To minimize the input:
#
#   SWIFT_BACKTRACE=enable=no .build/fuzz/release/FUZZER -minimize_crash=1 -runs=100000 PATH
#
# To repeat an entire run, start from the same corpus and pass -seed=SEED to the fuzzer.
#
# After fixing a bug, add the minimized input to Regressions/FUZZER.
set -euo pipefail

here=$(cd "$(dirname "$0")" && pwd)
all=(FuzzBatch FuzzSegment FuzzManifest FuzzVote FuzzDirectory FuzzInspect FuzzLog FuzzStep FuzzMessage
  FuzzCommands)

usage() {
  echo "usage: $0 SECONDS [FUZZER...]   fuzzers: ${all[*]}" >&2
  exit 64
}

[ $# -ge 1 ] || usage
case $1 in '' | *[!0-9]*) usage ;; esac
seconds=$((10#$1))
shift
fuzzers=("$@")
[ $# -gt 0 ] || fuzzers=("${all[@]}")
for fuzzer in "${fuzzers[@]}"; do
  [[ " ${all[*]} " == *" $fuzzer "* ]] || usage
done

# Prints a fuzzer's input size limit in bytes. Longer inputs are slower and add no coverage.
max_input_bytes() {
  case $1 in
    FuzzBatch) echo 16384 ;;
    FuzzSegment) echo 65537 ;;
    FuzzManifest) echo 32768 ;;
    FuzzVote) echo 1100 ;;
    FuzzDirectory | FuzzInspect) echo 130 ;;
    FuzzLog) echo 402 ;;
    FuzzStep) echo 3602 ;;
    FuzzMessage | FuzzCommands) echo 4096 ;;
  esac
}

keep=${FUZZ_CORPUS:-}
folder=$keep
[ -n "$folder" ] || folder=$(mktemp -d)
mkdir -p "$folder"
folder=$(cd "$folder" && pwd)
clean_up() {
  # Stop any fuzzers that are still running.
  # shellcheck disable=SC2046 # pgrep can print several process IDs
  for job in $(jobs -p); do kill "$job" $(pgrep -P "$job") || true; done 2>/dev/null
  [ -n "$keep" ] || rm -rf "$folder"
}
trap clean_up EXIT

export RAFTLOG_FUZZ=1
options=(--package-path "$here/.." --scratch-path "$here/../.build/fuzz" -c release
  --sanitize fuzzer --disable-index-store)
for fuzzer in "${fuzzers[@]}"; do swift build "${options[@]}" --product "$fuzzer"; done
[ "$seconds" -gt 0 ] || exit 0
bin=$(swift build "${options[@]}" --show-bin-path)

# The Swift backtracer hangs on a crash, which prevents libFuzzer from saving the input.
export SWIFT_BACKTRACE=enable=no

# statistic NAME LOG: prints one of libFuzzer's final statistics, or 0 if it is not in LOG.
statistic() {
  awk -v name="stat::$1:" '$1 == name { value = $2 } END { print value + 0 }' "$2"
}

# row FUZZER EXECUTIONS CORPUS RESULT: prints one row of the summary table.
row() {
  printf '%-14s %12d %12d %8d  %s\n' "$1" "$2" $(($2 / seconds)) "$(find "$3" -type f | wc -l)" "$4"
}

# report LOG: prints the error messages and the end of LOG, without libFuzzer's progress output.
report() {
  grep -vE '^(#[0-9]|stat::|INFO: |\s*NEW_FUNC)' "$1" >"$1.filtered" || true
  grep -E 'FOUND|Fatal error|ERROR: ' "$1.filtered" | head -n 5 >&2 || true
  tail -n 30 "$1.filtered" >&2
}

# Succeeds if the given fuzzer passes all of its regression inputs.
regressions_pass() {
  local inputs log=$folder/logs/$1-regressions
  inputs=("$here/Regressions/$1"/*)
  [ -e "${inputs[0]}" ] || return 0
  (cd "$folder" && "$bin/$1" -timeout=10 -rss_limit_mb=2048 "${inputs[@]}") >"$log" 2>&1 && return 0
  echo "--- $1: regression input failed" >&2
  report "$log"
  echo "input: $(sed -n 's/^Running: //p' "$log" | tail -n 1)" >&2
  return 1
}

# Runs one fuzzer and saves its row of the summary table. Returns 1 on failure.
fuzz() {
  local fuzzer=$1 corpus=$folder/$1 log=$folder/logs/$1 regressions=$here/Regressions/$1 state=ok runs input
  mkdir -p "$corpus"
  FUZZ_SEEDS=$corpus "$bin/$fuzzer" >"$log" 2>&1 || {
    echo "$fuzzer could not write its seeds:" >&2
    tail -n 20 "$log" >&2
    row "$fuzzer" 0 "$corpus" "NEVER RAN" >"$folder/rows/$fuzzer"
    return 1
  }
  if ! regressions_pass "$fuzzer"; then
    row "$fuzzer" 0 "$corpus" REGRESSION >"$folder/rows/$fuzzer"
    return 1
  fi
  echo "$fuzzer: $seconds seconds from $(find "$corpus" "$regressions" -type f | wc -l) inputs" >&2
  # libFuzzer writes only to the first corpus directory, so the checkout is not modified.
  (cd "$folder" && "$bin/$fuzzer" "$corpus" "$regressions" -max_total_time="$seconds" \
    -max_len="$(max_input_bytes "$fuzzer")" -rss_limit_mb=2048 -timeout=10 -use_value_profile=1 \
    -print_final_stats=1 -artifact_prefix="$folder/crashes/$fuzzer-") >"$log" 2>&1 || state=FOUND
  runs=$(statistic number_of_executed_units "$log")
  if [ $state = ok ] && [ "$runs" -eq 0 ]; then state="NEVER RAN"; fi
  row "$fuzzer" "$runs" "$corpus" "$state" >"$folder/rows/$fuzzer"
  [ "$state" != ok ] || return 0
  echo "--- $fuzzer: $state, seed $(sed -n 's/^INFO: Seed: //p' "$log")" >&2
  report "$log"
  input=$(sed -n 's/.*Test unit written to //p' "$log" | tail -n 1)
  [ -z "$input" ] || echo "to reproduce: SWIFT_BACKTRACE=enable=no $bin/$fuzzer $input" >&2
  return 1
}

# Run the fuzzers in batches, one per processor. All fuzzers in a batch finish at the same time.
mkdir -p "$folder/crashes" "$folder/logs" "$folder/rows"
failed=()
names=()
running=()
wait_for_batch() {
  local i
  for i in ${running[@]+"${!running[@]}"}; do wait "${running[i]}" || failed+=("${names[i]}"); done
  names=()
  running=()
}
processors=$(getconf _NPROCESSORS_ONLN)
for fuzzer in "${fuzzers[@]}"; do
  fuzz "$fuzzer" &
  running+=($!)
  names+=("$fuzzer")
  [ ${#running[@]} -lt "$processors" ] || wait_for_batch
done
wait_for_batch
# Keep the crashing inputs and logs after a failure.
[ ${#failed[@]} -eq 0 ] || keep=$folder

printf '%-14s %12s %12s %8s  %s\n' fuzzer executions "execs/s" inputs result
for fuzzer in "${fuzzers[@]}"; do cat "$folder/rows/$fuzzer"; done
if [ ${#failed[@]} -gt 0 ]; then
  echo "failed: ${failed[*]}; inputs in $folder/crashes, logs in $folder/logs" >&2
  exit 1
fi
