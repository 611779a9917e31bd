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
/// round after a failure and a periodic round list the store first, and prune afterwards. Other
/// nodes only list the store, to learn which entries they may compact, and to check that the leader
/// uploads to the same store.
///
/// Invariants:
/// - At most one job is on the archive lane, and nothing else in the node waits for that lane.
/// - Only entries that are committed and durable on this node are uploaded.
/// - All mutable state is confined to the event loop.
final class Archiver: @unchecked Sendable {
  private struct Round {
    let term: Term
    let start: Duration
    let committed: LogIndex
    var steps = Deque<ArchiveLane.Step>()
    var expired: [ArchiveObject] = []
  }

  private static let checkInterval = Duration.milliseconds(100)
  /// The longest time between rounds while the node is short of space for unarchived entries.
  private static let urgentInterval = Duration.seconds(1)
  private static let retryDelayMax = Duration.seconds(5)
  private static let listingIntervalMax = Duration.seconds(600)
  /// The time that a follower allows for an election and the leader's uploads.
  private static let uploadAllowance = Duration.seconds(10)

  private var status = ArchiveStatus()
  /// Whether a round or a listing is in progress.
  private var isBusy = false
  /// The start of the latest round or listing, and `Node.appendedBytes` at that time.
  private var latest: (time: Duration, appendedBytes: Int)?
  private var retryTime = Duration.zero
  /// The term in which this node has listed the store as the leader, and when to list it again.
  private var listing: (term: Term, expiry: Duration)?
  /// The archive's last entry, if this node's log was found not to have it. Its log may reach that
  /// position later, but with other entries.
  private var divergence: (term: Term, last: LogPosition)?
  /// A time at which the archive lacked none of the entries that this leader had committed.
  private var caughtUpTime = Duration.zero
  /// An earlier commit index of a follower, and the time by which it should be a restore point.
  private var expected: (index: LogIndex, deadline: Duration)?

  private let options: ArchiveOptions
  private let lane: ArchiveLane
  private let reporter: ArchiveReporter
  private let host: any NodeHost
  private let directory: any StorageDirectory
  private let context: any NodeContext

