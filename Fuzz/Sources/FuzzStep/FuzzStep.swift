// Fuzzes `RaftCore` with a sequence of events. The events drive either a cluster of correct nodes,
// or a single node with hostile peers, which send arbitrary messages.
//
// Input layout:
//
//   offset size
//        0    1  0-127: a cluster of correct nodes; 128-255: one node with hostile peers
//        1    1  seed for the cluster or for the node's options
//        2 12*n  events, run in order (see `ClusterProgram` and `HostilePeers`)
//
// Checked properties:
// - No event makes a core trap or violate its internal invariants.
// - A cluster preserves Raft's safety properties and makes progress once the faults stop.
// - A node with hostile peers may halt, but never because of a violated internal invariant. The
//   term, vote and entries that it reports in its messages are durable.

import FuzzSupport

/// Writes the seed corpus and exits if `FUZZ_SEEDS` is set.
@c(LLVMFuzzerInitialize)
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  SeedCorpus.writeIfRequested(StepInput.seeds)
}

/// Runs one input and traps if a check fails.
@c(LLVMFuzzerTestOneInput)
public func testOneInput(_ data: UnsafeRawPointer?, _ size: Int) -> CInt {
  unsafe fuzz(data, size) { bytes in
    guard let input = StepInput(bytes) else { return }
    if input.isHostile {
      HostilePeers(seed: input.seed).run(input.records)
    } else {
      ClusterProgram.run(input)
    }
  }
}

/// Mutates an input in place and returns its new size in bytes.
@c(LLVMFuzzerCustomMutator)
public func mutate(
  _ data: UnsafeMutableRawPointer?, _ size: Int, _ sizeMax: Int, _ seed: UInt32
) -> Int {
  unsafe Mutation.run(data, size, sizeMax, seed) { mutation in
    mutation.mutateRecords(headerBytes: StepInput.headerBytes, recordBytes: StepInput.recordBytes)
  }
}
