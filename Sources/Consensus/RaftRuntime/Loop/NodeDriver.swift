import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode

/// Runs a `Node` on its host: delivers events to it and dispatches the resulting effects.
///
/// Invariants:
/// - All mutable state is confined to the host's event loop.
/// - All effects of an event are dispatched before the next event is delivered. If an effect stops
///   the node, the remaining effects and events are dropped.
/// - The event loop never blocks. Blocking work runs on a lane and reports back with an event.
final class NodeDriver: NodeContext, @unchecked Sendable {
  /// How long a graceful shutdown waits for pending requests, unless the node is known to be slow.
  private static let drainTimeoutMin = Duration.seconds(1)
  private static let capacityInterval = Duration.milliseconds(100)

  private(set) var stage = NodeStage.idle
  let proposals: ProposalPipeline
  let subscriptions: CommitSubscriptions
  let pins: LogPins
  let monitor: ReadinessMonitor
  let waiters = LaneWaiters()
  let indexWaiters: IndexWaiters
  /// The requests that wait for another attempt, usually for lack of a leader.
  let retries: RetryQueue

  private let options: ReplicatedLogOptions
  private let host: any NodeHost
  private let sharedHost: (any SharedHost)?
  private let applier: Applier
  let io: NodeIO
  let peers: PeerManager
  let reporter: NodeReporter
  private let leadership: LeadershipPublisher
  /// The index that a new leader must apply before it is published as ready.
  private var leaderReadyIndex: LogIndex?

  /// True once a graceful shutdown has been requested.
  private var isStopping = false
  /// True once a graceful shutdown has been requested or announced.
  private var isShutdownAnnounced = false
  /// Set when the leadership transfer of a shutdown has ended. Until this time, followers may not
  /// know the new term and still forward proposals to this node. If it closed its connections
  /// earlier, the outcome of those proposals would be unknown.
  private var forwardingEnd: Duration?
  /// The voters to which a stopping or impaired leader has tried to transfer leadership.
  private var triedSuccessors: [NodeID] = []
  private var isHandingOver = false
  /// When an impaired leader next tries to transfer leadership.
  private var nextHandOver = Duration.zero
  /// The completions of `resign` that wait for a transfer.
  private var resignations: [() -> Void] = []
  /// The error to report when the log has closed.
  private var failure: NodeError?
  /// The reason with which requests are rejected once the node has stopped.
  private var haltReason = HaltReason.closed
  /// The live data at the last `SharedHost.grant`.
  private var grantedLiveBytes = 0
  /// Whether `watchReadiness` has found a stall, and must run again to see it end.
  private var rejectsRequests = false
  /// Called once when the node has stopped, with nil after a clean shutdown.
  private let onStop: @Sendable ((any Error)?) -> Void

  init(
    _ options: ReplicatedLogOptions, host: any NodeHost, directory: any StorageDirectory,
    applier: Applier, leadership: LeadershipPublisher,
    onStop: @escaping @Sendable ((any Error)?) -> Void
  ) {
    self.options = options
    (self.host, sharedHost) = (host, host as? any SharedHost)
    self.applier = applier
    self.leadership = leadership
    self.onStop = onStop
    applier.readyReaders.attach(to: host, slice: options.node.applyTimeSlice)
    reporter = NodeReporter(options)
    io = NodeIO(directory, host: host, reporter: reporter)
    peers = PeerManager(options, host: host, applier: applier)
    proposals = ProposalPipeline(options, host: host)
    subscriptions = CommitSubscriptions(host: host, io: io)
    pins = LogPins(host: host)
    monitor = ReadinessMonitor(
      options, host: host, io: io, applier: applier, proposals: proposals, peers: peers)
    indexWaiters = IndexWaiters(host: host, monitor: monitor)
    retries = RetryQueue(
      on: host, interval: LeaderWait.retryInterval, pausePerRequest: .microseconds(40))
  }

  // MARK: Startup

