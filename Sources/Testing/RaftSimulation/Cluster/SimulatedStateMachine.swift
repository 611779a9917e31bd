import LogBuffers
import LogFormat
import LogRecovery
import RaftNode

/// A state machine whose state is a running hash of all applied entries.
struct SimulatedStateMachine: Hashable, Sendable {
  var applied: LogIndex = 0
  var chainHash: UInt64 = 0

  mutating func apply(_ entry: Entry) {
    precondition(entry.index == applied + 1, "entry applied out of order")
    applied = entry.index
    var mixed = SplitMix64(
      seed: chainHash ^ UInt64(entry.checksum) ^ entry.term << 32 ^ UInt64(entry.kind.rawValue)
        << 56)
    chainHash = mixed.next()
  }

  /// Encodes the state, followed by up to `padding` bytes that vary the snapshot size.
  func encoded(padding: Int) -> Bytes {
    var writer = ByteWriter(capacity: 16 + padding)
    writer.u64(applied)
    writer.u64(chainHash)
    // Use random padding so that compression cannot shrink it.
    var random = SplitMix64(seed: chainHash)
    for _ in 0..<padding / 8 { writer.u64(random.next()) }
    return writer.finish()
  }

  init() {}

  init(_ state: SnapshotStateReader) throws {
    var state = state
    var bytes = ByteWriter(capacity: state.remaining)
    while let block = try state.next() { bytes.bytes(block.span) }
    var reader = ByteReader(bytes.span)
    applied = try reader.u64()
    chainHash = try reader.u64()
  }
}