  init(
    _ options: ArchiveOptions, group: UID, host: any NodeHost, directory: any StorageDirectory,
    reporter: ArchiveReporter, context: any NodeContext
  ) {
    self.options = options
    self.host = host
    self.directory = directory
    self.reporter = reporter
    self.context = context
    lane = ArchiveLane(options, group: group)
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

  // MARK: Scheduling

  private func check() {
    guard let member = context.stage.member else { return }
    updateLag(member)
    reporter.record(status, overruns: member.archiveHold.overruns, at: host.now)
    startIfDue(member)
    host.execute(at: host.now + min(Self.checkInterval, options.interval)) { [self] in check() }
  }

  private func updateLag(_ member: OpenMember) {
    let committed = member.node.roleKind == .leader ? member.applyScheduler.target : 0
    status.lagEntries = committed - min(committed, status.restorePoints?.upperBound ?? 0)
    if status.lagEntries == 0 { caughtUpTime = host.now }
    status.lag = host.now - caughtUpTime
  }

  private func startIfDue(_ member: OpenMember) {
    guard !isBusy, host.now >= retryTime else { return }
    if member.node.roleKind != .leader {
      let isCheckDue = expected.map { $0.deadline <= host.now } ?? true
      guard isCheckDue || status.error != nil || member.node.holdsEndedSegment && hasWaited(member)
      else { return }
      survey(member)
    } else {
      let mustList = listing.map { $0.term != member.node.term || $0.expiry <= host.now } ?? true
      let isFull = member.node.appendedBytes - (latest?.appendedBytes ?? 0) >= Archive.objectBytes
      guard mustList || status.lagEntries > 0 && (isFull || hasWaited(member)) else { return }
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

  private func survey(_ member: OpenMember) {
    (isBusy, latest, listing) = (true, (host.now, member.node.appendedBytes), nil)
    let due = expected.flatMap { $0.deadline <= host.now ? $0.index : nil }
    run { [lane] _ in
      try lane.survey()
    } then: { [self] points, member in
      adopt(points, member)
      if let due, points.last?.upperBound ?? 0 < due {
        return fail(ArchiveLane.Failure.notUploaded(due), member)
      }
      if due != nil || expected == nil {
        let allowance = listingInterval + options.interval + Self.uploadAllowance
        expected = (member.applyScheduler.target, host.now + allowance)
      }
      succeed()
    }
  }

  private func beginRound(_ member: OpenMember, lists: Bool) {
    let round = Round(
      term: member.node.term, start: host.now, committed: member.applyScheduler.target)
    let log = ArchiveLane.LogView(
      firstIndex: member.node.firstIndex, committed: round.committed,
      snapshot: member.node.snapshotName, entryBytesMax: member.node.budget.restoredEntryBytesMax)
    (isBusy, latest, expected) = (true, (round.start, member.node.appendedBytes), nil)
    run { [lane, directory] time in
      if !lists { try lane.checkNewestObject() }
      let last = lists ? try lane.list() : nil
      let expired = lists ? lane.expiredObjects(at: time) : (objects: [], hasMore: false)
      let steps = try lane.plan(for: log, in: directory, time: time)
      return (last: last, expired: expired, steps: steps, points: lane.restorePoints)
    } then: { [self] result, member in
      // Use the current log, because a backup can add entries while the store is being listed.
      let terms = member.node.coreTerms
      if let last = result.last, isLeading(round, member),
        divergence.map({ $0 == (round.term, last) }) == true
          || last.index >= terms.firstIndex - 1 && !terms.contains(last)
      {
        divergence = (round.term, last)
        return fail(ArchiveLane.Failure.diverged(last), member)
      }
      if lists { listing = (round.term, round.start + listingInterval) }
      var round = round
      (round.steps, round.expired) = (Deque(result.steps), result.expired.objects)
      if result.expired.hasMore { listing?.expiry = round.start + options.interval }
      adopt(result.points, member)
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
    guard isLeading(round, member) else {
      isBusy = false
      return
    }
    var rest = round
    switch rest.steps.popFirst() {
    case .entries(let range): upload(range, before: rest, member)
    case .snapshot(let name): uploadBase(name, before: rest)
    case .start: uploadBase(nil, before: rest)
    case nil where round.expired.isEmpty: succeed()
    case nil:
      run { [lane] time in
        try lane.delete(round.expired, at: time)
        return lane.restorePoints
      } then: { [self] points, member in
        adopt(points, member)
        succeed()
      }
    }
  }

  private func upload(_ range: Range<LogIndex>, before rest: Round, _ member: OpenMember) {
    guard range.lowerBound >= member.node.firstIndex,
      let source = member.node.entries(
        from: range.lowerBound, through: range.upperBound - 1, bytesMax: Archive.objectBytes)
    else { return fail(ArchiveLane.Failure.outdatedPlan, member) }
    run { [lane, directory] time in
      let (next, bytes) = try lane.upload(range, from: source, in: directory, time: time)
      return (next: next, bytes: bytes, points: bytes > 0 ? lane.restorePoints : nil)
    } then: { [self] result, member in
      var rest = rest
      if result.next < range.upperBound {
        rest.steps.prepend(.entries(result.next..<range.upperBound))
      }
      reporter.uploaded(bytes: result.bytes)
      if let points = result.points { adopt(points, member) }
      advance(rest, member)
    }
  }

  private func uploadBase(_ name: SnapshotName?, before rest: Round) {
    run { [lane, directory] time in
      (bytes: try lane.uploadBase(name, in: directory, time: time), points: lane.restorePoints)
    } then: { [self] result, member in
      reporter.uploaded(bytes: result.bytes)
      if let old = status.restorePoints?.upperBound, let new = result.points.last?.lowerBound,
        new > old + 1
      {
        reporter.gap(old + 1...new - 1)
      }
      adopt(result.points, member)
      advance(rest, member)
    }
  }

  /// Records the archive's restore points, and releases the entries up to the last one.
  private func adopt(_ points: [ClosedRange<LogIndex>], _ member: OpenMember) {
    (status.restorePoints, status.gapCount) = (points.last, max(0, points.count - 1))
    // The listing is not trusted to be in range.
    let first = min(points.last?.upperBound ?? 0, .max - 2) + 1
    if exchange(&member.archiveHold.firstIndex, with: first) < first { context.step(.unpinned) }
  }

  private func succeed() {
    isBusy = false
    if status.error.take() != nil { reporter.recovered() }
  }

  private func fail(_ error: any Error, _ member: OpenMember) {
    isBusy = false
    var reason = "\(error)"
    switch error as? ArchiveLane.Failure {
    case nil: break
    case .outdatedPlan: return
    case .missingSnapshot(let name):
      guard name == member.node.snapshotName else { return }
      return fail(ArchiveLane.Failure.unusableSnapshot("\(name) is missing"), member)
    case .unreadableEntry(let index, let cause):
      reason = "cannot read entry \(index) from the log: \(cause)"
      if !cause.isTransient { context.step(.entryUnreadable(index, isRequired: false)) }
    case .unusableSnapshot(let cause):
      reason = "waiting for a new snapshot, because \(cause)"
      if context.stage.member != nil { member.snapshots.takeAutomaticSnapshot() }
    case .lostObject(let object):
      reason =
        "\(object.name) has disappeared from the archive; check that the store is still mounted. "
        + "The node uploads the data that it still has again"
    case .notUploaded(let index):
      reason =
        "the archive still lacks committed entry \(index); check that the leader archives to the "
        + "same store, and that its uploads succeed"
    case .diverged(let last):
      reason =
        "the archive ends with entry \(last.index) of term \(last.term), which this leader does "
        + "not have; unless the node has just been deposed, its log was rolled back and needs a "
        + "new archive"
    }
    (listing, retryTime) = (nil, host.now + min(options.interval, Self.retryDelayMax))
    if exchange(&status.error, with: reason) != reason { reporter.failed(reason) }
  }

  /// Runs `work` on the archive lane with the wall clock time, and then `completion` on the event
  /// loop. An error ends the round instead.
  private func run<Value: Sendable>(
    _ work: @escaping @Sendable (UInt64) throws -> Value,
    then completion: @escaping @Sendable (Value, OpenMember) -> Void
  ) {
    let time = host.wallClockMilliseconds
    let isScheduled = host.execute(on: .archive) { [self] in
      let result = Result { try work(time) }
      host.execute { [self] in
        guard let member = context.stage.member else { return }
        switch result {
        case .success(let value): completion(value, member)
        case .failure(let error): fail(error, member)
        }
      }
    }
    if !isScheduled, let member = context.stage.member {
      fail(NodeError(code: .threadCreationFailed, message: "cannot start a thread"), member)
    }
  }
}