  /// Opens the data directory, which the caller must have locked.
  func start() {
    // The node may have been stopped before it started.
    guard case .idle = stage else { return }
    let startup = NodeStartup(
      options, host: host, io: io, applier: applier, peers: peers, reporter: reporter
    ) { [self] node in
      makeMember(node)
    } completion: { [self] result in
      switch result {
      case .success(let member): run(member)
      case .failure(let error): finish(error)
      }
    }
    stage = .starting(startup)
    peers.attach(to: self)
    host.onLoopExit { [self] in
      let message = "the event loop group was shut down while the node ran; stop the node first"
      finish(NodeError(code: .halted, message: message))
    }
    startup.begin()
  }

  /// Wraps an opened node in a `OpenMember`.
  ///
  /// This runs on the lane that opens the log, so it must not access mutable state.
  private func makeMember(_ node: consuming Node) -> OpenMember {
    let (applied, group) = (node.status.applied, node.group)
    let archiver = options.archive.map {
      Archiver(
        $0, group: group, host: host, directory: io.directory, applier: applier,
        reporter: ArchiveReporter(options, $0), context: self)
    }
    let capacity = sharedHost == nil ? io.directory.measureCapacity(estimate: node.fileBytes) : nil
    let member = OpenMember(
      node,
      applyScheduler: ApplyScheduler(
        applier, applied: applied, host: host, io: io, reporter: reporter, context: self,
        options: options.node),
      snapshots: SnapshotCoordinator(applier, io: io, reporter: reporter, context: self),
      membership: MembershipCoordinator(options, host: host, proposals: proposals, context: self),
      retention: RetentionEnforcer(
        host: host, directory: io.directory, proposals: proposals, context: self),
      comparisons: ComparisonCoordinator(
        host: host, peers: peers, proposals: proposals, reporter: reporter, context: self),
      digester: ReplicaDigester(
        applier, host: host, peers: peers, subscriptions: subscriptions, pins: pins,
        monitor: monitor, context: self),
      versions: VersionCoordinator(
        applier, host: host, peers: peers, proposals: proposals, context: self),
      archiver: archiver)
    member.openingCapacity = capacity
    return member
  }

  private func run(_ member: OpenMember) {
    stage = .member(member)
    member.sleep = sharedHost.map { SleepCoordinator(host: $0, driver: self) }
    member.versions.start(member)
    member.openingPayload = member.openingEntries.noopPayload(of: applier.kind)
    member.holdWriter(fromBatchBytes: 2 * min(options.node.raft.messageBytesMax, 1 << 20))
    member.archiver?.start(member)
    reporter.started(member.node, at: sharedHost == nil ? options.localAddress : nil)
    publish(Leadership(term: member.node.term))
    peers.becameMember(member)
    if sharedHost?.missingCommit(of: member) != nil { step(.peerObservedRollback(options.id)) }
    runPeriodicTasks()
    step(.deadline)
    if let capacity = member.openingCapacity { step(.capacityMeasured(capacity)) }
    watchReadiness()
    if sharedHost == nil { measureCapacity() } else { renewGrant() }
  }

  private func publish(_ value: Leadership) {
    leadership.publish(value)
    sharedHost?.nodeDidChange(value)
  }

  /// The factor by which periodic tasks are rarer, because thousands of groups can be awake.
  private var slowdown: Int { sharedHost == nil ? 1 : 4 }

  func repeatTask(
    after delay: Duration, deadline: @escaping @Sendable () -> Duration?,
    _ task: @escaping @Sendable () -> Void
  ) {
    host.execute(at: host.now + delay) { [self] in
      let isHeld = stage.member?.sleep?.holds(until: deadline()) { [self] in
        repeatTask(after: min(delay, .milliseconds(100)), deadline: deadline, task)
      }
      if isHeld != true { task() }
    }
  }

  /// Whether a request waits for a leader or a timeout, or would be rejected without waking the node.
  var hasRequests: Bool {
    proposals.hasPendingProposals || !retries.isEmpty || subscriptions.hasDeadlines
      || rejectsRequests || isStopping
  }

  private func requestGrant(for member: OpenMember, from host: any SharedHost)
    -> (disk: Int, cache: Int)
  {
    grantedLiveBytes = member.node.budget.liveBytesMax
    return host.grant(
      usedBytes: member.node.fileBytes, liveBytes: grantedLiveBytes,
      unsyncedBytes: member.node.unsyncedBytes)
  }

