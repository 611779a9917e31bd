import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO

/// A discrete-event simulation of production nodes with simulated disks, clocks and network links.
///
/// The simulation is deterministic. It runs on one thread, derives all randomness from the seed,
/// and processes simultaneous events in the order they were scheduled. Times and delays are in
/// virtual nanoseconds.
final class Cluster {
  /// A future event for one node.
  ///
  /// In a `timer` event, the `Int` is the member's `timerGeneration` at the time of scheduling. In
  /// the other events, it is the member's `boot`. The event is dropped if that value has since
  /// changed.
  enum ScheduledEvent {
    case deliver(Packet, from: UID)
    case timer(NodeID, Int)
    case stepDisk(NodeID, Int, NodeLane)
    case apply(NodeID, Int)
    case nodeEvent(NodeID, Int, NodeEvent)
    case captured(NodeID, Int, SimulatedStateMachine, Bytes)
    case start(NodeID, Int)
    case exit(NodeID, Int)
    case freeDisk(NodeID, Int)
  }

  let plan: ClusterPlan
  let group: UID
  private(set) var members: [SimulatedMember] = []
  private(set) var time: UInt64 = 0
  var queue = EventQueue<ScheduledEvent>()
  var network = SimulatedNetwork()
  var oracle = ClusterOracle()
  private lazy var beliefs = BeliefOracle(self)
  var report = EventCounts()
  var random: SplitMix64
  /// Whether faults are injected cluster-wide. This becomes `false` in the liveness phase.
  var faultsEnabled = true
  /// Whether a node has stopped because it lost data that no peer can supply. This ends the run.
  var needsOperator = false
  private(set) var steps = 0
  private(set) var traceHash: UInt64 = 0
  private var effects: [NodeEffect] = []
  let observer: ClusterObserver?
  /// Pending requests other than reads.
  var requests: [RequestKey: ClusterRequest] = [:]
  /// The most recently elected leader, and the boot in which it was elected.
  var lastElected: (member: SimulatedMember, boot: Int)?
  /// The node that is campaigning because of a leadership transfer, and its campaign term.
  private var transferTarget: (node: NodeID, term: Term)?

  init(_ plan: ClusterPlan, seed: UInt64, observer: ClusterObserver? = nil) {
    self.plan = plan
    self.observer = observer
    random = SplitMix64(seed: seed)
    group = UID(using: &random)
    for i in 0..<plan.nodes + plan.standbyNodes {
      members.append(SimulatedMember(NodeID(i + 1), clockRate: plan.clockRates[i]))
    }
    members[0].wasSoleVoter = plan.nodes == 1
    bootstrap()
    for member in members { start(member) }
  }

  var nextTime: UInt64? { queue.nextTime }
  func member(_ id: NodeID) -> SimulatedMember { members[Int(id) - 1] }

  func faultsEnabled(for member: SimulatedMember) -> Bool {
    faultsEnabled || member.permanentFault == .flaky
  }

  /// The running leader with the highest term, ignoring members with a `sendOnly` fault.
  var leader: SimulatedMember? {
    members.filter { $0.isUp && $0.permanentFault != .sendOnly && $0.node.roleKind == .leader }
      .max { $0.node.term < $1.node.term }
  }

  // MARK: Startup

  /// Creates a cluster of the first `plan.nodes` members. The remaining members start without a
  /// configuration.
  private func bootstrap() {
    var initialMembers: [Member] = []
    for member in members {
      initializeDirectory(member)
      if member.id <= NodeID(plan.nodes) {
        initialMembers.append(Member(id: member.id, incarnation: member.incarnation))
      }
    }
    guard let configuration = try? Configuration(initialMembers) else {
      preconditionFailure("invalid initial configuration")
    }
    oracle.appliedConfiguration = configuration
    for member in members.prefix(plan.nodes) {
      do {
        try NodeOpener.writeInitialSnapshot(
          configuration, group: group, uid: UID(using: &random), in: member.disk)
      } catch { preconditionFailure("cluster bootstrap failed: \(error)") }
    }
  }

