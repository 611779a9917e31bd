// Fuzzes segment scanning and recovery. The input is a segment file followed by one byte that
// selects how the manifest describes the segment (see `SegmentRole`).
//
// Checked properties:
// - Scanning, reading and recovery never crash.
// - Either the log refuses to open, or it contains exactly the entries in the segment's valid
//   prefix, both before and after recovery.
// - A recovered log accepts an append.

import FuzzSupport

/// Writes the seed corpus and exits if `FUZZ_SEEDS` is set.
@c(LLVMFuzzerInitialize)
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  SeedCorpus.writeIfRequested(SegmentSeeds.all)
}

/// Runs one input and traps if a check fails.
@c(LLVMFuzzerTestOneInput)
public func testOneInput(_ data: UnsafeRawPointer?, _ size: Int) -> CInt {
  unsafe fuzz(data, size) { SegmentCheck($0)?.run() }
}

/// Mutates an input in place and returns its new size in bytes.
@c(LLVMFuzzerCustomMutator)
public func mutate(
  _ data: UnsafeMutableRawPointer?, _ size: Int, _ sizeMax: Int, _ seed: UInt32
) -> Int {
  unsafe Mutation.run(data, size, sizeMax, seed) { mutation in mutation.mutateSegment() }
}
