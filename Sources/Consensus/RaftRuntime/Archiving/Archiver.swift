import DequeModule
import LogArchive
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode

/// Copies committed entries and snapshots to the archive, and keeps the entries that it lacks.
///
/// The leader works in rounds. A round plans the uploads that make the commit index a restore
/// point, performs them in order and ends at the first failure. The first round of a term, the
/// round after a failure and a periodic round first list the store and prune it. Other nodes
/// list the store, to learn which entries they may compact, and to check that the leader uploads to
/// the same store. They upload only the gaps that the leader leaves, because it lacks the entries. A
/// stopping node runs a last round unless it follows a leader.
///
/// Invariants:
/// - At most one job is on the archive lane, and nothing else in the node waits for that lane.
/// - Only entries that are committed and durable on this node are uploaded.
/// - All mutable state is confined to the event loop.
final class Archiver: @unchecked Sendable {
  private struct Round {
    /// The term in which the node leads, or `nil` if a follower fills gaps.
    let term: Term?
    let start: Duration
    let committed: LogIndex
    var steps = Deque<ArchiveLane.Step>()
  }

  private static let checkInterval = Duration.milliseconds(100)
  /// The longest time between rounds while the node is short of space for unarchived entries.
  private static let urgentInterval = Duration.seconds(1)
  private static let retryDelayMax = Duration.seconds(5)
  private static let listingIntervalMax = Duration.seconds(600)
  /// The time that a follower allows for an election and the leader's uploads.
  private static let uploadAllowance = Duration.seconds(10)
  /// The time without progress after which the store counts as failing.
  private static let hangTimeout = Duration.seconds(30)
  private static let shutdownTimeout = Duration.seconds(3)

  private var report: ArchiveLane.Report?
  /// The store's step count, and the last time at which it changed or the lane was idle.
  private var progress = (steps: 0, time: Duration.zero)
  private var hasRoundFailed = false, wasStoreFull = false
  /// Whether this node has been the leader since its shutdown began.
  var hasResigned = false
  /// The entry that a stopping node tries to archive, and when it gives up.
  private var shutdown: (index: LogIndex, deadline: Duration)?
  private var status = ArchiveStatus()
  /// Whether a round or a listing is in progress.
  private var isBusy = false
  /// The start of the latest round or listing, and `Node.appendedBytes` at that time.
  private var latest: (time: Duration, appendedBytes: Int)?
  /// The next entry that the current round uploads.
  private var nextUpload: LogIndex = 0
  private var retryTime = Duration.zero
  /// The term in which this node has listed the store as the leader, and when to list it again.
  private var listing: (term: Term, expiry: Duration)?
  /// A time at which the archive lacked none of the entries that this leader had committed.
  private var caughtUpTime = Duration.zero
  /// An earlier commit index of a follower, and the time by which it should be a restore point.
  private var expected: (index: LogIndex, deadline: Duration)?
  /// The first entry of a gap that this follower can fill, and how long it leaves that to the leader.
  private var gap: (index: LogIndex, deadline: Duration)?
  /// The restore point before the last gap, and when a listing can confirm that gap. A listing may
  /// miss a recent object, after which the log would have continued the archive.
  private var doubt: (index: LogIndex, deadline: Duration?)?

  /// When `handOver` found no gap that this node could fill.
  private var gaplessTime: Duration?

  private let options: ArchiveOptions
  private let lane: ArchiveLane
  private let reporter: ArchiveReporter
  private let host: any NodeHost
  private let applier: Applier
  private let context: any NodeContext

  init(
    _ options: ArchiveOptions, group: UID, host: any NodeHost, directory: any StorageDirectory,
    applier: Applier, reporter: ArchiveReporter, context: any NodeContext
  ) {
    self.options = options
    self.host = host
    self.applier = applier
    self.reporter = reporter
    self.context = context
    lane = ArchiveLane(options, group: group, directory: directory, reporter: reporter)
  }

