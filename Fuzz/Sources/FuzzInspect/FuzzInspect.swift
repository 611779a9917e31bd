// Fuzzes `walinspect` by running its commands on a sample log directory with injected faults.
//
// Input layout:
//
//   offset size
//        0    1  sample directory
//        1    1  bit 0: a writer holds the directory lock
//                bit 1: repair keeps the entries after the damage instead of those before it
//                bits 2-3: commands to run (0: summaries, 1: entries, 2: repair, 3: single file)
//                bits 4-7: the file to inspect if bits 2-3 are 3
//        2  8*n  fault records, applied in order (see `DirectoryMutant`)
//
// Checked properties:
// - Every command exits with one of its documented statuses.
// - The output is printable text, except for the raw payloads that `salvage` writes. With `--json`,
//   it is one JSON object per line.
// - Every entry that a command prints was once appended to a sample log.
// - `verify` does not report a log as clean if detectable disk faults removed entries.
// - `diff` does not report logs as equal if their entries differ.
// - Only `repair --apply` modifies the directory.

import FuzzSupport

/// Writes the seed corpus and exits if `FUZZ_SEEDS` is set.
@c(LLVMFuzzerInitialize)
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  SeedCorpus.writeIfRequested(InspectInput.seeds)
}

/// Runs one input and traps if a check fails.
@c(LLVMFuzzerTestOneInput)
public func testOneInput(_ data: UnsafeRawPointer?, _ size: Int) -> CInt {
  unsafe fuzz(data, size) { InspectInput($0).map { InspectRun($0).run() } }
}

/// Mutates an input in place and returns its new size in bytes.
@c(LLVMFuzzerCustomMutator)
public func mutate(
  _ data: UnsafeMutableRawPointer?, _ size: Int, _ sizeMax: Int, _ seed: UInt32
) -> Int {
  unsafe Mutation.run(data, size, sizeMax, seed) { mutation in
    mutation.mutateRecords(
      headerBytes: DirectoryMutant.headerBytes, recordBytes: DirectoryMutant.recordBytes)
  }
}