  /// Opens the member's empty data directory once to assign its incarnation.
  private func initializeDirectory(_ member: SimulatedMember) {
    do {
      member.incarnation = try NodeOpener.open(
        member.id, member.disk, group: group, options: plan.options(of: member.id),
        seed: random.next(), reporter: .silent
      ).incarnation
    } catch {
      oracle.recordViolation("node \(member.id) failed to open: \(error)")
    }
  }

  /// Recovers a stopped node from its disk and checks that its durable state survived.
  func start(_ member: SimulatedMember) {
    guard !member.isUp, member.permanentFault != .down else { return }
    if member.damage?.hasLostHardState(in: member.disk.state) == true {
      return replaceAfterHardStateLoss(member)
    }
    guard !maybeInterruptRecovery(of: member) else { return }
    let diskBeforeRecovery = member.disk.state
    do {
      let opened = try NodeOpener.open(
        member.id, member.disk, group: group, options: plan.bootOptions(of: member.id, &random),
        seed: random.next(), reporter: .silent)
      if member.incarnation != opened.incarnation { member.termSeenByPeers = 0 }
      member.incarnation = opened.incarnation
      member.stateMachine = SimulatedStateMachine(retainsEntries: plan.retention != nil)
      if opened.snapshotIndex > 0, let snapshot = opened.snapshot {
        member.stateMachine = try SimulatedStateMachine(snapshot.stateReader)
        oracle.checkRestored(member.stateMachine, by: member.id)
      }
      if !opened.corruptSnapshots.isEmpty { report.reach(.corruptSnapshotSkipped) }
      let node = opened.start(
        applied: member.stateMachine.applied, seed: random.next(), at: member.localTime(time))
      member.start(node)
      checkLossRecordBound(of: member, recoveredFrom: diskBeforeRecovery)
      if let reason = member.status.halt {
        return handleFatalCorruption("halted at startup: \(reason)", member)
      }
      if let loss = member.lastDurable.hardStateLoss(in: member.durableLog) {
        oracle.recordViolation("node \(member.id): \(loss)")
      }
      if let loss = member.lastDurable.entryLoss(in: member.durableLog) {
        handleEntryLoss(member, loss)
      }
      report.tally(.starts)
      if isBehindSnapshot(member) { report.reach(.startedBehindSnapshot) }
      // Tell the node the highest term that its peers have seen from it, so that the node can
      // detect a loss of its hard state.
      scheduleEvent(member, .peerObservedTerm(member.termSeenByPeers), after: 1_000_000)
      trace(member, "start")
      finishStep(member)
    } catch {
      guard Self.indicatesDataLoss(error) else {
        return oracle.recordViolation(
          "node \(member.id) failed to open: \(error)\(member.damageSummary)")
      }
      handleFatalCorruption("failed to open: \(error)", member)
    }
  }

  /// Simulates another process that fills the disk and frees the space within 2 seconds.
  func fillDisk(of member: SimulatedMember, _ bits: UInt64) {
    member.disk.capacity = member.disk.usedBytes + Int(bits % 30_000)
    queue.add(.freeDisk(member.id, member.boot), at: time + bits >> 20 % 2_000_000_000)
  }

  private func freeDisk(of member: SimulatedMember) {
    report.count(.fullDisk, member.disk.diskFullErrors)
    if member.disk.diskFullErrors > 0, !member.isHalted { report.reach(.survivedFullDisk) }
    member.disk.capacity = nil
  }

  func start(_ member: SimulatedMember, after delay: UInt64) {
    queue.add(.start(member.id, member.boot), at: time + delay)
  }

  // MARK: Time