  /// Holds the entire log until the store has been listed. Call this before the node's first step.
  func start(_ member: OpenMember) {
    member.archiveHold.firstIndex = 1
    member.archiveHold.bytesMax = options.unarchivedBytesMax
    caughtUpTime = host.now
    check()
  }

  func currentStatus(of member: OpenMember) -> ArchiveStatus {
    updateLag(member)
    return status
  }

  /// Tries to archive the remaining entries. A stopping node calls this until it returns `true`.
  func finish(_ member: OpenMember) -> Bool {
    // Leave the store to a leader. A thread in a hung file system can outlast its process.
    guard hasResigned || shutdown != nil || member.node.status.leader == nil else { return true }
    if shutdown == nil {
      shutdown = (member.applyScheduler.target, host.now + Self.shutdownTimeout)
      (hasRoundFailed, retryTime) = (false, .zero)
    }
    let archived = status.restorePoints?.upperBound ?? 0
    guard let (index, deadline) = shutdown, archived < index else { return true }
    if hasRoundFailed || host.now >= deadline {
      reporter.stopped(unarchived: archived + 1...index)
      return true
    }
    startIfDue(member)
    return false
  }

  /// Fills the gap that a leader leaves if it has started from a snapshot. A follower that is to be
  /// removed calls this until it returns `true`. Its store must have the leader's restore point `index`.
  func handOver(_ member: OpenMember, seeing index: LogIndex) -> Bool {
    if let time = gaplessTime.take(), host.now < time + Self.retryDelayMax { return true }
    if !isBusy, host.now >= retryTime, member.node.roleKind != .leader {
      expected = (index, .zero)
      survey(member, isLeaving: true)
    }
    return false
  }

  // MARK: Scheduling

  private func check() {
    guard let member = context.stage.member else { return lane.store.cancel() }
    if !isBusy || progress.steps != lane.store.steps { progress = (lane.store.steps, host.now) }
    if host.now >= progress.time + Self.hangTimeout {
      setError("the store has not responded for \(Self.hangTimeout); check its mount or network")
    }
    updateLag(member)
    reporter.record(status, overruns: member.archiveHold.overruns, at: host.now)
    startIfDue(member)
    let interval = min(Self.checkInterval, options.interval)
    context.repeatTask(after: interval, deadline: { [self] in nextRound }) { [self] in check() }
  }

  /// The time at which a sleeping node must check again.
  private var nextRound: Duration {
    guard let member = context.stage.member, !isBusy else { return .zero }
    updateLag(member)
    let hasWork =
      status.lagEntries > 0 || status.error != nil || member.node.holdsEndedSegment
      || report?.hasExpiredObjects == true || report?.firstInGap != nil
    let next = member.node.roleKind == .leader ? nextListing : expected?.deadline
    return max(retryTime, hasWork ? .zero : next ?? .zero)
  }

  private var nextListing: Duration {
    listing.map { min($0.expiry, doubt?.deadline ?? $0.expiry) } ?? .zero
  }

  private func updateLag(_ member: OpenMember) {
    let committed = member.node.roleKind == .leader ? member.applyScheduler.target : 0
    status.lagEntries = committed - min(committed, status.restorePoints?.upperBound ?? 0)
    if status.lagEntries == 0 { caughtUpTime = host.now }
    status.lag = host.now - caughtUpTime
  }

  private func startIfDue(_ member: OpenMember) {
    guard !isBusy, host.now >= retryTime else { return }
    let mustList = listing?.term != member.node.term || nextListing <= host.now
    if let shutdown {
      if member.node.applied >= shutdown.index { beginRound(member, lists: listing == nil) }
    } else if member.node.roleKind != .leader {
      let isCheckDue = expected.map { $0.deadline <= host.now } ?? true
      let holdsEntries = member.node.holdsEndedSegment || gap != nil
      guard isCheckDue || status.error != nil || holdsEntries && hasWaited(member)
      else { return }
      survey(member)
    } else if member.node.coreTerms.term(at: member.node.applied) == member.node.term {
      // Only the epoch of its own term tells a leader from a copy of it.
      let isFull = member.node.appendedBytes - (latest?.appendedBytes ?? 0) >= Archive.objectBytes
      let isBehind =
        status.lagEntries > 0 || report?.firstInGap != nil
        || status.error != nil && member.node.appendedBytes != latest?.appendedBytes
      let hasWork = isBehind && (isFull || hasWaited(member))
      guard mustList || hasWork || report?.hasExpiredObjects == true else { return }
      beginRound(member, lists: mustList)
    }
  }

