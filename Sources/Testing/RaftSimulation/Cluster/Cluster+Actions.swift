// Actions: what a history does to a group, one thing after the other.
//
// What must always hold: numbers are taken modulo what there is to choose from, so that every action can be
// done at any time; what would leave an entry without a copy is left out.

import LogFormat
import LogStorage
import Raft
import RaftNode
import SimulatedIO

extension Cluster {
  /// Everything happens that is due before `end`.
  func advance(to end: UInt64, stepsMax: Int) {
    while let next = nextTime, next <= end, steps < stepsMax, oracle.finding == nil { advance() }
    if steps < stepsMax { pass(to: end) }
  }

  /// - Returns: the node that it was done to; nil where it concerns several.
  @discardableResult
  func perform(_ action: ClusterAction) -> SimulatedMember? {
    let (a, b) = (action.a, action.b)
    let anybody = members[Int(a % UInt64(members.count))]
    let target = target(a >> 32, or: anybody)
    defer { restartHalted() }
    switch action.kind {
    case .propose: propose(to: target, b)
    case .change: change(change(b), by: target)
    case .transfer: transfer(to: NodeID(1 + b % UInt64(members.count)), from: target)
    case .read:
      read(from: anybody)
      return anybody
    case .snapshot:
      takeSnapshot(of: anybody, padding: Int(b % 3000))
      return anybody
    case .wipe:
      wipeIfPossible(anybody)
      return anybody
    case .rot:
      rotIfPossible(anybody, b)
      return anybody
    case .jump:
      trouble(anybody, .jump, b)
      return anybody
    case .isolate:
      let member = a >> 33 & 1 == 0 ? leader ?? anybody : anybody
      trouble(member, .isolate, b)
      return member
    case .partition, .clog, .heal, .blackout:
      disturb(action.kind, anybody, b)
      return nil
    case .close: if target.isUp, !target.isHalted { close(target) }
    case .pause, .crash, .powerCut, .slowDisk, .failWrite, .failSync, .failRead, .cutWrite,
      .fillDisk:
      trouble(target, action.kind, b)
    }
    return target
  }

  private func propose(to member: SimulatedMember, _ number: UInt64) {
    let count = 1 + Int(number >> 32 & 3 == 0 ? number >> 40 & 3 : 0)
    // Now and then it is wanted in this term alone, or in one that is over.
    let isFenced = number >> 48 & 15 == 0
    let term = member.glance.term
    propose(
      to: member, count: count, bytes: Int(number % 20 == 0 ? 4000 : 8 + number % 300),
      fence: isFenced ? term - min(term, number >> 52 & 1) : nil)
  }

  /// What happens to several nodes at once.
  private func disturb(_ kind: ClusterAction.Kind, _ member: SimulatedMember, _ number: UInt64) {
    switch kind {
    case .partition: partition(number)
    case .clog:
      let other = members[Int(number % UInt64(members.count))]
      network.clog(member.id, other.id, until: time + number % 500_000_000)
    case .heal: network.heal()
    default: blackout(weakDirectory: number & 1 == 0)
    }
  }

  /// A fault of one node (`ClusterAction.Kind.isOfOneNode`).
  func trouble(_ member: SimulatedMember, _ kind: ClusterAction.Kind, _ number: UInt64) {
    let disk = member.disk
    switch kind {
    case .isolate where number >> 3 & 1 == 0: isolate(member, oneWay: number & 3)
    case .isolate: network.silence(member.id, after: Int(number >> 4) % 8)
    case .pause: member.pausedUntil = time + number % 400_000_000
    case .slowDisk: member.slowUntil = time + number % 600_000_000
    case .jump: jump(member, number)
    case .crash: crash(member) { kill($0) }
    case .powerCut:
      crash(member) { cutPower($0, weakDirectory: number & 1 == 0, withGarbage: number & 6 == 0) }
    case _ where !member.isUp: break
    case .failWrite: disk.faults.append(.fail(call: disk.changes + 1 + Int(number % 20), errno: 5))
    case .failSync: disk.failNextSync()
    case .failRead: disk.faults.append(.failRead(call: disk.reads + 1 + Int(number % 5), errno: 5))
    case .cutWrite: disk.faults.append(.shortWrite(call: disk.writes + 1 + Int(number % 5)))
    case .fillDisk: fillDisk(of: member, number)
    default: preconditionFailure("\(kind) is no fault of one node")
    }
  }

