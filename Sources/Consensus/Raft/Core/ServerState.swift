import LogFormat

/// The state shared by all roles ("state on all servers" in figure 2 of the Raft paper).
///
/// Invariants:
/// - Every change to the term or vote issues a hard state write in the same step.
/// - That write precedes any entries appended afterward, and messages are held until it is durable.
struct ServerState: ~Copyable {
  private let passByAddress = PassByAddress()
  let id: NodeID
  let incarnation: UID
  let boot: Boot
  let options: RaftOptions
  var random: SplitMix64

  private(set) var hardState: HardState
  /// Whether `hardState` has changed since its last write was issued.
  private var isHardStateDirty = false
  private(set) var writes = PendingWrites()
  private(set) var log: LogMetadata
  var lossRecord: LossRecord?
  /// Whether a snapshot is being installed. No entries may be appended during installation.
  var isInstallingSnapshot: Bool { incomingTransfer?.isInstalling ?? false }
  var incomingTransfer: IncomingTransfer?
  /// A committed, unapplied entry that this node cannot read and that `leader` has compacted. The
  /// value is ignored under a different leader, which may still have the entry in its log.
  private var lostEntry: (index: LogIndex, leader: NodeID)?
  /// A local snapshot known to be corrupt. Compaction is suspended while it is the latest snapshot.
  var corruptSnapshot: UID?
  /// False while writes fail for lack of space. The node then does not campaign unless it is the
  /// sole voter.
  var hasSpace = true
  /// The last entry that arrived in a segment file.
  private(set) var adoptedIndex: LogIndex = 0
  /// See `Event.space`.
  var space = SpaceReport()
  var isCleanerBlocked = false
  /// See `Event.sleep`.
  var isAsleep = false
  /// The time since which `space` has been full.
  var fullSince: Duration?
  /// The index of the last application entry, as of the latest `Event.applied`.
  var appliedDataIndex: LogIndex = 0
  /// The number of failed elections since this node last knew a leader. Used for backoff.
  var failedElections = 0
  /// The election timeout in effect, which the leader adapts to the measured round trips. It is at
  /// least `options.electionTimeout`.
  private(set) var electionTimeout: Duration

  /// The time until which this node denies votes, except during a leadership transfer.
  ///
  /// The leader serves lease reads on the assumption that this node honors the deadline, so a term
  /// change does not reset it. The deadline is also set at startup, because the node may have
  /// granted a lease just before restarting.
  private(set) var voteLeaseDeadline = Duration.zero
  /// The end of the part of the vote lease on which a leader's reads may rely.
  private var promiseDeadline = Duration.zero
  /// The longest vote lease that a node reports to the leader, and the shortest that it observes
  /// at startup. This is part of the protocol, because a node may restart with other options.
  static let reportedLeaseMax = Duration.milliseconds(150)

  /// The number of the latest fetch. It is stored here rather than in `Leader`, so that a late
  /// result from an earlier term cannot match a current fetch.
  private var lastFetchID: UInt64 = 0
  var forwardedProposals = ForwardedProposals()
  var formerLeadership: FormerLeadership?
  /// The index through which entries are already applied or have been requested with
  /// `Effect.apply`.
  private var applyingIndex: LogIndex

  /// The time of the current step.
  private(set) var now = Duration.zero
  var effects: [Effect] = []

  init(_ recovered: RecoveredState, _ options: RaftOptions, seed: UInt64) {
    id = recovered.id
    incarnation = recovered.incarnation
    boot = recovered.boot
    self.options = options
    electionTimeout = options.electionTimeout
    random = SplitMix64(seed: seed)
    hardState = recovered.hardState
    log = LogMetadata(recovered)
    applyingIndex = recovered.appliedInLog
    lossRecord = recovered.lossRecord
  }

  var term: Term { hardState.term }
  var configuration: Configuration { log.configuration }

  /// Advances the clock, ignoring backward jumps.
  mutating func advance(to now: Duration) { self.now = max(self.now, now) }