  private func hasWaited(_ member: OpenMember) -> Bool {
    guard let latest, host.now < latest.time + options.interval else { return true }
    return host.now >= latest.time + Self.urgentInterval
      && (member.node.isLowOnSpace || member.node.unarchivedBytes > options.unarchivedBytesMax / 4)
  }

  private var listingInterval: Duration {
    let pruningInterval = options.retention.map { $0 / 8 } ?? Self.listingIntervalMax
    return max(options.interval, min(pruningInterval, Self.listingIntervalMax))
  }

  // MARK: Rounds

  /// Describes the applied entries, whose epochs are known.
  private func source(_ member: OpenMember) -> ArchiveLane.Source {
    let committed = min(member.applyScheduler.target, member.node.applied)
    let afterLoss = member.node.lostEntry.flatMap { $0.isRetained ? nil : $0.index + 1 }
    return ArchiveLane.Source(
      firstIndex: afterLoss ?? member.node.firstIndex, committed: committed,
      epochs: applier.epochs.prefix(through: committed), snapshot: member.node.snapshotName,
      time: member.clock.time(at: host.now), now: host.now,
      entryBytesMax: member.node.budget.restoredEntryBytesMax)
  }

  private func survey(_ member: OpenMember, isLeaving: Bool = false) {
    (isBusy, latest, listing) = (true, (host.now, member.node.appendedBytes), nil)
    let due = expected.flatMap { $0.deadline <= host.now ? $0.index : nil }
    let log = source(member)
    run { [lane] in
      try lane.begin(log, lists: true)
      return log.epochs.epochs.isEmpty || lane.report.isForked ? [] : lane.fillableGaps
    } then: { [self] (gaps: [Range<LogIndex>], member) in
      // A node that lags by many terms cannot relate its log to the archive. The leader can.
      let isForked = report.take()?.isForked == true
      if let due, status.restorePoints?.upperBound ?? 0 < due {
        return fail(ArchiveLane.Failure.notUploaded(due), member)
      }
      // A node that is catching up may yet get the rest of a gap.
      let mayFillMore = status.gapCount > 0 && log.committed < due ?? 0 && !member.node.isDiskFull
      if isLeaving, gaps.isEmpty, !isForked, !mayFillMore { gaplessTime = host.now }
      if due != nil || expected == nil {
        let allowance = listingInterval + options.interval + Self.uploadAllowance
        expected = (member.applyScheduler.target, host.now + allowance)
      }
      if gap?.index != gaps.first?.lowerBound {
        gap = gaps.first.map { ($0.lowerBound, host.now + options.interval + Self.uploadAllowance) }
      }
      guard let gap, isLeaving || gap.deadline <= host.now else { return succeed() }
      let steps = Deque(gaps.map(ArchiveLane.Step.entries))
      advance(Round(term: nil, start: host.now, committed: .max, steps: steps), member)
    }
  }

