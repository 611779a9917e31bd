import LogBuffers
import RESPCodec
import RESPKeyspace

/// The part of a log entry that the cluster accepts while its disks are full.
///
/// The server classifies requests only after a rejection, which keeps parsing off the hot path.
struct DeletionEntry {
  /// The entry without the requests that can add data.
  let payload: Bytes
  /// The ascending positions of the omitted requests in the original entry.
  let omitted: [Int]

  /// Returns `nil` unless `entry` contains a write that cannot add data.
  ///
  /// Deliveries let consumers drain a stream, but free no space themselves. Exclude them before they
  /// use up the space that the deletions need.
  init?(_ entry: Bytes, includesDeliveries: Bool) {
    guard var transaction = try? Transaction(decoding: entry) else { return nil }
    let requests = transaction.requests
    let canGrow = requests.map { $0.canGrow || !includesDeliveries && $0.canDeliver }
    transaction.requests = requests.indices.filter { !canGrow[$0] }.map { requests[$0] }
    guard transaction.requests.contains(where: \.isWrite) else { return nil }
    omitted = requests.indices.filter { canGrow[$0] }
    payload = transaction.encoded
  }

  /// Returns the replies to the original entry, with `error` for each omitted request.
  func merge(_ replies: [PendingReply], error: Reply) -> [PendingReply] {
    omitted.reduce(into: replies) { $0.insert(.ready(error), at: $1) }
  }
}
