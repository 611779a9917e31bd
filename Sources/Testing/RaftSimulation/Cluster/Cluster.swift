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
  /// The `Int` is the member's `boot` at the time of scheduling, or its `timerGeneration` for a
  /// timer. The event is dropped if that value has since changed.
  enum ScheduledEvent {
    case deliver(Packet, from: UID)
    case wake(NodeID, Int)
    case stepDisk(NodeID, Int, NodeLane)
    case apply(NodeID, Int)
    case tell(NodeID, Int, NodeEvent)
    case captured(NodeID, Int, LogIndex, Bytes)
    case start(NodeID, Int)
    case exit(NodeID, Int)
    case replace(NodeID, Int)
    case freeDisk(NodeID, Int)
  }

  let plan: ClusterPlan
  let group: UID
  private(set) var members: [SimulatedMember] = []
  private(set) var time: UInt64 = 0
  var queue = EventQueue<ScheduledEvent>()
  var network = SimulatedNetwork()
  var oracle = ClusterOracle()
  var report = ClusterReport()
  var random: SplitMix64
  /// Whether faults are injected cluster-wide. This becomes `false` in the liveness phase.
  var isHostile = true
  private(set) var steps = 0
  private(set) var traceHash: UInt64 = 0
  private var effects: [NodeEffect] = []
  let observer: ClusterObserver?
  /// Pending requests other than reads.
  var requests: [RequestKey: ClusterRequest] = [:]
  /// The most recently elected leader, and the boot in which it was elected.
  var elected: (member: SimulatedMember, boot: Int)?
  /// The node that is campaigning because of a leadership transfer, and its campaign term.
  private var successor: (node: NodeID, term: Term)?

  init(_ plan: ClusterPlan, seed: UInt64, observer: ClusterObserver? = nil) {
    self.plan = plan
    self.observer = observer
    random = SplitMix64(seed: seed)
    group = UID(using: &random)
    for i in 0..<plan.nodes + plan.spares {
      members.append(SimulatedMember(NodeID(i + 1), rate: plan.clockRates[i]))
    }
    found()
    for member in members { start(member) }
  }

  var nextTime: UInt64? { queue.nextTime }
  func member(_ id: NodeID) -> SimulatedMember { members[Int(id) - 1] }

  func isHostile(to member: SimulatedMember) -> Bool { isHostile || member.absence == .restless }

  /// The running leader with the highest term, ignoring members with a `sendOnly` fault.
  var leader: SimulatedMember? {
    members.filter { $0.isUp && $0.absence != .deaf && $0.node.roleKind == .leader }
      .max { $0.node.term < $1.node.term }
  }

  // MARK: Startup

  /// Creates a cluster of the first `plan.nodes` members. The remaining members start without a
  /// configuration.
  private func found() {
    var initialMembers: [Member] = []
    for member in members {
      reopen(member)
      if member.id <= NodeID(plan.nodes) {
        initialMembers.append(Member(id: member.id, incarnation: member.incarnation))
      }
    }
    guard let configuration = try? Configuration(initialMembers) else {
      preconditionFailure("invalid initial configuration")
    }
    for member in members.prefix(plan.nodes) {
      do {
        try NodeOpener.found(
          configuration, group: group, uid: UID(using: &random), in: member.disk)
      } catch { preconditionFailure("cluster bootstrap failed: \(error)") }
    }
  }

  /// Opens the member's empty data directory once to assign its incarnation.
  private func reopen(_ member: SimulatedMember) {
    do {
      member.incarnation = try NodeOpener.open(
        member.id, member.disk, group: group, options: plan.options(of: member.id),
        seed: random.next(), reporter: .silent
      ).incarnation
    } catch {
      oracle.find("node \(member.id) failed to open: \(error)")
    }
  }

  /// Recovers a stopped node from its disk and checks that its durable state survived.
  func start(_ member: SimulatedMember) {
    guard !member.isUp, member.absence != .down, !cutsOpening(of: member) else { return }
    do {
      let opened = try NodeOpener.open(
        member.id, member.disk, group: group, options: plan.options(of: member.id),
        seed: random.next(), reporter: .silent)
      if member.incarnation != opened.incarnation { member.heardTerm = 0 }
      member.incarnation = opened.incarnation
      member.machine = SimulatedMachine()
      if opened.snapshotIndex > 0, let snapshot = opened.snapshot {
        member.machine = try SimulatedMachine(snapshot.state)
        oracle.restored(member.machine, by: member.id)
      }
      let hasCorruptSnapshot = !opened.damagedSnapshots.isEmpty
      if hasCorruptSnapshot { report.reach(.olderSnapshot) }
      let node = opened.start(
        applied: member.machine.applied, seed: random.next(), at: member.local(time))
      member.begin(node)
      if member.node.mark != nil { report.reach(.marked) }
      if let reason = member.status.halt { return refuse("halted at startup: \(reason)", member) }
      if let loss = member.lastDurable.stateLoss(in: member.durable) {
        oracle.find("node \(member.id): \(loss)")
      }
      if let loss = member.lastDurable.loss(in: member.durable) { forgot(member, loss) }
      report.starts += 1
      if hasCorruptSnapshot || member.node.mark != nil { noticeRot(of: member) }
      // Peers report the highest term they have seen from this node, so it can detect a lost vote.
      later(member, .wasHeard(member.heardTerm), after: 1_000_000)
      trace(member, "start")
      settle(member)
    } catch {
      guard Self.isDamage(error) else {
        return oracle.find("node \(member.id) failed to open: \(error)")
      }
      refuse("\(error)", member)
    }
  }

  /// Simulates another process that fills the disk and frees the space within 2 seconds.
  func fillDisk(of member: SimulatedMember, _ bits: UInt64) {
    member.disk.capacity = member.disk.usedBytes + Int(bits % 30_000)
    queue.add(.freeDisk(member.id, member.life), at: time + bits >> 20 % 2_000_000_000)
  }

  private func freeDisk(of member: SimulatedMember) {
    report.count(.fullDisk, member.disk.refusals)
    if member.disk.refusals > 0, !member.isHalted { report.reach(.spaceReturned) }
    member.disk.capacity = nil
  }

  func start(_ member: SimulatedMember, after delay: UInt64) {
    queue.add(.start(member.id, member.life), at: time + delay)
  }

  // MARK: Time

  /// Processes the next scheduled event.
  func advance() {
    guard let (dueTime, scheduled) = queue.removeFirst() else { return }
    time = max(time, dueTime)
    switch scheduled {
    case .deliver(let packet, let incarnation): deliver(packet, from: incarnation)
    case .start(let id, let boot): if member(id).life == boot { start(member(id)) }
    case .freeDisk(let id, let boot): if let member = alive(id, boot) { freeDisk(of: member) }
    case .exit(let id, let boot): if let member = alive(id, boot) { exited(member) }
    case .replace(let id, let boot): if let member = alive(id, boot) { replace(member) }
    case .wake(let id, let generation):
      let member = member(id)
      guard member.isUp, member.wakeNumber == generation, !postpone(scheduled, for: member) else {
        return
      }
      member.wakeAt = nil
      if member.isWakeMoved { report.count(.clockRate) }
      step(member, .deadline)
    case .stepDisk(let id, let boot, let lane):
      if let member = alive(id, boot), !postpone(scheduled, for: member) { stepDisk(member, lane) }
    case .apply(let id, let boot):
      if let member = alive(id, boot), !postpone(scheduled, for: member) { apply(member) }
    case .tell(let id, let boot, let event):
      if let member = alive(id, boot), !postpone(scheduled, for: member) { step(member, event) }
    case .captured(let id, let boot, let index, let state):
      guard let member = alive(id, boot), !postpone(scheduled, for: member) else { return }
      member.captured = state
      step(member, .captured(index))
      member.captured = nil
    }
  }

  /// Moves the clock forward to `time` without processing events.
  func pass(to time: UInt64) { self.time = max(self.time, time) }

  private func alive(_ id: NodeID, _ boot: Int) -> SimulatedMember? {
    let member = member(id)
    return member.isUp && member.life == boot ? member : nil
  }

  /// If the member is paused, reschedules the event for the end of the pause and returns `true`.
  func postpone(_ scheduled: ScheduledEvent, for member: SimulatedMember) -> Bool {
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
    member.node.step(event, at: member.local(time), into: &effects)
    if isRead, !member.node.isAlone,
      effects.contains(where: { if case .readReady = $0 { true } else { false } })
    {
      report.reach(.readUnderLease)
    }
    trace(member, name, received: received, effects)
    settle(member)
  }

  /// Checks invariants, executes the step's effects and rearms the node's timer.
  private func settle(_ member: SimulatedMember) {
    member.look()
    // Executing an effect never steps the node. Even an immediate result is scheduled as an event.
    var stepEffects: [NodeEffect] = []
    swap(&stepEffects, &effects)
    oracle.look(at: member, in: self)
    lookForMarks(member)
    if steps % 500 == 0 { pollStorage(of: member) }
    for effect in stepEffects { execute(effect, of: member) }
    // A storage warning only repeats the result of a disk job, so the trace hash leaves it out.
    mix(member, stepEffects.count { if case .report(.storageWarning) = $0 { false } else { true } })
    stepEffects.removeAll(keepingCapacity: true)
    swap(&stepEffects, &effects)
    scheduleWake(member)
  }

  private func scheduleWake(_ member: SimulatedMember) {
    guard let deadline = member.glance.deadline else { return }
    let dueTime = max(time + 1, member.world(deadline))
    guard dueTime != member.wakeAt else { return }
    member.isWakeMoved = member.isMoved(deadline, from: time)
    member.wakeAt = dueTime
    member.wakeNumber += 1
    queue.add(.wake(member.id, member.wakeNumber), at: dueTime)
  }

  private func mix(_ member: SimulatedMember, _ effectCount: Int) {
    let observation = member.glance
    for value in [
      time, member.id, observation.term, observation.commit, observation.last.index, observation.last.term,
      UInt64(effectCount),
    ] {
      var mixed = SplitMix64(seed: traceHash ^ value)
      traceHash = mixed.next()
    }
  }

  func later(_ member: SimulatedMember, _ event: NodeEvent, after delay: UInt64) {
    queue.add(.tell(member.id, member.life, event), at: time + delay)
  }

  private func execute(_ effect: NodeEffect, of member: SimulatedMember) {
    switch effect {
    case .send(let packet):
      if case .vote(let request) = packet.envelope.message, request.isTransfer {
        successor = (member.id, packet.envelope.term)
      }
      if case .lookUpReply = packet.envelope.message, !packet.batches.isEmpty {
        report.reach(.lookedUp)
      }
      if case .appendReply(let reply) = packet.envelope.message, case .lacks = reply.result {
        report.reach(.snapshotForLost)
      }
      oracle.look(leaving: packet.envelope, of: member)
      send(packet)
    case .sendChunk(let envelope, let file): sendChunk(envelope, file, member)
    case .execute(let lane, let job):
      member.beginJob(lane, job)
      schedule(lane, of: member)
    case .fetch(let fetch, let source, let bytesMax):
      let result: Result<[StoredBatch], LogError>
      do throws(LogError) {
        result = .success(try source.read(bytesMax: bytesMax, in: member.disk))
      } catch {
        result = .failure(error)
        member.hasReadRot = member.hasReadRot || member.hasBadSector
      }
      if !source.isInMemory { report.reach(.readForFollower) }
      later(member, .fetched(fetch, result), after: 20_000 + random.next() % 2_000_000)
    case .examine(let uid, let scrub):
      let result = Result { () throws(LogError) in try scrub.run(in: member.disk) }
      later(member, .examined(uid, result), after: 100_000 + random.next() % 5_000_000)
    case .inspect(let segment):
      let result = Result { () throws(LogError) in try segment.run(in: member.disk) }
      if case .success(.some) = result { report.reach(.segmentReceived) }
      later(
        member, .inspected(segment.info.uid, result), after: 100_000 + random.next() % 5_000_000)
    case .report(.damaged):
      report.reach(.damageFound)
      member.hasReadRot = member.hasReadRot || member.hasBadSector
      noticeRot(of: member)
    case .report(.healed): report.reach(.healed)
    case .resolve(let id, let outcome): resolve(id, outcome, member)
    case .readReady(let id, let index):
      member.openRequests.remove(id.rawValue)
      member.hasRead = true
      report.reach(member.node.roleKind == .leader ? .readOnLeader : .readOnFollower)
      oracle.isReady(.init(node: member.id, life: member.life, read: id), at: index)
    case .readFailed(let id, _):
      member.openRequests.remove(id.rawValue)
      oracle.failed(.init(node: member.id, life: member.life, read: id))
    case .apply(let index):
      member.applyTarget = max(member.applyTarget, index)
      beginApplying(member)
    case .capture: takeSnapshot(of: member, padding: Int(random.next() % 3000))
    case .save(let header):
      member.save(header)
      schedule(.capture, of: member)
    case .verify(let file, let info):
      let isValid = SnapshotFile.holds(info, file, group: group, in: member.disk)
      later(member, .verified(info.uid, isSound: isValid), after: 50_000)
    case .restore(let name, let uid): restore(name, uid, member)
    case .role(let role, let term, _): play(role, term, member)
    case .report(.stranger): report.reach(.stranger)
    case .misbehaved(let peer, let reason):
      oracle.find("node \(member.id) reported a protocol violation by node \(peer): \(reason)")
    case .halt(let reason): halted(reason, member)
    case .report(.fullDisk): report.reach(.fullDisk)
    case .report(.snapshotFailed), .report(.resigned), .report(.storageWarning): break
    case .closed: queue.add(.exit(member.id, member.life), at: time + 1000)
    }
  }

  private func play(_ role: RoleKind, _ term: Term, _ member: SimulatedMember) {
    switch role {
    case .leader:
      report.elections += 1
      if isElectionForced {
        report.count(.forcedElection)
      }
      if let successor, successor == (member.id, term) { report.reach(.transferred) }
      if plan.silencesLeaders, isHostile {
        network.heal()
        network.silence(member.id, after: Int(random.next() % UInt64(6 * plan.nodes)))
      }
      successor = nil
      elected = (member, member.life)
      oracle.began(term, leader: member.id, member.node.logTerms)
    case .halted: member.isHalted = true
    default: break
    }
  }

  /// Records a violation unless a shutdown, an injected I/O error or unrepairable corruption
  /// explains the halt.
  private func halted(_ reason: HaltReason, _ member: SimulatedMember) {
    if case .closed = reason, member.isClosing { return }
    guard reason.isOfDisk else { return oracle.find("node \(member.id) halted: \(reason)") }
    if member.hasReadRot, member.disk.failures == 0 {
      if let other = whoHasAll(of: member) {
        oracle.find("node \(member.id) halted instead of repairing from node \(other): \(reason)")
      }
      noticeRot(of: member)
      queue.add(.replace(member.id, member.life), at: time + 1000)
      return
    }
    guard member.disk.failures > 0 else {
      return oracle.find("node \(member.id) halted without an injected disk fault: \(reason)")
    }
    let disk = member.disk
    if disk.failedSyncs > 0 {
      report.count(.failedSync)
    } else if disk.failures > disk.failedReads + disk.refusals {
      report.count(.failedWrite)
    }
  }

  // MARK: Disk

  private func schedule(_ lane: NodeLane, of member: SimulatedMember) {
    var delay: UInt64
    switch member.lanes.next(lane) {
    case .sync?, .syncDirectory?: delay = 100_000 + random.next() % 1_500_000
    default: delay = 5000 + random.next() % 30_000
    }
    if member.slowUntil > time {
      delay *= 100
      report.count(.slowDisk)
    }
    queue.add(.stepDisk(member.id, member.life, lane), at: time + delay)
  }

  private func stepDisk(_ member: SimulatedMember, _ lane: NodeLane) {
    if let (job, failure) = member.stepDisk(lane) {
      step(member, lane == .capture ? member.saved(failure?.error) : .finished(job, failure))
    } else if member.lanes.isBusy(lane) {
      schedule(lane, of: member)
    }
  }

  // MARK: State machine

  private func beginApplying(_ member: SimulatedMember) {
    guard !member.isApplying, member.applyTarget > member.machine.applied else { return }
    member.isApplying = true
    queue.add(.apply(member.id, member.life), at: time + 10_000 + random.next() % 1_000_000)
  }

  private func apply(_ member: SimulatedMember) {
    member.isApplying = false
    let first = member.machine.applied + 1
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
      member.hasReadRot = member.hasReadRot || member.hasBadSector
      step(member, .unreadable(first, isVital: true))
      // Nothing was applied. Retry once the node has had time to repair the entries.
      member.isApplying = true
      return queue.add(.apply(member.id, member.life), at: time + 1_000_000_000)
    }
    do {
      try apply(batches, to: member)
    } catch {
      return step(member, .stateMachineFailed("cannot decode entry \(first): \(error)"))
    }
    step(member, .applied(member.machine.applied))
    beginApplying(member)
  }

  private func apply(_ batches: [StoredBatch], to member: SimulatedMember) throws {
    for stored in batches {
      let indices = stored.indices
      for entry in try stored.batch.entries(in: indices)
      where entry.index == member.machine.applied + 1 && entry.index <= member.applyTarget {
        member.machine.apply(entry)
        oracle.applied(entry, member.machine, by: member.id)
        if plan.snapshotEvery > 0, entry.index % plan.snapshotEvery == 0 {
          takeSnapshot(of: member, padding: Int(random.next() % 3000))
        }
      }
    }
  }

  private func restore(_ name: SnapshotName, _ uid: UID, _ member: SimulatedMember) {
    do {
      let file = try SnapshotFile(name.description, group: group, in: member.disk)
      guard name.index > member.machine.applied else {
        return later(member, .restored(uid), after: 100_000)
      }
      member.machine = try SimulatedMachine(file.state)
      member.applyTarget = max(member.applyTarget, member.machine.applied)
      oracle.restored(member.machine, by: member.id)
      oracle.forgetConfiguration(of: member.id)
      report.reach(.snapshotInstalled)
      later(member, .restored(uid), after: 100_000)
    } catch {
      step(member, .stateMachineFailed("cannot restore snapshot \(name): \(error)"))
    }
  }

  private func sendChunk(_ envelope: Envelope, _ name: String, _ member: SimulatedMember) {
    guard case .chunk(let chunk) = envelope.message else { return }
    oracle.look(leaving: envelope, of: member)
    let (uid, end) = (chunk.shipment.uid, chunk.offset + chunk.bytes)
    if let sent = member.sentFiles[envelope.to], sent.uid == uid, chunk.offset > 0,
      chunk.offset < sent.end, end < chunk.shipment.bytes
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
    if case .snapshot = chunk.shipment { report.reach(.snapshotGone) }
    later(member, .fileGone(chunk.shipment.uid), after: 1000)
  }
}

extension HaltReason {
  /// Whether an I/O error or corrupt data caused the halt. The simulated state machine has no other
  /// reason to fail.
  fileprivate var isOfDisk: Bool {
    switch self {
    case .damaged, .storage, .stateMachine: true
    default: false
    }
  }
}