  private func beginRound(_ member: OpenMember, lists: Bool) {
    let log = source(member)
    guard !log.epochs.epochs.isEmpty else { return }
    let round = Round(term: member.node.term, start: host.now, committed: log.committed)
    (isBusy, latest, expected) = (true, (round.start, member.node.appendedBytes), nil)
    nextUpload = (member.node.newestSnapshot?.boundary.index ?? 0) + 1
    if let report { adopt(report, member) }
    let prunes = shutdown == nil && (lists || report?.hasExpiredObjects == true)
    run { [lane, hasRoundFailed, wasStoreFull, isLast = shutdown != nil] in
      try lane.begin(log, lists: lists)
      // Pruning comes first, because the uploads may need the space.
      if prunes { lane.prune(at: log.time, isUrgent: hasRoundFailed) }
      return try lane.plan(for: log, addsDueBase: !isLast, wasFull: wasStoreFull)
    } then: { [self] steps, member in
      // Notice soon when the operator has resolved a fork.
      let interval = report?.isForked == true ? Self.retryDelayMax : listingInterval
      if lists { listing = (round.term!, host.now + min(interval, listingInterval)) }
      // Pruning needs new bases, however little the log grows.
      if lists, let retention = options.retention, let base = report?.base,
        base.replacedAt <= log.time - retention / 4 || base.replacedAt > log.time + retention,
        member.node.snapshotIndex ?? 0 <= base.index,
        member.node.takesSnapshots, shutdown == nil
      {
        member.snapshots.takeAutomaticSnapshot()
      }
      var round = round
      round.steps = Deque(steps)
      advance(round, member)
    }
  }

  private func isLeading(_ round: Round, _ member: OpenMember) -> Bool {
    member.node.roleKind == .leader && member.node.term == round.term
  }

  private func advance(_ round: Round, _ member: OpenMember) {
    if let last = status.restorePoints?.upperBound, last >= round.committed {
      caughtUpTime = max(caughtUpTime, round.start)
    }
    guard round.term == nil || isLeading(round, member) || shutdown != nil else {
      return abandonRound()
    }
    var rest = round
    switch rest.steps.popFirst() {
    case .entries(let range): upload(range, before: rest, member)
    case .base(let name): uploadBase(name, before: rest)
    case nil: succeed()
    }
  }

  private func upload(_ range: Range<LogIndex>, before rest: Round, _ member: OpenMember) {
    guard range.lowerBound >= member.node.firstIndex,
      let source = member.node.entries(
        from: range.lowerBound, through: range.upperBound - 1, bytesMax: Archive.objectBytes)
    else { return fail(ArchiveLane.Failure.outdatedPlan, member) }
    nextUpload = range.lowerBound
    if let report { adopt(report, member) }
    run { [lane] in
      try lane.upload(range, from: source)
    } then: { [self] next, member in
      var rest = rest
      if next < range.upperBound { rest.steps.prepend(.entries(next..<range.upperBound)) }
      advance(rest, member)
    }
  }

  private func uploadBase(_ name: SnapshotName?, before rest: Round) {
    run { [lane] in
      try lane.uploadBase(name)
    } then: { [self, old = status.restorePoints?.upperBound] _, member in
      if let old, let new = status.restorePoints?.lowerBound, new > old + 1,
        report?.firstInGap == nil
      {
        reporter.gap(old + 1...new - 1)
      }
      advance(rest, member)
    }
  }

  /// Records the archive's restore points, and releases the entries up to the last one.
  private func adopt(_ report: ArchiveLane.Report, _ member: OpenMember) {
    self.report = report
    (status.restorePoints, status.gapCount) = (report.points.last, max(0, report.points.count - 1))
    // The points after this node's entries may turn out to be the other side of a fork.
    let archived = min(status.restorePoints?.upperBound ?? 0, member.node.applied)
    let firstInGap = member.node.roleKind == .leader || !report.isForked ? report.firstInGap : nil
    var first = min(archived + 1, firstInGap ?? .max)
    // After an overrun, hold the entries of the next base, or a slow store would never get one.
    if first < member.node.firstIndex { first = max(first, nextUpload) }
    let lacksBase = archived + 1 < member.node.firstIndex
    let beforeGap = lacksBase ? archived : report.points.dropLast().last?.upperBound
    if lacksBase || beforeGap != doubt?.index {
      doubt = beforeGap.map { ($0, host.now + Self.uploadAllowance) }
    } else if let deadline = doubt?.deadline, report.listedAt >= deadline {
      doubt?.deadline = nil
    }
    // This yields early, because an overrun ends the entire hold.
    if let doubt, doubt.deadline != nil || hasLeavingMember(member),
      member.node.unarchivedBytes <= options.unarchivedBytesMax / 2, !member.node.isLowOnSpace
    {
      first = min(first, member.node.firstIndex)
    }
    if exchange(&member.archiveHold.firstIndex, with: first) < first { context.step(.unpinned) }
  }

