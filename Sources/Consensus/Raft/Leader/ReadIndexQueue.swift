import LogFormat

/// The source of a ReadIndex request.
enum Reader: Hashable {
  case local(RequestID)
  case follower(NodeID, ReadRequest)
}

/// Reads that are waiting for a quorum to confirm leadership (Raft dissertation 6.4).
///
/// A read can only be confirmed by a heartbeat round that started after the read arrived. One batch
/// of reads is in flight at a time, and all reads that arrive in the meantime share the next round.
struct ReadIndexQueue {
  private struct Waiting {
    var reader: Reader
    var since: Duration
  }

  /// The number of the most recently started round.
  private(set) var round: UInt64 = 0
  /// The start times of recent rounds, oldest first.
  private var starts: [Duration] = []
  private static let startsMax = 64
  /// The round being confirmed, the commit index at its start, and its reads in arrival order.
  private var asking: (round: UInt64, index: LogIndex, readers: [Waiting])?
  /// Reads waiting for the next round, in arrival order.
  private var waiting: [Waiting] = []
  /// All pending follower reads, for duplicate detection.
  private var known: Set<Reader> = []
  /// The number of pending reads per follower.
  private var counts: [NodeID: Int] = [:]
  private var localCount = 0

  /// Returns the number of pending reads from the same node as `reader`.
  func count(besides reader: Reader) -> Int {
    switch reader {
    case .local: localCount
    case .follower(let node, _): counts[node] ?? 0
    }
  }

  /// Returns whether a follower's read is already pending. The follower or the network may
  /// duplicate requests (etcd#20418).
  func contains(_ reader: Reader) -> Bool { known.contains(reader) }

  /// The arrival time of the oldest pending read.
  var oldestSince: Duration? { (asking?.readers.first ?? waiting.first)?.since }

  mutating func add(_ reader: Reader, at now: Duration) {
    switch reader {
    case .local: localCount += 1
    case .follower(let node, _):
      guard known.insert(reader).inserted else { return }
      counts[node, default: 0] += 1
    }
    waiting.append(Waiting(reader: reader, since: now))
  }

  /// Starts a round for the queued reads, unless there are none or a batch is already in flight.
  ///
  /// - Returns: Whether a round was started. If so, the caller must send heartbeats.
  mutating func begin(commit: LogIndex, at now: Duration) -> Bool {
    guard asking == nil, !waiting.isEmpty else { return false }
    ask(at: now)
    asking = (round, commit, waiting)
    waiting = []
    return true
  }

  /// Increments the round number. The leader also calls this without pending reads to renew its
  /// lease.
  mutating func ask(at now: Duration) {
    round += 1
    starts.append(now)
    if starts.count > Self.startsMax { starts.removeFirst(Self.startsMax / 2) }
  }

  /// Returns the start time of `round`, or `nil` if the round is unknown or too old.
  func start(of round: UInt64) -> Duration? {
    guard round > 0, round <= self.round, self.round - round < starts.count else { return nil }
    return starts[starts.count - 1 - Int(self.round - round)]
  }

  /// Records that a quorum has acknowledged `round`.
  ///
  /// - Returns: The read index and the confirmed reads, or `nil` if the round confirms none.
  mutating func confirmed(_ round: UInt64) -> (index: LogIndex, readers: [Reader])? {
    guard let batch = asking, round >= batch.round else { return nil }
    asking = nil
    return (batch.index, forget(batch.readers))
  }

  /// Removes and returns the reads that arrived before `time`.
  mutating func removeAll(before time: Duration) -> [Reader] {
    var expired: [Waiting] = []
    if var batch = asking.take() {
      let count = batch.readers.prefix { $0.since < time }.count
      expired += batch.readers.prefix(count)
      batch.readers.removeFirst(count)
      // Drop an empty batch so that the next round can start.
      if !batch.readers.isEmpty { asking = batch }
    }
    let count = waiting.prefix { $0.since < time }.count
    expired += waiting.prefix(count)
    waiting.removeFirst(count)
    return forget(expired)
  }

  private mutating func forget(_ reads: [Waiting]) -> [Reader] {
    for read in reads {
      switch read.reader {
      case .local: localCount -= 1
      case .follower(let node, _):
        known.remove(read.reader)
        counts[node, default: 1] -= 1
      }
    }
    return reads.map(\.reader)
  }
}
