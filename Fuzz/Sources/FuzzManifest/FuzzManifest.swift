// Fuzzes manifest decoding and recovery. The input replaces both manifest copies in a sample log
// directory (see `ManifestInput` for the layout).
//
// Checked properties:
// - A manifest that decodes has a consistent state, and rewriting the manifest preserves it.
// - Reading and opening the log never crashes.
// - Reads return only entries that were written.

import FuzzSupport

/// Writes the seed corpus and exits if `FUZZ_SEEDS` is set.
@c(LLVMFuzzerInitialize)
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  SeedCorpus.writeIfRequested(ManifestInput.seeds)
}

/// Runs one input and traps if a check fails.
@c(LLVMFuzzerTestOneInput)
public func testOneInput(_ data: UnsafeRawPointer?, _ size: Int) -> CInt {
  unsafe fuzz(data, size) { ManifestInput($0).map(ManifestCheck.run) }
}

/// Mutates an input in place and returns its new size in bytes.
@c(LLVMFuzzerCustomMutator)
public func mutate(
  _ data: UnsafeMutableRawPointer?, _ size: Int, _ sizeMax: Int, _ seed: UInt32
) -> Int {
  unsafe Mutation.run(data, size, sizeMax, seed) { mutation in mutation.mutateManifests() }
}
