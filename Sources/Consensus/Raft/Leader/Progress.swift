import LogFormat

/// The leader's view of one follower (`nextIndex` and `matchIndex` in figure 2 of the Raft paper).
///
/// Invariants:
/// - `match < next`.
/// - `match` reflects only acknowledgements from the current term and `ReplicationEpoch`.
/// - `inflights` is empty unless the state is `replicating`.
struct Progress {
  enum State: Hashable {
    /// The last matching index is unknown, so the leader sends one message at a time. `isPaused` is
    /// true while the leader waits for a reply before it sends the next probe.
    case probing(isPaused: Bool)
    /// The leader pipelines entries without waiting for replies.
    case replicating
    /// The leader is sending a snapshot or a sealed segment.
    case sendingFile(OutgoingTransfer)
  }

  let id: NodeID
  private(set) var epoch: ReplicationEpoch
  private(set) var match: LogIndex = 0
  private(set) var next: LogIndex
  private(set) var state = State.probing(isPaused: false)
  private(set) var inflights = Inflights()
  /// The leader's last index at the time it learned of the follower's current boot.
  private(set) var firstContactIndex: LogIndex = 0
  /// The last entry that the follower acknowledged in this term. Unlike `match`, this is not reset
  /// when the follower restarts.
  private(set) var acknowledged: LogPosition?
  /// The value of `acknowledged` when the follower's current boot began, or `nil` once the loss of
  /// that entry has been reported.
  private(set) var acknowledgedBeforeBoot: LogPosition?
  /// The time of the last replication reply or partially received message from the follower.
  /// Initially, this is the time at which the leader started tracking the follower.
  var lastContact: Duration
  /// The smoothed round-trip time of heartbeats, or `nil` before the first measurement.
  var roundTrip: Duration?
  /// The write latency that the follower last reported.
  var writeLatency: Duration?
  /// The highest applied index that the follower has reported in its current boot.
  var applied: LogIndex = 0
  /// The election timeout that the leader sends to the follower.
  var electionTimeoutMilliseconds: UInt32 = 0
  /// The latest ReadIndex round that the follower has acknowledged.
  var confirmedRound: UInt64 = 0
  /// The time, on the leader's clock, until which the follower denies votes to other candidates.
  var voteLeaseDeadline = Duration.zero
  /// The last commit index sent to the follower.
  var sentCommit: LogIndex = 0
  /// Tracks a joining member's progress toward promotion.
  var promotion: PromotionRounds?
  var space = SpaceLedger()
  /// The time at which the follower last made progress with a file transfer or with the entries
  /// after it. It is `nil` once the follower has all committed entries.
  var lastTransferProgress: Duration?
  /// Paces file transfers to the follower.
  var throttle = Throttle()
  /// The pending disk read of entries for the follower, if any.
  private(set) var fetch: FetchID?
  /// The value of `next` at the last call of `fallBackToEntries`. While `next` still has this
  /// value, the leader does not try to send a segment file.
  private var declinedSegmentIndex: LogIndex?
  /// The follower's position when it was last offered a segment, since it last caught up.
  private var lastSegmentOffer: (next: LogIndex, lag: LogIndex)?
  /// Whether the follower fell further behind while it received a segment.
  private var areSegmentsTooSlow = false

  /// Creates the progress for a follower whose log and boot are unknown.
  init(_ id: NodeID, next: LogIndex, addedAt: LogIndex, at now: Duration) {
    self.id = id
    self.next = next
    epoch = ReplicationEpoch(addedAt: addedAt)
    lastContact = now
  }

  /// How the boot in a reply relates to the follower's known boot.
  enum BootComparison {
    /// The boots are identical.
    case known
    /// The follower has restarted, or this is its first reply.
    case new
    /// The reply is from an earlier boot.
    case stale
    /// The boots differ but have the same counter, so the data directory was copied or restored.
    case conflicting
  }

  /// Compares the boot in a reply with the follower's known boot.
  ///
  /// If the boot is new, this records it, sets `firstContactIndex` to the leader's `last` index and
  /// starts probing. It also resets `match` and `applied` to 0, because the follower may have lost
  /// acknowledged entries and its state when it restarted.
  mutating func observeBoot(_ boot: Boot, last: LogIndex) -> BootComparison {
    if let known = epoch.boot {
      if boot == known { return .known }
      guard boot.counter > known.counter else {
        return boot.counter < known.counter ? .stale : .conflicting
      }
    }
    epoch.boot = boot
    acknowledgedBeforeBoot = acknowledged
    firstContactIndex = last
    match = 0
    applied = 0
    becomeProbing(from: next)
    return .new
  }

