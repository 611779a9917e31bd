// Fuzzes `LogEngine` by running the same operations on the engine and on an in-memory model.
//
// Input layout (see `LogProgram` for the fields):
//
//   offset size
//        0    2  engine options and random seed
//        2  4*n  operations, run in order
//
// Checked properties:
// - The log matches the model, no matter how far disk I/O lags behind the requests.
// - After a process kill, the recovered log reflects every operation that the engine reported as
//   written. Of the pending operations, it reflects a prefix, which may be empty.
// - The engine rejects invalid requests.

import FuzzSupport

/// Writes the seed corpus and exits if `FUZZ_SEEDS` is set.
@c(LLVMFuzzerInitialize)
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  SeedCorpus.writeIfRequested(LogProgram.seeds)
}

/// Runs one input and traps if a check fails.
@c(LLVMFuzzerTestOneInput)
public func testOneInput(_ data: UnsafeRawPointer?, _ size: Int) -> CInt {
  unsafe fuzz(data, size) { LogProgram($0).map { LogRun($0).run($0) } }
}

/// Mutates an input in place and returns its new size in bytes.
@c(LLVMFuzzerCustomMutator)
public func mutate(
  _ data: UnsafeMutableRawPointer?, _ size: Int, _ sizeMax: Int, _ seed: UInt32
) -> Int {
  unsafe Mutation.run(data, size, sizeMax, seed) { mutation in
    mutation.mutateRecords(headerBytes: LogProgram.headerBytes, recordBytes: LogProgram.recordBytes)
  }
}
