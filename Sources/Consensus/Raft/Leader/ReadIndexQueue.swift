import LogFormat

/// The source of a ReadIndex request.
enum ReadRequester: Hashable {
  case local(RequestID)
  case follower(NodeID, ReadRequest)
}

/// Reads that are waiting for a quorum to confirm leadership (Raft dissertation 6.4).
///
/// A read can only be confirmed by a heartbeat round that started after the read arrived. One batch
/// of reads is in flight at a time, and all reads that arrive in the meantime share the next round.
struct ReadIndexQueue {
  private struct PendingRead {
    var reader: ReadRequester
    var arrivedAt: Duration
  }

  /// The number of the most recently started round.
  private(set) var round: UInt64 = 0
  /// The round being confirmed, the commit index at its start, and its reads in arrival order.
  private var inflight: (round: UInt64, index: LogIndex, readers: [PendingRead])?
  /// Reads waiting for the next round, in arrival order.
  private var queued: [PendingRead] = []
  /// All pending follower reads, for duplicate detection.
  private var followerReads: Set<ReadRequester> = []
  /// The number of pending reads per follower.
  private var followerCounts: [NodeID: Int] = [:]
  private var localCount = 0

  /// Returns the number of pending reads from the same node as `reader`.
  func count(fromSameNodeAs reader: ReadRequester) -> Int {
    switch reader {
    case .local: localCount
    case .follower(let node, _): followerCounts[node] ?? 0
    }
  }

  /// Returns whether a follower's read is already pending. The follower or the network may
  /// duplicate requests (etcd#20418).
  func contains(_ reader: ReadRequester) -> Bool { followerReads.contains(reader) }

  /// The arrival time of the oldest pending read.
  var oldestArrival: Duration? { (inflight?.readers.first ?? queued.first)?.arrivedAt }

  mutating func add(_ reader: ReadRequester, at now: Duration) {
    switch reader {
    case .local: localCount += 1
    case .follower(let node, _):
      guard followerReads.insert(reader).inserted else { return }
      followerCounts[node, default: 0] += 1
    }
    queued.append(PendingRead(reader: reader, arrivedAt: now))
  }

  /// Starts a round for the queued reads, unless there are none or a batch is already in flight.
  ///
  /// - Returns: Whether a round was started. If so, the caller must send heartbeats.
  mutating func startBatch(commit: LogIndex) -> Bool {
    guard inflight == nil, !queued.isEmpty else { return false }
    round += 1
    inflight = (round, commit, queued)
    queued = []
    return true
  }

  /// Records that a quorum has acknowledged `round`.
  ///
  /// - Returns: The read index and the confirmed reads, or `nil` if the round confirms none.
  mutating func confirm(_ round: UInt64) -> (index: LogIndex, readers: [ReadRequester])? {
    guard let batch = inflight, round >= batch.round else { return nil }
    inflight = nil
    return (batch.index, untrack(batch.readers))
  }

  /// Removes and returns the reads that arrived before `time`.
  mutating func removeAll(before time: Duration) -> [ReadRequester] {
    var expired: [PendingRead] = []
    if var batch = inflight.take() {
      let count = batch.readers.prefix { $0.arrivedAt < time }.count
      expired += batch.readers.prefix(count)
      batch.readers.removeFirst(count)
      // Drop an empty batch so that the next round can start.
      if !batch.readers.isEmpty { inflight = batch }
    }
    let count = queued.prefix { $0.arrivedAt < time }.count
    expired += queued.prefix(count)
    queued.removeFirst(count)
    return untrack(expired)
  }

  private mutating func untrack(_ reads: [PendingRead]) -> [ReadRequester] {
    for read in reads {
      switch read.reader {
      case .local: localCount -= 1
      case .follower(let node, _):
        followerReads.remove(read.reader)
        followerCounts[node, default: 1] -= 1
      }
    }
    return reads.map(\.reader)
  }
}