  /// Extends the vote lease to at least `duration` from now, if `checkQuorum` is enabled.
  mutating func extendVoteLease(by duration: Duration) {
    if options.checkQuorum { voteLeaseDeadline = max(voteLeaseDeadline, now + duration) }
  }

  /// The additional time for which a reachable peer may be silent.
  var patience: Duration { options.hasFailureDetector ? electionTimeout * 4 : .zero }

  /// Keeps only the part of the vote lease on which an unreachable leader may rely.
  mutating func shortenVoteLease() {
    voteLeaseDeadline = min(voteLeaseDeadline, promiseDeadline)
  }

  /// Returns a time for which this node will deny votes even if the leader becomes unreachable.
  mutating func promiseVoteLease() -> Duration {
    promiseDeadline = min(voteLeaseDeadline, now + Self.reportedLeaseMax)
    return promiseDeadline - now
  }

  /// Whether this node may start an election, which requires it to be a voter without a loss
  /// record, to know the latest configuration in its log and to have all retained entries.
  ///
  /// A voter that is being removed remains eligible until it knows that the removal is committed.
  /// It may be the only node that can win an election and then commit the removal (Raft
  /// dissertation 4.2.2, figure 4.6).
  var mayCampaign: Bool {
    lossRecord == nil && log.unknownConfigurations.isEmpty && hasSuffrage(\.votes)
      && !log.isBehindSnapshot
  }

  /// Whether this node is a voter, or does not know yet that its removal is committed.
  var isVoter: Bool { hasSuffrage(\.votes) }

  /// Whether this node is a member that has finished joining.
  var isActiveMember: Bool { hasSuffrage { $0 != .joining } }

  /// Returns whether this node's suffrage satisfies `predicate` in the last committed configuration
  /// or any later one.
  private func hasSuffrage(_ predicate: (Suffrage) -> Bool) -> Bool {
    log.configurations.contains(from: log.commit) {
      $0[id].map { predicate($0.suffrage) && $0.incarnation == incarnation } ?? false
    }
  }

  /// Whether this node may campaign and forms a quorum by itself, both in the last committed
  /// configuration and in all later ones.
  ///
  /// A sole voter campaigns at startup without waiting for its vote lease to expire. Checking only
  /// the latest configuration would make that unsafe, because a leader that uses an earlier
  /// configuration may still rely on the lease.
  var isSoleVoter: Bool {
    mayCampaign
      && !log.configurations.contains(from: log.commit) {
        $0.quorum.voteResult { $0 == id ? true : nil } != .won
      }
  }

  // MARK: Term and vote

  /// Moves to a higher term and clears the vote.
  ///
  /// - Parameters:
  ///   - term: The new term.
  ///   - awaitsReplies: True if the previous leader is known to be running. Forwarded proposals
  ///     then wait for its replies for `operationTimeout`, instead of ending as `unknown`.
  mutating func advance(to term: Term, awaitsReplies: Bool) {
    require(term > hardState.term, "the new term must be greater than the current term")
    if awaitsReplies {
      forwardedProposals.limitDeadlines(to: now + operationTimeout())
    } else {
      abandonForwardedProposals()
    }
    hardState = HardState(term: term)
    isHardStateDirty = true
  }

  mutating func vote(for candidate: NodeID) {
    require(
      hardState.vote == nil || hardState.vote == candidate,
      "cannot vote for two candidates in one term")
    guard hardState.vote == nil else { return }
    hardState.vote = candidate
    isHardStateDirty = true
  }

  /// Whether this node has cast a vote that is not durable yet, and has therefore not been sent.
  var isSavingVote: Bool { writes.hardState != nil && hardState.vote != nil }

  /// Issues a hard state write if the term or vote has changed.
  mutating func saveHardState() {
    guard isHardStateDirty else { return }
    isHardStateDirty = false
    let id = writes.issue(last: nil, bytes: 0, at: now)
    effects.append(.save(id, hardState))
  }

  /// Returns the write that makes the hard state durable, issuing it if necessary. Returns `nil` if
  /// the hard state is already durable.
  mutating func hardStateWrite() -> WriteID? {
    saveHardState()
    return writes.hardState
  }

