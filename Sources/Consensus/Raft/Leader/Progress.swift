// Progress: a follower as its leader knows it (Raft figure 2, nextIndex and matchIndex).
//
// What must always hold: match < next; match is only what this follower acknowledged in this term, in
// this membership and in this life; what is on its way is counted while replicating, and only then.

import LogFormat

struct Progress {
  enum State: Hashable {
    /// Where the logs part is not known: one message at a time.
    /// - Parameter isWaiting: one is out.
    case probing(isWaiting: Bool)
    /// Messages follow each other without waiting for their answers.
    case replicating
    /// What the follower lacks goes as a file: the log no longer has it, or has it in a sealed segment.
    case shipping(OutgoingTransfer)
  }

  let id: NodeID
  private(set) var session: ReplicationEpoch
  private(set) var match: LogIndex = 0
  private(set) var next: LogIndex
  private(set) var state = State.probing(isWaiting: false)
  private(set) var inflights = Inflights()
  /// The leader's last index when it met this life of the follower.
  private(set) var contact: LogIndex = 0
  /// The last entry that the follower acknowledged in this term, in whichever of its lives.
  private(set) var acknowledged: LogPosition?
  /// When the follower was last heard of.
  var heard: Duration
  /// The last question about leadership that it answered.
  var confirmedRound: UInt64 = 0
  /// Until then it gives nobody else its vote.
  var voteLeaseDeadline = Duration.zero
  /// The commit index that it was told last.
  var sentCommit: LogIndex = 0
  /// How it comes to have the log, while it is joining.
  var catchUp: CatchUp?
  /// How much of its time it is sent files.
  var throttle = Throttle()
  /// Entries for it are being read from the disk.
  private(set) var fetch: FetchID?
  /// The entry in front of which a segment was of no use.
  private var declined: LogIndex?

  /// A member that nothing is known of.
  init(_ id: NodeID, next: LogIndex, addedAt: LogIndex, at now: Duration) {
    self.id = id
    self.next = next
    session = ReplicationEpoch(addedAt: addedAt)
    heard = now
  }

  enum BootComparison {
    /// The life that is known.
    case known
    /// One that follows it.
    case new
    /// One that came before it.
    case over
    /// One beside it: a directory was copied, or restored.
    case twin
  }

  /// A life that was not known begins from nothing: what the last one acknowledged may be gone.
  mutating func meet(_ boot: Boot, last: LogIndex) -> BootComparison {
    if let known = session.boot {
      if boot == known { return .known }
      guard boot.counter > known.counter else {
        return boot.counter < known.counter ? .over : .twin
      }
    }
    session.boot = boot
    contact = last
    match = 0
    probe(from: next)
    return .new
  }

  // MARK: What was answered

  /// - Parameter term: of that entry; nil if the log has forgotten it.
  /// - Returns: true if that is news.
  mutating func matched(_ index: LogIndex, term: Term?) -> Bool {
    inflights.free(through: index)
    guard index > match else { return false }
    match = index
    next = max(next, match + 1)
    if let term {
      acknowledged = max(acknowledged ?? LogPosition(), LogPosition(term: term, index: index))
    }
    return true
  }

  /// The follower has everything before `next`: messages need not wait any more.
  mutating func replicate() {
    // What was sent while probing may have arrived or not: it is sent again.
    next = match + 1
    inflights.removeAll()
    fetch = nil
    state = .replicating
  }

  mutating func probe(from index: LogIndex) {
    next = max(match + 1, index)
    inflights.removeAll()
    fetch = nil
    state = .probing(isWaiting: false)
  }

  mutating func ship(_ shipment: TransferFile) {
    inflights.removeAll()
    fetch = nil
    state = .shipping(OutgoingTransfer(shipment))
  }

  /// True if what comes next may go as a segment.
  var takesSegments: Bool { declined != next }

  /// What comes next goes entry by entry, if the log has it.
  mutating func wantsEntries() {
    declined = next
    if case .shipping = state { probe(from: next) }
  }

  // MARK: What was sent

  mutating func sent(_ slice: LogSlice) {
    switch state {
    case .probing: state = .probing(isWaiting: true)
    case .replicating:
      inflights.add(last: slice.last, bytes: slice.bytes)
      next = slice.last + 1
    case .shipping: fatalError("entries for a follower that is sent a file")
    }
  }

  mutating func waitForAnswer() {
    if case .probing = state { state = .probing(isWaiting: true) }
  }

  mutating func began(_ fetch: FetchID) { self.fetch = fetch }

  /// - Returns: true if these are the entries that are waited for.
  mutating func ended(_ fetch: FetchID) -> Bool {
    guard self.fetch == fetch else { return false }
    self.fetch = nil
    return true
  }

  /// When a chunk is due that has waited for the users of the log; nil if none does.
  var chunkDeadline: Duration? {
    guard case .shipping(let delivery) = state, delivery.rests else { return nil }
    return throttle.end
  }

  mutating func advance(_ delivery: OutgoingTransfer) {
    require(match < next, "match \(match) >= next \(next)")
    state = .shipping(delivery)
  }
}