  private func renewGrant(after previous: Int = 0) {
    guard let member = stage.member, let sharedHost else { return }
    let used = member.node.fileBytes
    let grant = requestGrant(for: member, from: sharedHost)
    step(.limitCache(bytes: grant.cache))
    step(.capacityMeasured(grant.disk))
    // Another group can free the space that this one lacks.
    let retry = member.node.isLowOnSpace ? host.now + .seconds(2) : nil
    repeatTask(
      after: ReadinessMonitor.interval * (used == previous ? slowdown : 1),
      deadline: { [self] in stage.member?.node.fileBytes == used ? retry : .zero }
    ) { [self] in renewGrant(after: used) }
  }

  /// Measures the disk periodically, because other processes can fill it or delete the log at any
  /// time. Writes to deleted files still succeed.
  ///
  /// A measurement can race with the node's own files, so the median of the last three counts.
  private func measureCapacity(after earlier: ArraySlice<Int> = []) {
    guard let member = stage.member else { return }
    if let segment = member.node.unindexedSegment {
      io.run(on: .reader) { [header = segment.header(group: member.node.group)] in
        try? SegmentIndex.load(segment, header: header, from: $0.open(segment.fileName, .read))
      } then: { [self] index in
        guard let index else { return }
        stage.member?.record(index.failure == nil ? index.batches : [], of: segment.uid)
      }
    }
    let estimate = member.node.fileBytes
    io.run(on: .reader) { directory in
      let lacksInodes = (directory as? POSIXDirectory)?.lacksInodes ?? false
      return (directory.measureCapacity(estimate: estimate), directory.hasLostItsLog, lacksInodes)
    } then: { [self] capacity, isLost, lacksInodes in
      reporter.record(lacksInodes: lacksInodes)
      guard !isLost else {
        let message =
          "the log in \(options.path) was deleted while the node ran; replace this node, or "
          + "restore a backup if it was the only one"
        return finish(NodeError(code: .inconsistent, message: message))
      }
      let valid = stage.member?.node.needsNewCapacity == true ? [] : earlier
      let recent = capacity.map { valid.suffix(2) + [$0] } ?? valid
      if capacity != nil { step(.capacityMeasured(recent.sorted()[recent.count / 2])) }
      host.execute(at: host.now + Self.capacityInterval) { [self] in measureCapacity(after: recent)
      }
    }
  }

  func proposeTick() {
    guard let term = stage.member?.node.term else { return }
    proposals.submit(ProposalQueue.Item([ControlEntry.tick], fence: term) { _ in }, context: self)
  }

  private func runPeriodicTasks() {
    guard let member = stage.member else { return }
    reporter.record(member.node.status, member.storage)
    reporter.record(clockSkews: peers.refreshClocks(of: member))
    if member.node.memberCount > 1, options.peers.count == 1, options.join.isEmpty,
      sharedHost == nil
    {
      reporter.optionsNameNoPeer()
    }
    let now = host.now
    reporter.reportMissingEntries(of: member.node, at: now)
    member.applyScheduler.expireWaiters(waitingSince: now - options.node.raft.electionTimeoutMax)
    subscriptions.expireRequests(at: now)
    member.digester.expireJobs(requestedBy: now - ComparisonCoordinator.silenceTimeout)
    repeatTask(after: .seconds(slowdown)) { [self] in runPeriodicTasks() }
  }

  // MARK: Readiness

  private func watchReadiness() {
    guard updateReadiness() != nil, let member = stage.member else { return }
    let outage = monitor.outage
    if let outage { member.applyScheduler.expireWaitersForMissingEntries(since: outage.cutoff) }
    rejectsRequests = monitor.areWritesStalled || monitor.isReaderStalled
    waiters.update(isLaneBlocked: monitor.isStateMachineStalled)
    subscriptions.failRequests(in: outage, isReaderStalled: monitor.isReaderStalled)
    proposals.update(outage, areWritesStalled: monitor.areWritesStalled, context: self)
    if member.node.isOutOfSpace {
      proposals.abandonWrites(proposedBy: host.now - options.stallTimeout * 2, context: self)
    }
    if !isShutdownAnnounced { declineLeadershipIfImpaired(member) }
    repeatTask(after: ReadinessMonitor.interval * slowdown) { [self] in watchReadiness() }
  }