  /// A member that leaves a hosted group must not need a snapshot, which would replace the entries
  /// that only it can archive.
  private func hasLeavingMember(_ member: OpenMember) -> Bool {
    guard let hosts = (host as? any SharedHost)?.plan.hosts else { return false }
    return member.node.status.members.contains { !hosts.contains($0.id) }
  }

  private func succeed() {
    (isBusy, hasRoundFailed, wasStoreFull, nextUpload) = (false, false, false, 0)
    guard let member = context.stage.member, member.node.roleKind == .leader,
      let last = status.restorePoints?.upperBound, last > member.node.lastPosition.index
    else { return setError(report?.problem) }
    setError(
      "the archive has entries after this leader's log; unless the node has just been deposed, a "
        + "copy of it writes to the archive. Stop the copy")
    // Only an entry of its own lets an idle leader record the fork.
    context.proposeTick()
  }

  private func setError(_ reason: String?) {
    guard exchange(&status.error, with: reason) != reason else { return }
    if let reason { reporter.failed(reason) } else { reporter.recovered() }
  }

  private func abandonRound() {
    (isBusy, nextUpload) = (false, 0)
    host.execute(on: .archive) { [lane] in lane.abandonPlan() }
  }

  private func fail(_ error: any Error, _ member: OpenMember) {
    abandonRound()
    var reason = "\(error)"
    switch error as? ArchiveLane.Failure {
    case nil: wasStoreFull = (error as? ArchiveError)?.isOutOfSpace == true
    case .outdatedPlan:
      guard status.lag > options.interval + Self.uploadAllowance else { return }
      reason =
        "entries are compacted before they are uploaded; use a faster store, or allow a larger log"
    case .missingSnapshot(let name):
      guard name == member.node.snapshotName else {
        return fail(ArchiveLane.Failure.outdatedPlan, member)
      }
      return fail(ArchiveLane.Failure.unusableSnapshot("\(name) is missing"), member)
    case .unreadableEntry(let index, let cause):
      reason = "cannot read entry \(index) from the log: \(cause)"
      if !cause.isTransient { context.step(.entryUnreadable(index, isRequired: false)) }
    case .unusableSnapshot(let cause):
      reason = "waiting for a new snapshot, because \(cause)"
      if context.stage.member != nil { member.snapshots.takeAutomaticSnapshot() }
    case .notUploaded(let index):
      reason =
        "the archive still lacks committed entry \(index); check that the leader archives to the "
        + "same store, and that its uploads succeed"
    }
    (listing, retryTime) = (nil, host.now + min(options.interval, Self.retryDelayMax))
    hasRoundFailed = true
    setError(reason)
  }

  /// Runs `work` on the archive lane, and then `completion` on the event loop. An error ends
  /// the round instead.
  private func run<Value: Sendable>(
    _ work: @escaping @Sendable () throws -> Value,
    then completion: @escaping @Sendable (Value, OpenMember) -> Void
  ) {
    let isScheduled = host.execute(on: .archive) { [self] in
      let result = Result { (try work(), lane.report) }
      host.execute { [self] in
        guard let member = context.stage.member else { return }
        switch result {
        case .success((let value, let report)):
          adopt(report, member)
          completion(value, member)
        case .failure(let error): fail(error, member)
        }
      }
    }
    if !isScheduled, let member = context.stage.member {
      fail(NodeError(code: .threadCreationFailed, message: "cannot start a thread"), member)
    }
  }
}