  // MARK: Replies and state transitions

  /// Records an acknowledgement through `index` and returns whether `match` advanced.
  ///
  /// `term` is the term of that entry, or `nil` if the leader has compacted it. Such an entry was
  /// committed without this acknowledgement, so `acknowledged` does not need to include it.
  mutating func updateMatch(_ index: LogIndex, term: Term?) -> Bool {
    inflights.free(through: index)
    guard index > match else { return false }
    match = index
    next = max(next, match + 1)
    if let term {
      acknowledged = max(acknowledged ?? LogPosition(), LogPosition(term: term, index: index))
    }
    return true
  }

  /// Returns the last entry that the follower acknowledged before its current boot, if the hint in
  /// a rejection proves that the entry is lost. Returns an entry at most once per boot.
  ///
  /// Acknowledgements from the current boot prove nothing, because a rejection can be delayed.
  mutating func takeLostEntry(hint: LogPosition) -> LogPosition? {
    guard let entry = acknowledgedBeforeBoot, hint.index < entry.index || hint.term < entry.term
    else { return nil }
    return acknowledgedBeforeBoot.take()
  }

  /// Starts pipelining entries from `match + 1`.
  mutating func becomeReplicating() {
    // Unacknowledged probes may have been lost, so their entries are sent again.
    next = match + 1
    inflights.removeAll()
    fetch = nil
    state = .replicating
  }

  mutating func becomeProbing(from index: LogIndex) {
    next = max(match + 1, index)
    inflights.removeAll()
    fetch = nil
    state = .probing(isPaused: false)
  }

  mutating func startFileTransfer(_ file: TransferFile) {
    inflights.removeAll()
    fetch = nil
    state = .sendingFile(OutgoingTransfer(file))
  }

  /// Whether the entries starting at `next` may be sent as a segment file.
  var acceptsSegment: Bool { declinedSegmentIndex != next && !areSegmentsTooSlow }

  /// Records the offer of a segment, and returns false if the lag has grown since the previous one.
  ///
  /// Small synced writes leave a segment mostly padding. A link that is too slow for such files may
  /// still be fast enough for their entries.
  mutating func segmentsKeepUp(with last: LogIndex) -> Bool {
    let lag = last + 1 - next
    if let offer = lastSegmentOffer, next > offer.next, lag > offer.lag {
      areSegmentsTooSlow = true
    }
    lastSegmentOffer = (next, lag)
    return !areSegmentsTooSlow
  }

  /// Records that the follower has all committed entries again after a file transfer.
  mutating func finishCatchUp() {
    (lastTransferProgress, lastSegmentOffer, areSegmentsTooSlow) = (nil, nil, false)
  }

  /// Cancels any file transfer and prevents the entries at `next` from being sent as a segment
  /// file. The leader sends them with AppendEntries, or sends a snapshot if they were compacted.
  mutating func fallBackToEntries() {
    declinedSegmentIndex = next
    if case .sendingFile = state { becomeProbing(from: next) }
  }

  // MARK: Sending

  mutating func recordSent(_ slice: LogSlice) {
    switch state {
    case .probing: state = .probing(isPaused: true)
    case .replicating:
      inflights.add(last: slice.last, bytes: slice.bytes)
      next = slice.last + 1
    case .sendingFile: fatalError("cannot send entries to a follower during a file transfer")
    }
  }

  mutating func pauseProbing() {
    if case .probing = state { state = .probing(isPaused: true) }
  }

  mutating func beginFetch(_ fetch: FetchID) { self.fetch = fetch }

  /// Clears the pending fetch if it matches `fetch`, and returns whether it matched.
  mutating func completeFetch(_ fetch: FetchID) -> Bool {
    guard self.fetch == fetch else { return false }
    self.fetch = nil
    return true
  }

  /// The time at which the throttle allows the next burst of chunks, or `nil` if no file transfer
  /// is waiting for the throttle.
  var chunkDeadline: Duration? {
    guard case .sendingFile(let transfer) = state, transfer.isIdle else { return nil }
    return throttle.pauseEnd
  }

  mutating func updateFileTransfer(_ transfer: OutgoingTransfer) {
    require(match < next, "match index \(match) is not below next index \(next)")
    state = .sendingFile(transfer)
  }
}
