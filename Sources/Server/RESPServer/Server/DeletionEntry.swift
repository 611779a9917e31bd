import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import RaftLog

/// The part of a log entry that the cluster accepts while its disks are full.
///
/// The server classifies requests only after a rejection, which keeps parsing off the hot path.
struct DeletionEntry {
  /// The entry without the requests that can add data.
  let payload: Bytes
  /// The ascending positions of the omitted requests in the original entry.
  let omitted: [Int]
  /// Whether the entry deletes keys or records, instead of only acknowledging them, for example.
  let hasDeletion: Bool

  /// Returns `nil` unless `entry` contains a write that cannot add data.
  init?(_ entry: Bytes) {
    guard var transaction = try? Transaction(decoding: entry) else { return nil }
    let requests = transaction.requests
    let canGrow = requests.map(\.canGrow)
    transaction.requests = requests.indices.filter { !canGrow[$0] }.map { requests[$0] }
    guard transaction.requests.contains(where: \.isWrite) else { return nil }
    omitted = requests.indices.filter { canGrow[$0] }
    hasDeletion = transaction.requests.contains(where: \.hasDeletion)
    payload = transaction.encoded
  }

  /// Returns the replies to the original entry, with `error` for each omitted request.
  func merge(_ replies: [PendingReply], error: Reply) -> [PendingReply] {
    omitted.reduce(into: replies) { $0.insert(.ready(error), at: $1) }
  }
}

extension ReplicatedStateMachine<KeyspaceMachine> {
  /// Performs a transaction that adds no data, even if the disks are full. Call this on the event
  /// loop.
  ///
  /// While stream records keep the log from being compacted, every entry permanently uses some of the
  /// space that is left for deletions. The second half of that space is therefore kept for the
  /// entries that can end the shortage, and those that are `exempt`.
  func performWithoutGrowth(
    _ payload: Bytes, fence: Term? = nil, exempt: Bool = false,
    _ reply: @escaping @Sendable (Result<KeyspaceMachine.Output, ReplicatedLogError>) -> Void
  ) {
    guard !exempt, !runtime.hasDeletionMargin else {
      return perform(payload: payload, fence: fence, freesSpace: true, reply)
    }
    readImmediately { [self] result in
      guard (try? result.get().keyspace.justifiesScarceSpace(payload, at: runtime.time)) == false
      else {
        return perform(payload: payload, fence: fence, freesSpace: true, reply)
      }
      reply(.failure(.onlyLargeDeletions))
    }
  }
}

extension ReplicatedLogError {
  static let onlyLargeDeletions = ReplicatedLogError(
    .storage,
    "the disk or the log quota is full, and the remaining space is kept for large deletions; trim "
      + "the oldest stream records, delete at least 256 KiB with one command, or add space")
}