  /// Its clock goes forward, or now and then back.
  private func jump(_ member: SimulatedMember, _ number: UInt64) {
    let distance = number % 1_000_000_000
    let due = member.wakeAt
    if number >> 40 & 3 == 0 {
      if member.jumpBack(distance) > 0, due != nil { report.count(.jump) }
    } else {
      member.jump(distance)
      if let due, due - min(due, time) < distance { report.count(.jump) }
    }
  }

  /// Mostly the leader, sometimes one that does not know yet that it was replaced, or anybody; or one that
  /// clients and mishaps stay with for a second, so that it is asked again as soon as it is back.
  private func target(_ number: UInt64, or anybody: SimulatedMember) -> SimulatedMember {
    switch number & 7 {
    case 0: return anybody
    case 2, 3: return members[Int(time >> 30) % members.count]
    case 1:
      let leaders = members.filter { $0.isUp && $0.glance.role == .leader }
      return leaders.isEmpty ? anybody : leaders[Int(number >> 3) % leaders.count]
    default: return leader ?? anybody
    }
  }

  func crash(_ member: SimulatedMember, _ body: (SimulatedMember) -> Void) {
    guard member.isUp else { return }
    body(member)
    start(member, after: restartDelay())
  }

  /// Somebody looks after nodes that have stopped; in peace none has.
  func restartHalted() {
    for member in members
    where member.isUp && member.isHalted && !member.isClosing && isHostile(to: member) {
      kill(member)
      start(member, after: restartDelay())
    }
  }

  /// Two halves, or a ring in which everybody hears the one before alone.
  private func partition(_ number: UInt64) {
    for x in members {
      for y in members where x.id != y.id {
        let isApart = number >> x.id & 1 != number >> y.id & 1
        let isNeighbour = y.id == x.id % UInt64(members.count) + 1
        if number >> 40 & 3 == 0 ? !isNeighbour : isApart { network.cut(x.id, y.id) }
      }
    }
  }

  private func isolate(_ member: SimulatedMember, oneWay: UInt64) {
    for other in members where other.id != member.id {
      if oneWay != 1 { network.cut(member.id, other.id) }
      if oneWay != 2 { network.cut(other.id, member.id) }
    }
  }

  /// One disk is lost in a history, and never so that an entry is left without a copy. Who the members are is
  /// what is committed: a third voter that only a leader's log has does not make up for the loss of one of two.
  private var mayLoseDisk: Bool {
    guard let status = mostComplete, status.configuration.index <= status.commit,
      status.configuration.configuration.joint == nil
    else { return false }
    let configuration = status.configuration.configuration
    return configuration.members.count { configuration.isVoter($0.id) } >= 3
      && members.allSatisfy { $0.lost == nil && !$0.hasLossRecord }
  }

  private func wipeIfPossible(_ member: SimulatedMember) {
    guard mayLoseDisk else { return }
    wipe(member)
    start(member, after: restartDelay())
  }

  /// A sector that was on the disk is not what it was: after a power cut, or while nobody looks.
  private func rotIfPossible(_ member: SimulatedMember, _ number: UInt64) {
    guard mayLoseDisk, member.isUp else { return }
    if number >> 50 & 1 == 0 { cutPower(member, weakDirectory: false, withGarbage: false) }
    if member.rot(number) {
      member.hasLossRecord = true
      member.hasRotted = true
    }
    start(member, after: restartDelay())
  }

  /// The configuration of whoever has most.
  var latest: ConfigurationEntry? { mostComplete?.configuration }

  private var mostComplete: Status? {
    members.filter(\.isUp).map(\.status).max { $0.last < $1.last }
  }

  private func change(_ number: UInt64) -> MembershipChange {
    func one(_ number: UInt64) -> MemberChange {
      let member = members[Int((number >> 4) % UInt64(members.count))]
      let named = Member(id: member.id, incarnation: member.incarnation)
      let other = (number >> 7) % UInt64(members.count + 1)
      var joining = named
      if other > 0, other != member.id { joining.replaced = other }
      return switch number % 5 {
      case 0: .remove(member.id)
      case 1: .learner(named)
      case 2: .joining(joining)
      default: .voter(named)
      }
    }
    return switch number >> 24 & 7 {
    case 0: .leaveJoint
    case 1: .joint([one(number), one(number >> 8)], .explicit)
    case 2, 3: .change([one(number), one(number >> 8)])
    default: .change([one(number)])
    }
  }
}
