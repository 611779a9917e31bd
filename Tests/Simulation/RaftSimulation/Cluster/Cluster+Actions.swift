import LogFormat
import LogStorage
import Raft
import RaftNode
import SimulatedIO

// Executes `ClusterAction` values. Parameters named `bits` hold random bits from which a method
// derives its choices.
extension Cluster {
  /// Processes all events due by `end`. Stops early on a violation or once `steps` reaches
  /// `stepsMax`.
  func advance(to end: UInt64, stepsMax: Int) {
    while let next = nextTime, next <= end, steps < stepsMax, oracle.violation == nil {
      processNextEvent()
    }
    if steps < stepsMax { advanceClock(to: end) }
  }

  /// Performs an action and returns its target, or `nil` if it affects several nodes.
  @discardableResult
  func perform(_ action: ClusterAction) -> SimulatedMember? {
    let (targetBits, bits) = (action.targetBits, action.parameterBits)
    let randomMember = members[Int(targetBits % UInt64(members.count))]
    let target = chooseTarget(targetBits >> 32, or: randomMember)
    defer { restartHalted() }
    switch action.kind {
    case .propose: propose(to: target, bits)
    case .changeMembers: changeMembers(chooseChange(bits), by: target)
    case .transferLeadership:
      transferLeadership(to: NodeID(1 + bits % UInt64(members.count)), from: target)
    case .read:
      read(from: randomMember)
      return randomMember
    case .snapshot:
      takeSnapshot(of: randomMember, padding: Int(bits % 3000))
      return randomMember
    case .wipe:
      wipeIfSafe(randomMember)
      return randomMember
    case .damage:
      damageDisks(randomMember, bits)
      return nil
    case .scrub:
      step(randomMember, .scrub)
      return randomMember
    case .clockJump:
      injectFault(randomMember, .clockJump, bits)
      return randomMember
    case .isolate:
      let member = targetBits >> 33 & 1 == 0 ? leader ?? randomMember : randomMember
      injectFault(member, .isolate, bits)
      return member
    case .partition, .stallLink, .heal, .blackout:
      performMultiNodeAction(action.kind, randomMember, bits)
      return nil
    case .close: if target.isUp, !target.isHalted { close(target) }
    case .pause, .crash, .powerLoss, .slowDisk, .failWrite, .failSync, .failRead, .shortWrite,
      .fillDisk:
      injectFault(target, action.kind, bits)
    }
    return target
  }

  private func propose(to member: SimulatedMember, _ bits: UInt64) {
    let count = 1 + Int(bits >> 32 & 3 == 0 ? bits >> 40 & 3 : 0)
    // Fence one proposal in 16 to either the current or the previous term.
    let isFenced = bits >> 48 & 15 == 0
    let term = member.observation.term
    var options = ProposalOptions(fence: isFenced ? term - min(term, bits >> 52 & 1) : nil)
    if let retention = plan.retention, (bits >> 16 & 0xFFFF) % retention.trimEvery == 0 {
      options.kind = .control
    }
    // Make one proposal in eight conditional. Either guess can be right or wrong.
    if bits >> 53 & 7 == 0 {
      options.expectedLastIndex =
        bits >> 56 & 1 == 0 ? member.stateMachine.lastDataIndex : member.observation.last.index
    }
    propose(to: member, count: count, bytes: Int(bits % 20 == 0 ? 4000 : 8 + bits % 300), options)
  }

  /// Performs an action that affects several nodes.
  private func performMultiNodeAction(
    _ kind: ClusterAction.Kind, _ member: SimulatedMember, _ bits: UInt64
  ) {
    switch kind {
    case .partition: partition(bits)
    case .stallLink:
      let other = members[Int(bits % UInt64(members.count))]
      network.stall(member.id, other.id, until: time + bits % 500_000_000)
    case .heal: network.heal()
    default: blackout(weakDirectory: bits & 1 == 0, withGarbage: bits & 2 == 0)
    }
  }

  /// Injects a fault for which `ClusterAction.Kind.isSingleNodeFault` is true.
  func injectFault(_ member: SimulatedMember, _ kind: ClusterAction.Kind, _ bits: UInt64) {
    let disk = member.disk
    switch kind {
    case .isolate where bits >> 3 & 1 == 0: isolate(member, direction: bits & 3)
    case .isolate: network.silence(member.id, after: Int(bits >> 4) % 8)
    case .pause: member.pausedUntil = time + bits % 400_000_000
    case .slowDisk: member.slowUntil = time + bits % 600_000_000
    case .clockJump: jumpClock(member, bits)
    case .crash: crash(member) { kill($0) }
    case .powerLoss:
      crash(member) { cutPower($0, weakDirectory: bits & 1 == 0, withGarbage: bits & 6 == 0) }
    case _ where !member.isUp: break
    case .failWrite:
      disk.faults.append(.fail(call: disk.mutationCount + 1 + Int(bits % 20), errno: 5))
    case .failSync: disk.failNextSync()
    case .failRead:
      disk.faults.append(.failRead(call: disk.readCount + 1 + Int(bits % 5), errno: 5))
    case .shortWrite: disk.faults.append(.shortWrite(call: disk.writeCount + 1 + Int(bits % 5)))
    case .fillDisk: fillDisk(of: member, bits)
    default: preconditionFailure("\(kind) is not a single-node fault")
    }
  }