  /// Saves a loss record without an upper bound, unless the current record already covers it.
  mutating func recordUnboundedLoss() {
    let record = LossRecord(term: term, upperBound: nil).merged(with: lossRecord)
    guard lossRecord != record else { return }
    lossRecord = record
    effects.append(.saveLossRecord(record))
  }

  // MARK: Log

  /// Appends entries and issues their write. Truncates existing entries at or after
  /// `entries.first`.
  ///
  /// A leader passes the lowest match index of its followers as `minPeerMatch`, so that the entries
  /// they still need stay cached longer. A follower uses the default, because it sends entries to
  /// peers only for repairs and can read those entries from disk.
  @discardableResult
  mutating func append(
    _ entries: LogSlice, from origin: Append.Origin, minPeerMatch: LogIndex = .max
  ) -> WriteID {
    saveHardState()
    let truncates = entries.first <= log.last.index
    log.append(entries, minPeerMatch: minPeerMatch, options)
    if case .segment = origin {
      log.clearTail()
      adoptedIndex = entries.last
    }
    if truncates { writes.truncate(after: entries.first - 1) }
    let id = writes.issue(last: entries.last, bytes: entries.bytes, at: now)
    effects.append(.append(id, Append(origin, entries, truncates: truncates)))
    return id
  }

  /// Deletes the uncommitted entries after `index` without replacing them.
  mutating func truncate(after index: LogIndex) {
    log.truncate(after: index)
    writes.truncate(after: index)
    effects.append(.truncate(writes.issue(last: index, bytes: 0, at: now), after: index))
  }

  mutating func limitCache(toBytes bytes: Int) { log.tailBytesLimit = bytes }
  mutating func clearCache() { log.clearTail() }

  mutating func didRepair(_ entries: LogSlice) { log.didRepair(entries) }

  mutating func restoreInitialConfiguration(_ configuration: Configuration) {
    log.restoreInitialConfiguration(configuration)
  }

  mutating func nextFetchID() -> FetchID {
    lastFetchID += 1
    return FetchID(rawValue: lastFetchID)
  }

  /// Records that `write` is durable. Returns false if it was not pending.
  mutating func completeWrite(_ write: WriteID) -> Bool {
    let (isKnown, last) = writes.complete(write, at: now)
    if let last { log.markDurable(through: last) }
    scheduleApply()
    return isKnown
  }

  mutating func completeHardStateWrite() { writes.completeHardState() }

  mutating func completeWritePartly(through index: LogIndex) {
    log.markDurable(through: min(index, writes.lastIndexOfOldest ?? 0))
    scheduleApply()
  }

  mutating func commit(through index: LogIndex) {
    guard index > log.commit else { return }
    log.commit(through: index)
    scheduleApply()
  }

  /// Whether `scheduleApply` has entries to request. Between steps, this is true only after
  /// starting with a commit hint.
  var hasEntriesToApply: Bool { applyingIndex < min(log.commit, log.durable) }

  /// Emits `Effect.apply` for entries that are both committed and locally durable.
  ///
  /// Applying an entry before it is locally durable could leave a persistent state machine ahead of
  /// its log after a power failure.
  mutating func scheduleApply() {
    if log.isBehindSnapshot { log.advanceTowardSnapshot() }
    let index = min(log.commit, log.durable)
    guard index > applyingIndex else { return }
    applyingIndex = index
    effects.append(.apply(through: index))
  }

  mutating func markApplied(through index: LogIndex) {
    if index > max(log.applied, log.snapshotPosition.index) { log.markApplied(through: index) }
  }

  /// Records that a committed, unapplied entry is unreadable and requires a snapshot from `leader`.
  mutating func recordLostEntry(_ index: LogIndex, leader: NodeID?) {
    lostEntry = leader.map { (index, $0) }
  }

  /// Returns the index of the lost entry that requires a snapshot from `leader`, or `nil` if there
  /// is none or it has since been applied.
  func indexNeedingSnapshot(from leader: NodeID?) -> LogIndex? {
    lostEntry.flatMap { $0.leader == leader && $0.index > log.applied ? $0.index : nil }
  }