  /// Processes the next scheduled event.
  func processNextEvent() {
    guard let (dueTime, scheduled) = queue.removeFirst() else { return }
    time = max(time, dueTime)
    switch scheduled {
    case .deliver(let packet, let incarnation): deliver(packet, from: incarnation)
    case .start(let id, let boot): if member(id).boot == boot { start(member(id)) }
    case .freeDisk(let id, let boot):
      if let member = runningMember(id, boot) { freeDisk(of: member) }
    case .exit(let id, let boot): if let member = runningMember(id, boot) { handleExit(member) }
    case .timer(let id, let generation):
      let member = member(id)
      guard member.isUp, member.timerGeneration == generation,
        !postponeIfPaused(scheduled, for: member)
      else {
        return
      }
      member.timerDeadline = nil
      if member.isTimerShifted { report.count(.clockDrift) }
      step(member, .deadline)
    case .stepDisk(let id, let boot, let lane):
      if let member = runningMember(id, boot), !postponeIfPaused(scheduled, for: member) {
        stepDisk(member, lane)
      }
    case .apply(let id, let boot):
      if let member = runningMember(id, boot), !postponeIfPaused(scheduled, for: member) {
        apply(member)
      }
    case .nodeEvent(let id, let boot, let event):
      if let member = runningMember(id, boot), !postponeIfPaused(scheduled, for: member) {
        step(member, event)
      }
    case .captured(let id, let boot, let machine, let state):
      guard let member = runningMember(id, boot), !postponeIfPaused(scheduled, for: member) else {
        return
      }
      member.capturedState = state
      step(member, .snapshotCaptured(machine.applied, firstRetained: machine.firstRetained))
      member.capturedState = nil
    }
  }

  /// Moves the clock forward to `time` without processing events.
  func advanceClock(to time: UInt64) { self.time = max(self.time, time) }

  private func runningMember(_ id: NodeID, _ boot: Int) -> SimulatedMember? {
    let member = member(id)
    return member.isUp && member.boot == boot ? member : nil
  }

  /// If the member is paused, reschedules the event for the end of the pause and returns `true`.
  func postponeIfPaused(_ scheduled: ScheduledEvent, for member: SimulatedMember) -> Bool {
    guard member.pausedUntil > time else { return false }
    report.count(.pause)
    queue.add(scheduled, at: member.pausedUntil)
    return true
  }

  // MARK: Nodes

  func step(_ member: SimulatedMember, _ event: NodeEvent) {
    guard member.isUp else { return }
    steps += 1
    let (name, received) =
      observer == nil ? ("", nil) : (event.traceName, event.receivedMessage)
    let isRead = if case .read = event { true } else { false }
    beliefs.record(event, on: member)
    member.node.step(event, at: member.localTime(time), into: &effects)
    if isRead, !member.node.isSoleMember,
      effects.contains(where: { if case .readReady = $0 { true } else { false } })
    {
      report.reach(.readUnderLease)
    }
    trace(member, name, received: received, effects)
    finishStep(member)
  }

  /// Checks invariants, executes the step's effects and rearms the node's timer.
  private func finishStep(_ member: SimulatedMember) {
    let hadLossRecord = member.observation.lossRecord != nil
    member.updateObservation()
    if hadLossRecord, member.observation.lossRecord == nil { report.reach(.lossRecordCleared) }
    // Effects do not step the node recursively. Their results are scheduled as events, even if they
    // are available immediately. The exception is a failed snapshot restore, which is reported to
    // the node at once.
    var stepEffects: [NodeEffect] = []
    swap(&stepEffects, &effects)
    oracle.check(member, in: self)
    beliefs.check(member, stepEffects)
    checkMember(member)
    checkRetention(of: member)
    if steps % 64 == 0 { member.rememberDisk() }
    if steps % 500 == 0 { checkDurableState(of: member) }
    for effect in stepEffects { execute(effect, of: member) }
    // A storage warning only repeats the result of a disk job, so the trace hash leaves it out.
    updateTraceHash(
      member, stepEffects.count { if case .report(.storageWarning) = $0 { false } else { true } })
    stepEffects.removeAll(keepingCapacity: true)
    swap(&stepEffects, &effects)
    scheduleTimer(member)
  }

  private func scheduleTimer(_ member: SimulatedMember) {
    guard let deadline = member.observation.deadline else { return }
    let dueTime = max(time + 1, member.simulationTime(deadline))
    guard dueTime != member.timerDeadline else { return }
    member.isTimerShifted = member.isShiftedByDrift(deadline, from: time)
    member.timerDeadline = dueTime
    member.timerGeneration += 1
    queue.add(.timer(member.id, member.timerGeneration), at: dueTime)
  }

