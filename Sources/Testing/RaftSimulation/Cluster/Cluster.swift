// Cluster: a group of real nodes on simulated disks, clocks and links, under the control of a seed.
//
// What must always hold: one thread, no clock but its own, no randomness but the seed's; of two things
// that happen at the same time the one comes first that was said first.

import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO

final class Cluster {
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
  /// False once faults come to an end, but for those whom nobody needs.
  var isHostile = true
  private(set) var steps = 0
  private(set) var traceHash: UInt64 = 0
  private var effects: [NodeEffect] = []
  /// Is told of all that happens to nodes.
  let observer: ClusterObserver?
  /// What was asked, and is not answered yet.
  var requests: [RequestKey: ClusterRequest] = [:]
  /// Whoever was elected last, and in which life.
  var elected: (member: SimulatedMember, life: Int)?
  /// Who campaigns because a leader told it to, and for which term.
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

  /// The node that leads the latest term that anybody leads.
  var leader: SimulatedMember? {
    members.filter { $0.isUp && $0.absence != .deaf && $0.node.roleKind == .leader }
      .max { $0.node.term < $1.node.term }
  }

  // MARK: Beginning

  /// The first `plan.nodes` nodes know each other; spares know nobody.
  private func found() {
    var founders: [Member] = []
    for member in members {
      reopen(member)
      if member.id <= NodeID(plan.nodes) {
        founders.append(Member(id: member.id, incarnation: member.incarnation))
      }
    }
    guard let configuration = try? Configuration(founders) else {
      preconditionFailure("a group that cannot be")
    }
    for member in members.prefix(plan.nodes) {
      do {
        try NodeOpener.found(
          configuration, group: group, uid: UID(using: &random), in: member.disk)
      } catch { preconditionFailure("a group could not be formed: \(error)") }
    }
  }