  /// Moves the member's clock by up to 1 second. One jump in four goes backward.
  private func jumpClock(_ member: SimulatedMember, _ bits: UInt64) {
    let distance = bits % 1_000_000_000
    let due = member.timerDeadline
    if bits >> 40 & 3 == 0 {
      if member.jumpClockBack(distance) > 0, due != nil { report.count(.clockJump) }
    } else {
      member.jumpClockForward(distance)
      if let due, due - min(due, time) < distance { report.count(.clockJump) }
    }
  }

  /// Chooses the target of an action.
  ///
  /// Half of the actions go to the current leader. A quarter go to a target that rotates through
  /// the nodes, changing about once per second. Because this target receives several actions in a
  /// short time, it is likely to get requests right after a crash and restart. The remaining
  /// actions go to a possibly stale leader or to `randomMember`.
  private func chooseTarget(_ bits: UInt64, or randomMember: SimulatedMember) -> SimulatedMember {
    switch bits & 7 {
    case 0: return randomMember
    case 2, 3: return members[Int(time >> 30) % members.count]
    case 1:
      let leaders = members.filter { $0.isUp && $0.observation.role == .leader }
      return leaders.isEmpty ? randomMember : leaders[Int(bits >> 3) % leaders.count]
    default: return leader ?? randomMember
    }
  }

  func crash(_ member: SimulatedMember, _ body: (SimulatedMember) -> Void) {
    guard member.isUp else { return }
    body(member)
    start(member, after: restartDelay())
  }

  /// Restarts halted nodes, as a process supervisor would. In the liveness phase, only flaky
  /// members are restarted, because the others must not halt.
  func restartHalted() {
    for member in members
    where member.isUp && member.isHalted && !member.isClosing && faultsEnabled(for: member) {
      kill(member)
      start(member, after: restartDelay())
    }
  }

  /// Splits the network in two, or reduces it to a ring in which each node can send only to the
  /// next.
  private func partition(_ bits: UInt64) {
    for sender in members {
      for receiver in members where sender.id != receiver.id {
        let crossesPartition = bits >> sender.id & 1 != bits >> receiver.id & 1
        let isNextInRing = receiver.id == sender.id % UInt64(members.count) + 1
        if bits >> 40 & 3 == 0 ? !isNextInRing : crossesPartition {
          network.block(sender.id, receiver.id)
        }
      }
    }
  }

  /// Blocks the member's links: inbound if `direction` is 1, outbound if it is 2, and otherwise
  /// both.
  private func isolate(_ member: SimulatedMember, direction: UInt64) {
    for other in members where other.id != member.id {
      if direction != 1 { network.block(member.id, other.id) }
      if direction != 2 { network.block(other.id, member.id) }
    }
  }

  /// Whether a node can lose data without destroying the last copy of a committed entry.
  ///
  /// This requires that no node was wiped in this run or is still recovering from damage.
  /// The latest configuration must have at least three voters and must not be joint. It must also
  /// be committed, because a voter whose addition is uncommitted may not have the entries yet.
  private var canTolerateDataLoss: Bool {
    guard let status = mostUpToDateStatus, status.configuration.index <= status.commit,
      status.configuration.configuration.joint == nil
    else { return false }
    let configuration = status.configuration.configuration
    return configuration.members.count { configuration.isVoter($0.id) } >= 3
      && members.allSatisfy { !$0.wasWiped && $0.damage == nil }
  }

  private func wipeIfSafe(_ member: SimulatedMember) {
    members.forEach(clearDamageIfRecovered)
    guard canTolerateDataLoss else { return }
    wipe(member)
    start(member, after: restartDelay())
  }

  /// The configuration of the running node with the most up-to-date log.
  var latestConfiguration: ConfigurationEntry? { mostUpToDateStatus?.configuration }

  private var mostUpToDateStatus: Status? {
    members.filter(\.isUp).map(\.status).max { $0.last < $1.last }
  }

  private func chooseChange(_ bits: UInt64) -> MembershipChange {
    func memberChange(_ bits: UInt64) -> MemberChange {
      let member = members[Int((bits >> 4) % UInt64(members.count))]
      let configured = Member(id: member.id, incarnation: member.incarnation)
      let replacedID = (bits >> 7) % UInt64(members.count + 1)
      var joining = configured
      if replacedID > 0, replacedID != member.id { joining.replaced = replacedID }
      return switch bits % 5 {
      case 0: .remove(member.id)
      case 1: .learner(configured)
      case 2: .joining(joining)
      default: .voter(configured)
      }
    }
    return switch bits >> 24 & 7 {
    case 0: .leaveJoint
    case 1: .joint([memberChange(bits), memberChange(bits >> 8)], .explicit)
    case 2, 3: .change([memberChange(bits), memberChange(bits >> 8)])
    default: .change([memberChange(bits)])
    }
  }
}