  private func updateTraceHash(_ member: SimulatedMember, _ effectCount: Int) {
    let observation = member.observation
    for value in [
      time, member.id, observation.term, observation.commit, observation.last.index,
      observation.last.term,
      UInt64(effectCount),
    ] {
      var mixed = SplitMix64(seed: traceHash ^ value)
      traceHash = mixed.next()
    }
  }

  func scheduleEvent(_ member: SimulatedMember, _ event: NodeEvent, after delay: UInt64) {
    queue.add(.nodeEvent(member.id, member.boot, event), at: time + delay)
  }

  private func execute(_ effect: NodeEffect, of member: SimulatedMember) {
    switch effect {
    case .send(let packet):
      if case .vote(let request) = packet.envelope.message, request.isTransfer {
        transferTarget = (member.id, packet.envelope.term)
      }
      if case .repairReply = packet.envelope.message, !packet.batches.isEmpty {
        report.reach(.repairEntriesSent)
        let first = packet.batches[0].header.firstIndex
        if plan.retention != nil, first >= oracle.startIndex,
          first <= member.node.snapshotIndex ?? 0
        {
          report.reach(.retainedEntriesSentForRepair)
        }
      }
      if case .appendReply(let reply) = packet.envelope.message, case .entryLost = reply.result {
        report.reach(.snapshotForLostEntries)
      }
      oracle.checkDurability(of: packet.envelope, from: member)
      send(packet)
    case .sendChunk(let envelope, let file): sendChunk(envelope, file, member)
    case .execute(let lane, let job):
      if case .remove? = job.steps.first, member.node.storage.repackedBytes > 0 {
        report.reach(.segmentsRepacked)
      }
      member.beginJob(lane, job)
      scheduleDiskStep(lane, of: member)
    case .fetch(let fetch, let source, let bytesMax):
      let result: Result<[StoredBatch], LogError>
      do throws(LogError) {
        result = .success(try source.read(bytesMax: bytesMax, in: member.disk))
      } catch {
        result = .failure(error)
      }
      if !source.isInMemory { report.reach(.replicatedFromDisk) }
      scheduleEvent(member, .fetched(fetch, result), after: 20_000 + random.next() % 2_000_000)
    case .scrubSegment(let uid, let scrub):
      let result = Result { () throws(LogError) in try scrub.run(in: member.disk) }
      scheduleEvent(
        member, .segmentScrubbed(uid, result), after: 100_000 + random.next() % 5_000_000)
    case .scrubFiles(let scrub):
      scheduleEvent(member, .filesScrubbed(scrub.run(in: member.disk)), after: 100_000)
    case .verifySegment(let segment):
      let result = Result { () throws(LogError) in try segment.run(in: member.disk) }
      if case .success(.some) = result {
        report.reach(.segmentReceived)
        if isBehindSnapshot(member) { report.reach(.segmentReceivedBehindSnapshot) }
      }
      scheduleEvent(
        member, .segmentVerified(segment.info.uid, result),
        after: 100_000 + random.next() % 5_000_000)
    case .report(.corrupt): report.reach(.corruptionDetected)
    case .report(.repaired): report.reach(.segmentRepaired)
    case .resolve(let id, let outcome): resolve(id, outcome, member)
    case .readReady(let id, let index):
      member.pendingRequests.remove(id.rawValue)
      member.hasServedRead = true
      report.reach(member.node.roleKind == .leader ? .readOnLeader : .readOnFollower)
      oracle.checkRead(.init(node: member.id, boot: member.boot, read: id), at: index)
    case .readFailed(let id, _):
      member.pendingRequests.remove(id.rawValue)
      oracle.recordReadFailure(.init(node: member.id, boot: member.boot, read: id))
    case .apply(let index):
      member.applyTarget = max(member.applyTarget, index)
      scheduleApply(member)
    case .captureSnapshot: takeSnapshot(of: member, padding: Int(random.next() % 3000))
    case .saveSnapshot(let header):
      member.beginSnapshot(header)
      scheduleDiskStep(.capture, of: member)
    case .verifySnapshot(let file, let info):
      let isValid = SnapshotFile.isValid(info, file, group: group, in: member.disk)
      let boundary = try? SnapshotFile(file, group: group, in: member.disk).info.boundary
      scheduleEvent(
        member, .snapshotVerified(info.uid, isValid: isValid, boundary: boundary), after: 50_000)
    case .restoreSnapshot(let name, let uid): restore(name, uid, member)
    case .roleChanged(let role, let term, _): handleRoleChange(role, term, member)
    case .report(.incarnationMismatch): report.reach(.incarnationMismatch)
    case .protocolViolation(let peer, let reason):
      oracle.recordViolation(
        "node \(member.id) reported a protocol violation by node \(peer): \(reason)")
    case .halt(let reason): handleHalt(reason, member)
    case .report(.followerLostEntries), .report(.rolledBack): break
    case .report(.diskFull):
      report.reach(.fullDisk)
      if isBehindSnapshot(member) { report.reach(.fullDiskBehindSnapshot) }
    case .report(.snapshotFailed), .report(.steppedDown), .report(.storageWarning),
      .report(.unrepairable), .report(.lossRecordChanged), .report(.diskSpaceAvailable):
      break
    case .closed: queue.add(.exit(member.id, member.boot), at: time + 1000)
    }
  }