  /// Clients follow the leader, so it must not be a node that cannot read or apply its log. The core
  /// steps down by itself if a write stalls.
  private func declineLeadershipIfImpaired(_ member: OpenMember) {
    let isImpaired =
      monitor.isReaderStalled || monitor.isStateMachineStalled
      || member.node.compactedRetainedRange != nil
    peers.setDeclinesLeadership(isImpaired)
    if !isImpaired {
      // A slow command stalls every member. Give the others time to say so.
      nextHandOver = host.now + .seconds(1)
    } else if member.node.roleKind == .leader, !isHandingOver, host.now >= nextHandOver {
      // A transfer that fails delays the followers' writes, so pause between the attempts.
      nextHandOver = host.now + member.node.operationTimeout * 10
      triedSuccessors = []
      resignations.append { [self] in stepDownIfReplaceable(member) }
      handOver()
    }
  }

  /// A transfer fails if the followers lack entries that this node cannot read. They can still elect
  /// one of themselves.
  private func stepDownIfReplaceable(_ member: OpenMember) {
    let status = member.node.status
    let others = status.peers.filter(\.isResponsive).map(\.id)
    let quorum = status.configuration.configuration.quorum
    if monitor.isReaderStalled, !others.allSatisfy(peers.declinesLeadership),
      quorum.voteResult({ others.contains($0) }) == .won
    {
      step(.readsStalled)
    }
  }

  /// Returns the current readiness, or nil if the node has stopped.
  func updateReadiness() -> Readiness? {
    let observed = stage.member.map { monitor.update($0, context: self) } ?? .starting
    guard !stage.isStopped else { return nil }
    let readiness = isShutdownAnnounced ? .shuttingDown : observed
    reporter.record(readiness)
    return readiness
  }

  private func announceShutdown() {
    isShutdownAnnounced = true
    reporter.record(.shuttingDown)
  }

  // MARK: Events

  func step(_ event: consuming NodeEvent) {
    guard case .member(let member) = stage else { return }
    precondition(host.isOnLoop, "a node must be stepped on its event loop")
    if peers.isAlone { peers.followClockStep(of: member) }
    guard !member.isStepping else { return member.postpone(event) }
    member.isStepping = true
    // The grant lapses during a sleep, and a fast writer can use it up before its next renewal.
    if let sharedHost,
      member.node.isAsleep
        ? event.canWake
        : event.canAddEntries
          && member.node.budget.liveBytesMax > grantedLiveBytes
            + member.node.budget.report.stepBytes
    {
      let capacity = requestGrant(for: member, from: sharedHost).disk
      member.postpone(exchange(&event, with: .capacityMeasured(capacity)))
    }
    var next: [NodeEffect]? = member.step(event, at: host.now)
    while let effects = next.take() {
      for effect in consume effects {
        execute(effect, member)
        // The effect may have stopped the node and its threads.
        if member.isStopped { return }
      }
      next = member.stepPostponed(at: host.now)
    }
    member.isStepping = false
    didDrainEvents(member)
  }