  mutating func recordSnapshot(_ snapshot: SnapshotInfo, compactThrough: LogIndex) {
    let index = snapshot.position.index
    require(snapshot.bytes > 0, "snapshot size must be positive")
    // An equal index is allowed so that a new snapshot can replace a corrupt one.
    guard index > 0, index >= log.snapshot?.position.index ?? 0, index <= log.applied,
      log.contains(snapshot.position)
    else { return }
    log.recordSnapshot(snapshot)
    // On a full disk, compact as much as possible so that the cluster can make progress again.
    compactUnretained(through: hasSpace ? compactThrough : .max)
  }

  /// Compacts the log through `index`, but not past the boundary of the latest snapshot.
  mutating func compactUnretained(through index: LogIndex) {
    compact(through: min(index, log.snapshot?.boundary.index ?? 0))
  }

  /// Compacts the log through `index`, but not past the latest snapshot or the applied index. Does
  /// nothing if that snapshot is known to be corrupt.
  mutating func compact(through index: LogIndex) {
    let through = min(index, log.snapshotPosition.index, log.applied)
    guard through > log.compacted, log.snapshot?.uid != corruptSnapshot else { return }
    log.compact(through: through)
    effects.append(.compact(through: through))
  }

  mutating func restore(_ snapshot: SnapshotInfo) {
    let keepsSuffix = log.contains(snapshot.boundary)
    if !keepsSuffix { writes.truncate(after: snapshot.boundary.index) }
    log.restore(snapshot)
    applyingIndex = log.applied
    scheduleApply()
  }

  /// The node reports its space again before the applied entries can have changed it by much.
  var currentSpace: SpaceReport {
    var report = space
    let applied = exchange(&report.isProvisional, with: false) ? 0 : log.applied
    report.applied = min(max(applied, report.applied), log.last.index)
    return report
  }

  // MARK: Output

  /// Sends a message in the current term once both the hard state and `write` are durable.
  mutating func send(_ message: Message, to peer: NodeID, after write: WriteID? = nil) {
    let termWrite = hardStateWrite()
    var envelope = Envelope(from: id, to: peer, term: hardState.term, message)
    if space != SpaceReport(), case .appendReply(var reply) = message {
      reply.space = currentSpace
      reply.space?.unusedBytes = SpaceBudget.unlimited
      envelope.message = .appendReply(reply)
    }
    effects.append(.send(envelope, after: termWrite.map { max($0, write ?? $0) } ?? write))
  }

  mutating func resolve(_ id: RequestID, _ outcome: RequestOutcome) {
    effects.append(.resolve(id, outcome))
  }

  // MARK: Timeouts

  /// Sets the election timeout, within the limits that the options allow.
  mutating func adoptElectionTimeout(_ timeout: Duration) {
    electionTimeout = min(max(timeout, options.electionTimeout), options.electionTimeoutMax)
  }

  /// Returns the time to allow for an exchange with peers that includes a few consecutive writes.
  func operationTimeout(peerLatency: Duration = .zero) -> Duration {
    min(electionTimeout + max(writes.latency(at: now), peerLatency) * 4, options.electionTimeoutMax)
  }

  /// Returns the time at which an election timer that starts now expires.
  ///
  /// The timeout has exponential backoff and random jitter. The jitter makes split votes unlikely
  /// (Raft section 5.2). The timer outlasts the vote lease, because a candidate votes for itself.
  ///
  /// - Parameter allowance: Additional time for the writes of other nodes.
  mutating func nextElectionDeadline(allowing allowance: Duration = .zero) -> Duration {
    var timeout = electionTimeout
    for _ in 0..<failedElections where timeout < options.electionTimeoutMax { timeout *= 2 }
    timeout = min(timeout, options.electionTimeoutMax)
    return max(now + min(timeout + allowance, options.electionTimeoutMax), voteLeaseDeadline)
      + Duration(attoseconds: timeout.attoseconds * Int128(random.next() % 1024) / 1024)
  }
}
