// Fuzzes manifest decoding and recovery. The input replaces both manifest copies in a sample log
// directory (see `ManifestInput` for the layout).
//
// Checked properties:
// - If a manifest decodes, its state is consistent and is unchanged by rewriting the manifest.
// - Reading and opening the log never crashes.
// - Every entry that is read was once appended to a sample log.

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