  /// Lets the components react to the node's new state.
  private func didDrainEvents(_ member: OpenMember) {
    peers.updateMembers(from: member)
    // Write the snapshot at full speed if disk space is low, because compaction cannot free space
    // until the snapshot is complete.
    io.setThrottling(!(member.node.isTakingSnapshot && member.node.isLowOnSpace))
    if let index = leaderReadyIndex, member.applyScheduler.target >= index {
      member.applyScheduler.expedite(through: index)
    }
    // Apply entries only after all effects have been dispatched. The `resolve` effects register
    // proposers with the applier, and a proposer that is registered after its entry was applied
    // misses the output.
    member.applyScheduler.applyPendingEntries(of: member)
    member.snapshots.update(member)
    if !member.damage.pendingFindings.isEmpty { resolveFindings(member) }
    if member.scrubs.isRunning, !member.node.isScrubRequested {
      member.scrubs.finish(
        segmentCount: member.node.storage.segments.count, unrepaired: member.damage.unrepaired,
        missing: member.node.compactedRetainedRange, unchecked: member.node.uncheckedFile)
    }
    if let index = leaderReadyIndex, member.node.applied >= index {
      leaderReadyIndex = nil
      if let range = member.node.compactedRetainedRange { reporter.lostRetainedEntries(range) }
      publish(Leadership(term: member.node.term, leader: options.id, isLeader: true))
    }
    subscriptions.resumeSubscribers(of: member, context: self)
    indexWaiters.resume(for: member)
    // A stopping node can still be elected, or be chosen by a leader that has not heard the news.
    if isShutdownAnnounced, member.node.roleKind == .leader { handOver() }
    proposals.proposeReadyBatches(context: self)
    member.sleep?.update(member)
    host.flush()
    scheduleDeadline(member)
    if member.scrubs.startNext() { step(.scrub) }
  }

  private func scheduleDeadline(_ member: OpenMember) {
    if member.node.isWriterHeld, !exchange(&member.isReleaseScheduled, with: true) {
      host.execute(at: host.now + .milliseconds(1)) { [self] in
        stage.member?.releaseWriter()
        step(.deadline)
      }
    }
    guard let deadline = member.node.deadline, member.sleep?.setsAlarm(for: deadline) != true,
      member.timer.arm(for: deadline)
    else { return }
    host.execute(at: deadline) { [self] in
      stage.member?.timer.fired(for: deadline)
      step(.deadline)
    }
  }

  // MARK: Effects

  private func execute(_ effect: NodeEffect, _ member: OpenMember) {
    switch effect {
    case .send(let packet): if !host.send(packet) { step(.notSent(packet.envelope)) }
    case .sendChunk(let envelope, let file): io.sendChunk(envelope, of: file, context: self)
    case .execute(let lane, let job): io.execute(job, on: lane, context: self)
    case .fetch(let id, let source, let bytesMax):
      io.fetch(id, from: source, bytesMax: bytesMax, context: self)
    case .scrubSegment(let uid, let scrub): io.scrubSegment(uid, scrub, context: self)
    case .scrubFiles(let scrub): io.scrubFiles(scrub, context: self)
    case .verifySegment(let segment): io.verifySegment(segment, context: self)
    case .verifySnapshot(let file, let info):
      io.verifySnapshot(file, info, group: member.node.group, context: self)
    case .apply(let index): member.applyScheduler.advanceTarget(to: index)
    case .restoreSnapshot(let name, let uid):
      member.applyScheduler.restore(name, uid: uid, group: member.node.group)
    case .captureSnapshot:
      // The step that publishes a snapshot can request the next one. Complete the published one
      // first, or the request would be ignored and not repeated until the retry interval is over.
      member.snapshots.update(member)
      member.snapshots.takeAutomaticSnapshot()
    case .saveSnapshot(let header): member.snapshots.save(header)
    case .resolve(let id, let outcome): proposals.resolve(id, outcome, context: self)
    case .readReady(let id, let index): proposals.completeRead(id, at: index)
    case .readFailed(let id, let reason): proposals.rejectRead(id, reason)
    case .protocolViolation(_, let violation): peers.rejectCurrentPacket(violation)
    case .roleChanged(let role, let term, let leader):
      leaderReadyIndex = role == .leader ? member.node.lastPosition.index : nil
      publish(Leadership(term: term, leader: leader))
      if role == .leader { triedSuccessors = [] }
      if leader != nil { retries.wake() }
      peers.leaderChanged(to: leader)
      reporter.roleChanged(to: role, term: term, leader: leader)
    case .halt(let reason): halted(reason)
    case .closed: logClosed(member)
    case .report(let report): handle(report, member)
    }
  }

