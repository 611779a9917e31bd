import LogBuffers
import LogFormat
import LogRecovery
import RaftNode

/// A state machine whose state is a running hash of all applied entries.
///
/// If it retains entries, each entry of kind `control` is a trim.
struct SimulatedStateMachine: Hashable, Sendable {
  var applied: LogIndex = 0
  var chainHash: UInt64 = 0
  /// The index of the last entry of kind `data`.
  var lastDataIndex: LogIndex = 0
  /// The first index that the log must keep, or `nil` if no entries are retained.
  var firstRetained: LogIndex?

  mutating func apply(_ entry: Entry, _ retention: ClusterPlan.Retention?) {
    precondition(entry.index == applied + 1, "entry applied out of order")
    applied = entry.index
    var mixed = SplitMix64(
      seed: chainHash ^ UInt64(entry.checksum) ^ entry.term << 32 ^ UInt64(entry.kind.rawValue)
        << 56)
    chainHash = mixed.next()
    if entry.kind == .data { lastDataIndex = applied }
    if entry.kind == .control, let retention, let first = firstRetained {
      let kept = min(applied, chainHash % retention.entriesKeptMax)
      firstRetained = max(first, applied + 1 - kept)
    }
  }

  /// Encodes the state, followed by up to `padding` bytes that vary the snapshot size.
  func encoded(padding: Int) -> Bytes {
    var writer = ByteWriter(capacity: 32 + padding)
    writer.u64(applied)
    writer.u64(chainHash)
    writer.u64(lastDataIndex)
    writer.u64(firstRetained ?? 0)
    // Use random padding so that compression cannot shrink it.
    var random = SplitMix64(seed: chainHash)
    for _ in 0..<padding / 8 { writer.u64(random.next()) }
    return writer.finish()
  }

  init(retainsEntries: Bool = false) { firstRetained = retainsEntries ? 1 : nil }

  init(_ state: SnapshotStateReader) throws {
    var state = state
    var bytes = ByteWriter(capacity: state.remaining)
    while let block = try state.next() { bytes.bytes(block.span) }
    var reader = ByteReader(bytes.span)
    applied = try reader.u64()
    chainHash = try reader.u64()
    lastDataIndex = try reader.u64()
    let first = try reader.u64()
    firstRetained = first > 0 ? first : nil
  }
}