  /// Opens the directory once, so that it has an incarnation.
  private func reopen(_ member: SimulatedMember) {
    do {
      member.incarnation = try NodeOpener.open(
        member.id, member.disk, group: group, options: plan.options(of: member.id),
        seed: random.next(), reporter: .silent
      ).incarnation
    } catch {
      oracle.find("node \(member.id) does not open: \(error)")
    }
  }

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
      let lacksSnapshot = !opened.damagedSnapshots.isEmpty
      if lacksSnapshot { report.reach(.olderSnapshot) }
      let node = opened.start(
        applied: member.machine.applied, seed: random.next(), at: member.local(time))
      member.begin(node)
      if member.node.mark != nil { report.reach(.marked) }
      if let reason = member.status.halt { return refuse("it halts: \(reason)", member) }
      if let loss = member.lastDurable.stateLoss(in: member.durable) {
        oracle.find("node \(member.id): \(loss)")
      }
      if let loss = member.lastDurable.loss(in: member.durable) { forgot(member, loss) }
      report.starts += 1
      if lacksSnapshot || member.node.mark != nil { noticeRot(of: member) }
      // Its peers tell it how late they have heard it: it has to know that term.
      later(member, .wasHeard(member.heardTerm), after: 1_000_000)
      trace(member, "start")
      settle(member)
    } catch {
      guard Self.isDamage(error) else {
        return oracle.find("node \(member.id) does not open: \(error)")
      }
      refuse("\(error)", member)
    }
  }

  /// Others fill the disk of a node, and clean up later.
  func fillDisk(of member: SimulatedMember, _ number: UInt64) {
    member.disk.capacity = member.disk.usedBytes + Int(number % 30_000)
    queue.add(.freeDisk(member.id, member.life), at: time + number >> 20 % 2_000_000_000)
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

  /// Has the next thing happen.
  func advance() {
    guard let (at, happening) = queue.removeFirst() else { return }
    time = max(time, at)
    switch happening {
    case .deliver(let packet, let incarnation): deliver(packet, from: incarnation)
    case .start(let id, let life): if member(id).life == life { start(member(id)) }
    case .freeDisk(let id, let life): if let member = alive(id, life) { freeDisk(of: member) }
    case .exit(let id, let life): if let member = alive(id, life) { exited(member) }
    case .replace(let id, let life): if let member = alive(id, life) { replace(member) }
    case .wake(let id, let number):
      let member = member(id)
      guard member.isUp, member.wakeNumber == number, !postpone(happening, for: member) else {
        return
      }
      member.wakeAt = nil
      if member.isWakeMoved { report.count(.clockRate) }
      step(member, .deadline)
    case .stepDisk(let id, let life, let lane):
      if let member = alive(id, life), !postpone(happening, for: member) { stepDisk(member, lane) }
    case .apply(let id, let life):
      if let member = alive(id, life), !postpone(happening, for: member) { apply(member) }
    case .tell(let id, let life, let event):
      if let member = alive(id, life), !postpone(happening, for: member) { step(member, event) }
    case .captured(let id, let life, let index, let state):
      guard let member = alive(id, life), !postpone(happening, for: member) else { return }
      member.captured = state
      step(member, .captured(index))
      member.captured = nil
    }
  }

  /// Nothing happens until `time`.
  func pass(to time: UInt64) { self.time = max(self.time, time) }

  private func alive(_ id: NodeID, _ life: Int) -> SimulatedMember? {
    let member = member(id)
    return member.isUp && member.life == life ? member : nil
  }

  /// What happens to a node that is paused happens later.
  func postpone(_ happening: ScheduledEvent, for member: SimulatedMember) -> Bool {
    guard member.pausedUntil > time else { return false }
    report.count(.pause)
    queue.add(happening, at: member.pausedUntil)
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

  private func settle(_ member: SimulatedMember) {
    member.look()
    // Effects first: what they lead to at once is an event of its own, later.
    var done: [NodeEffect] = []
    swap(&done, &effects)
    oracle.look(at: member, in: self)
    lookForMarks(member)
    if steps % 500 == 0 { pollStorage(of: member) }
    for effect in done { execute(effect, of: member) }
    // A storage warning only repeats the result of a disk job, so the trace hash leaves it out.
    mix(member, done.count { if case .report(.storageWarning) = $0 { false } else { true } })
    done.removeAll(keepingCapacity: true)
    swap(&done, &effects)
    scheduleWake(member)
  }

  private func scheduleWake(_ member: SimulatedMember) {
    guard let deadline = member.glance.deadline else { return }
    let at = max(time + 1, member.world(deadline))
    guard at != member.wakeAt else { return }
    member.isWakeMoved = member.isMoved(deadline, from: time)
    member.wakeAt = at
    member.wakeNumber += 1
    queue.add(.wake(member.id, member.wakeNumber), at: at)
  }

  private func mix(_ member: SimulatedMember, _ count: Int) {
    let glance = member.glance
    for number in [
      time, member.id, glance.term, glance.commit, glance.last.index, glance.last.term,
      UInt64(count),
    ] {
      var mixed = SplitMix64(seed: traceHash ^ number)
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
    case .examine(let uid, let examination):
      let result = Result { () throws(LogError) in try examination.run(in: member.disk) }
      later(member, .examined(uid, result), after: 100_000 + random.next() % 5_000_000)
    case .inspect(let arrival):
      let result = Result { () throws(LogError) in try arrival.run(in: member.disk) }
      if case .success(.some) = result { report.reach(.segmentReceived) }
      later(
        member, .inspected(arrival.info.uid, result), after: 100_000 + random.next() % 5_000_000)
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
      let isSound = SnapshotFile.holds(info, file, group: group, in: member.disk)
      later(member, .verified(info.uid, isSound: isSound), after: 50_000)
    case .restore(let name, let uid): restore(name, uid, member)
    case .role(let role, let term, _): play(role, term, member)
    case .report(.stranger): report.reach(.stranger)
    case .misbehaved(let peer, let what):
      oracle.find("node \(member.id) says that node \(peer) misbehaved: \(what)")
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

  private func halted(_ reason: HaltReason, _ member: SimulatedMember) {
    if case .closed = reason, member.isClosing { return }
    guard reason.isOfDisk else { return oracle.find("node \(member.id) halted: \(reason)") }
    if member.hasReadRot, member.disk.failures == 0 {
      if let other = whoHasAll(of: member) {
        oracle.find("node \(member.id) halted, and node \(other) has all that it lacks: \(reason)")
      }
      noticeRot(of: member)
      queue.add(.replace(member.id, member.life), at: time + 1000)
      return
    }
    guard member.disk.failures > 0 else {
      return oracle.find("node \(member.id) halted, and its disk is well: \(reason)")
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
    // Without a source a snapshot is taking their place.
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
      // It has taken nothing, and what is damaged comes back.
      member.isApplying = true
      return queue.add(.apply(member.id, member.life), at: time + 1_000_000_000)
    }
    do {
      try apply(batches, to: member)
    } catch {
      return step(member, .stateMachineFailed("entry \(first) does not decode: \(error)"))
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
      step(member, .stateMachineFailed("\(name) cannot be restored: \(error)"))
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
      // Told below.
    }
    if case .snapshot = chunk.shipment { report.reach(.snapshotGone) }
    later(member, .fileGone(chunk.shipment.uid), after: 1000)
  }
}

extension HaltReason {
  /// True where a call that failed, or what was read, stopped a node. (State machines here fail for nothing
  /// else.)
  fileprivate var isOfDisk: Bool {
    switch self {
    case .damaged, .storage, .stateMachine: true
    default: false
    }
  }
}