  private func handle(_ report: NodeReport, _ member: OpenMember) {
    switch report {
    case .corrupt(let file, let fault, let unreadable):
      let damaged = DamagedFile(
        name: file, fault: fault, firstIndex: unreadable.first?.lowerBound,
        lastIndex: unreadable.last?.upperBound)
      guard member.damage.record(damaged) else { return }
      reporter.fileCorrupt(file, fault: fault, unreadable: unreadable)
    case .unrepairable(let file, let entries):
      member.damage.markUnrepairable(file)
      reporter.entriesUnrepairable(file, entries)
    case .repaired(let file): fileRepaired(file, member)
    case .lossRecordChanged(let record):
      reporter.lossRecordChanged(to: record, last: member.node.lastPosition.index)
    case .snapshotFailed(let reason): member.snapshots.recordFailure(reason)
    case .incarnationMismatch(let peer, let incarnation):
      reporter.incarnationMismatch(peer, incarnation)
    case .followerLostEntries(let peer, let acknowledged, let present):
      reporter.followerLostEntries(peer, acknowledged: acknowledged, present: present)
    case .rolledBack(let witness):
      reporter.rolledBack(witness: witness)
      (host as? any SharedHost)?.nodeWasRolledBack()
    case .diskFull(let error): reporter.diskFull(error)
    case .diskSpaceAvailable: reporter.diskSpaceAvailable()
    case .storageWarning(let error): reporter.storage.report(warning: error)
    case .steppedDown(let reason): reporter.steppedDown(reason)
    }
  }

  /// Reports the repair of the files that were damaged at startup and need no further work.
  private func resolveFindings(_ member: OpenMember) {
    let findings = member.damage.pendingFindings
    let repairing = Set(findings.filter { member.node.isRepairing($0) }.map(\.file))
    for finding in findings where !repairing.contains(finding.file) {
      fileRepaired(finding.file, member)
    }
  }

  private func fileRepaired(_ file: String, _ member: OpenMember) {
    guard member.damage.markRepaired(file) else { return }
    member.scrubs.recordRepair()
    reporter.fileRepaired(file)
  }

  // MARK: Administrative requests

  func changeCluster(_ change: ClusterChange, _ reply: Reply<LogPosition>) {
    guard let member = member(orFail: reply) else { return }
    if case .transferLeadership(let target) = change, member.node.roleKind == .leader,
      peers.declinesLeadership(target)
    {
      return reply.fail(
        ReplicatedLogError(
          .invalidRequest,
          "node \(target) is shutting down, stalled or not intact; choose another voter")
      )
    }
    member.membership.submit(change, status: peers.status(of: member), reply)
  }

  func takeSnapshot(_ reply: Reply<LogIndex>) {
    guard let member = member(orFail: reply) else { return }
    member.applyScheduler.expedite(through: member.applyScheduler.target)
    member.applyScheduler.applyPendingEntries(of: member)
    member.snapshots.takeSnapshot(reply)
  }

  func scrub(_ reply: Reply<ScrubReport>) {
    guard let member = member(orFail: reply) else { return }
    member.scrubs.add(reply)
    if member.scrubs.startNext() { step(.scrub) }
  }

  /// Completes `reply` with the pending result of a comparison.
  func compareReplicas(_ reply: Reply<Reply<ReplicaComparison>>) {
    // A node that is still joining may not know the members.
    guard stage.isActiveMember, let member = stage.member else {
      return reply.fail(ReplicatedLogError(stage.rejection))
    }
    reply.succeed(member.comparisons.compare())
  }

  private func member(orFail reply: Reply<some Sendable>) -> OpenMember? {
    if let member = stage.member { return member }
    reply.fail(ReplicatedLogError(stage.rejection))
    return nil
  }

  // MARK: Shutdown

  /// Announces a shutdown and transfers leadership. Calls `completion` once another node leads or
  /// each voter has been tried. The node keeps serving requests.
  func resign(then completion: @escaping @Sendable () -> Void) {
    if !isShutdownAnnounced { triedSuccessors = [] }
    announceShutdown()
    peers.setDeclinesLeadership(true)
    resignations.append(completion)
    handOver()
  }