  private func handleRoleChange(_ role: RoleKind, _ term: Term, _ member: SimulatedMember) {
    switch role {
    case .leader:
      report.tally(.elections)
      if isElectionForced {
        report.count(.forcedElection)
      }
      if let transferTarget, transferTarget == (member.id, term) {
        report.reach(.leadershipTransferred)
      }
      if plan.silencesLeaders, faultsEnabled {
        network.heal()
        network.silence(member.id, after: Int(random.next() % UInt64(6 * plan.nodes)))
      }
      transferTarget = nil
      lastElected = (member, member.boot)
      oracle.checkElection(term, leader: member.id, member.node.coreTerms)
    case .halted: member.isHalted = true
    default: break
    }
  }

  /// Records a violation unless a shutdown, an injected I/O error or unrepairable corruption
  /// explains the halt.
  private func handleHalt(_ reason: HaltReason, _ member: SimulatedMember) {
    if case .closed = reason, member.isClosing { return }
    guard reason.isCausedByDisk else {
      return oracle.recordViolation("node \(member.id) halted: \(reason)")
    }
    guard member.disk.failureCount > 0 else {
      return handleFatalCorruption("halted without an injected I/O error: \(reason)", member)
    }
    let disk = member.disk
    if disk.failedSyncs > 0 {
      report.count(.failedSync)
    } else if disk.failureCount > disk.transientReadFailures + disk.diskFullErrors {
      report.count(.failedWrite)
    }
  }

  // MARK: Disk

  private func scheduleDiskStep(_ lane: NodeLane, of member: SimulatedMember) {
    var delay: UInt64
    switch member.lanes.nextStep(lane) {
    case .sync?, .syncDirectory?: delay = 100_000 + random.next() % 1_500_000
    default: delay = 5000 + random.next() % 30_000
    }
    if member.slowUntil > time {
      delay *= 100
      report.count(.slowDisk)
    }
    queue.add(.stepDisk(member.id, member.boot, lane), at: time + delay)
  }

  private func stepDisk(_ member: SimulatedMember, _ lane: NodeLane) {
    if let (job, failure) = member.stepDisk(lane) {
      step(
        member,
        lane == .capture ? member.finishSnapshot(failure?.error) : .jobCompleted(job, failure))
    } else if member.lanes.isBusy(lane) {
      scheduleDiskStep(lane, of: member)
    }
  }

  // MARK: State machine

  private func scheduleApply(_ member: SimulatedMember) {
    guard !member.isApplying, member.applyTarget > member.stateMachine.applied else { return }
    member.isApplying = true
    queue.add(.apply(member.id, member.boot), at: time + 10_000 + random.next() % 1_000_000)
  }