  /// Transfers leadership to the next voter that does not decline it, if this node leads.
  private func handOver() {
    if isShutdownAnnounced, let member = stage.member, member.node.roleKind == .leader {
      member.archiver?.hasResigned = true
    }
    guard !isHandingOver else { return }
    guard let member = stage.member,
      let successor = peers.status(of: member).successor(where: { !triedSuccessors.contains($0.id) }
      )
    else { return exchange(&resignations, with: []).forEach { $0() } }
    isHandingOver = true
    let timeout = member.node.operationTimeout
    let resume: @Sendable () -> Void = { [self] in
      isHandingOver = false
      handOver()
    }
    member.membership.transferLeadership(to: successor) { [self] outcome in
      if case .failure(let error) = outcome.result, error.isDuringTransfer {
        // Wait for the transfer that is in progress.
        return host.execute(at: host.now + .milliseconds(10), resume)
      }
      // A voter that has just hung still looks responsive.
      triedSuccessors.append(successor)
      forwardingEnd = host.now + timeout
      // The node may be in the middle of a step.
      if !host.execute(resume) { resume() }
    }
  }

  /// Stops gracefully: transfers leadership, completes pending writes and closes the log.
  func stop() {
    guard !isStopping else { return }
    isStopping = true
    guard let member = stage.member else { return finish(nil) }
    proposals.close()
    // Writes that keep failing raise the timeout, although waiting does not help them.
    let timeout = member.node.cannotWrite ? .zero : member.node.operationTimeout
    let drainTimeout = max(timeout, Self.drainTimeoutMin)
    resign { [self] in
      guard let forwardingEnd, host.now < forwardingEnd else {
        return closeWhenDrained(until: host.now + drainTimeout)
      }
      host.execute(at: forwardingEnd) { [self] in closeWhenDrained(until: host.now + drainTimeout) }
    }
  }

  /// Closes the log once the accepted requests have completed, or at `deadline`, and after a last
  /// upload to the archive.
  private func closeWhenDrained(until deadline: Duration) {
    guard let member = stage.member else { return }
    let hasRequests =
      isHandingOver || proposals.hasPendingProposals
      || member.applyScheduler.hasWaiters(after: member.node.applied)
    guard member.node.roleKind != .halted,
      hasRequests && host.now < deadline || member.archiver?.finish(member) == false
    else {
      io.retryingDirectory.stopWaiting()
      return step(.close)
    }
    host.execute(at: host.now + .milliseconds(2)) { [self] in closeWhenDrained(until: deadline) }
  }

  func stateMachineFailed(_ reason: String) {
    failure = NodeError(HaltReason.stateMachine(reason))
    step(.stateMachineFailed(reason))
  }

  private func halted(_ reason: HaltReason) {
    if case .closed = reason { return }
    haltReason = reason
    failure = NodeError(reason)
    // Stop now, unless a graceful shutdown is in progress. In that case, `logClosed` stops the node
    // and reports the failure.
    if !isStopping { finish(failure) }
  }

  private func logClosed(_ member: OpenMember) {
    if failure == nil, let fault = member.node.diskFault {
      haltReason = fault
      failure = NodeError(haltReason)
    }
    if failure == nil { io.logDidCloseCleanly() }
    finish(failure)
  }

  func finish(_ error: (any Error)?) {
    guard !stage.isStopped else { return }
    let previous = exchange(&stage, with: .stopped(haltReason))
    previous.startup?.cancel()
    announceShutdown()
    peers.shutdown()
    proposals.shutdown(haltReason)
    retries.shutdown()
    subscriptions.shutdown()
    indexWaiters.shutdown()
    if let member = previous.member {
      member.isStopped = true
      sharedHost?.lastCommit = (
        member.node.incarnation, min(member.applyScheduler.target, member.node.durableIndex)
      )
      member.sleep.take()?.resumeTasks()
      member.snapshots.shutdown()
      member.scrubs.shutdown()
      member.comparisons.shutdown()
      member.digester.expireJobs(requestedBy: host.now)
      member.membership.shutdown()
    }
    if monitor.isStateMachineStalled { waiters.update(isLaneBlocked: true) }
    host.execute(on: .stateMachine) { [applier] in applier.shutdown() }
    io.shutdown()
    onStop(error)
  }
}