  private func apply(_ member: SimulatedMember) {
    member.isApplying = false
    let first = member.stateMachine.applied + 1
    guard first <= member.applyTarget else { return }
    // The entries are unavailable if a snapshot is replacing them.
    guard
      let source = member.node.entries(
        from: first, through: member.applyTarget, bytesMax: 64 << 10)
    else { return }
    if !source.isInMemory { report.reach(.appliedFromDisk) }
    let batches: [StoredBatch]
    do throws(LogError) {
      batches = try source.read(bytesMax: 64 << 10, in: member.disk)
    } catch {
      step(member, .entryUnreadable(first, isRequired: true))
      // Nothing was applied. Retry once the node has had time to repair the entries.
      member.isApplying = true
      return queue.add(.apply(member.id, member.boot), at: time + 1_000_000_000)
    }
    do {
      try apply(batches, to: member)
    } catch {
      return step(member, .stateMachineFailed("cannot decode entry \(first): \(error)"))
    }
    let machine = member.stateMachine
    step(
      member,
      .applied(
        machine.applied, firstRetained: machine.firstRetained, lastDataIndex: machine.lastDataIndex)
    )
    scheduleApply(member)
  }

  private func apply(_ batches: [StoredBatch], to member: SimulatedMember) throws {
    for stored in batches {
      let indices = stored.indices
      for entry in try stored.batch.entries(in: indices)
      where entry.index == member.stateMachine.applied + 1 && entry.index <= member.applyTarget {
        member.stateMachine.apply(entry, plan.retention)
        oracle.checkApplied(entry, member.stateMachine, by: member.id)
        if plan.snapshotEvery > 0, entry.index % plan.snapshotEvery == 0 {
          takeSnapshot(of: member, padding: Int(random.next() % 3000))
        }
      }
    }
  }

  private func restore(_ name: SnapshotName, _ uid: UID, _ member: SimulatedMember) {
    do {
      let file = try SnapshotFile(name.description, group: group, in: member.disk)
      if isBehindSnapshot(member) { report.reach(.snapshotInstalledBehindSnapshot) }
      guard name.index > member.stateMachine.applied else {
        return scheduleEvent(member, .snapshotRestored(uid), after: 100_000)
      }
      member.stateMachine = try SimulatedStateMachine(file.stateReader)
      member.applyTarget = max(member.applyTarget, member.stateMachine.applied)
      oracle.checkRestored(member.stateMachine, by: member.id)
      oracle.resetConfigurations(of: member.id)
      report.reach(.snapshotInstalled)
      if isBehindSnapshot(member) { report.reach(.snapshotAheadOfLog) }
      scheduleEvent(member, .snapshotRestored(uid), after: 100_000)
    } catch {
      step(member, .stateMachineFailed("cannot restore snapshot \(name): \(error)"))
    }
  }

  private func sendChunk(_ envelope: Envelope, _ name: String, _ member: SimulatedMember) {
    guard case .chunk(let chunk) = envelope.message else { return }
    oracle.checkDurability(of: envelope, from: member)
    let (uid, end) = (chunk.file.uid, chunk.offset + chunk.bytes)
    if let sent = member.sentFiles[envelope.to], sent.uid == uid, chunk.offset > 0,
      chunk.offset < sent.end, end < chunk.file.bytes
    {
      report.reach(.transferResumed)
    }
    member.sentFiles[envelope.to] = (uid, end)
    do {
      let file = try member.disk.open(name, .read)
      let bytes = try file.read(chunk.bytes, at: chunk.offset)
      if bytes.count == chunk.bytes { return send(Packet(envelope, chunk: bytes)) }
    } catch {
      // Handled below, in the same way as a short read.
    }
    if case .snapshot = chunk.file { report.reach(.snapshotUnavailable) }
    scheduleEvent(member, .fileUnavailable(chunk.file.uid), after: 1000)
  }
}

extension HaltReason {
  /// Whether an I/O error or corrupt data caused the halt. This includes state machine failures,
  /// because the simulated state machine fails only if it cannot read an entry or a snapshot.
  fileprivate var isCausedByDisk: Bool {
    switch self {
    case .corrupt, .storage, .stateMachine: true
    default: false
    }
  }
}
