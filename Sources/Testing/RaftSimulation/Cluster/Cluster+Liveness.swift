// Peace: with faults at an end among as many as are needed, the group has to serve again.
//
// What must always hold: where it cannot, because a quorum needs a member that has lost its disk, that is
// counted and is no finding.

import LogFormat
import LogStorage
import Raft
import RaftNode
import SimulatedIO

extension Cluster {
  /// With faults at an end for as many as are needed, a leader is found, commits, and they have it all.
  func converge() {
    isHostile = false
    network.heal()
    for member in members {
      member.pausedUntil = 0
      member.slowUntil = 0
      // A node that is about to hear that its disk failed halts in peace, and rightly: it starts anew.
      let isToHalt = member.disk.failures > 0 || (member.isHalted && !member.isClosing)
      healDisk(of: member)
      if isToHalt { kill(member) }
      if !member.isUp { start(member, after: 1000) }
    }
    if plan.leavesMinorityAway {
      advance(to: time + 1_000_000, stepsMax: .max)
      sendMinorityAway()
    }
    for round in 0..<60 {
      advance(to: time + 2_000_000_000, stepsMax: .max)
      guard oracle.finding == nil else { return }
      troubleRestless()
      guard let leader else { continue }
      // Nobody ends an explicit joint configuration by itself.
      if leader.node.status.configuration.configuration.joint == .explicit {
        change(.leaveJoint, by: leader)
      }
      propose(to: leader, count: 1 + round % ProposalTag.countMax, bytes: 50 + round)
      for member in members where member.isUp && member.absence == nil {
        member.hasRead = false
        read(from: member)
      }
      let wanted = leader.node.lastPosition.index
      advance(to: time + 1_000_000_000, stepsMax: .max)
      guard oracle.finding == nil else { return }
      if isOfOneMind(leader, through: wanted) { return }
    }
    if needsWhoMayHaveForgotten {
      report.undecidable += 1
      return
    }
    oracle.find("three minutes after all was healed, the group does not serve: \(summary)")
  }

  /// As many as can be done without never come back, or speak for ever and hear nobody, or have no peace. Where
  /// nodes differ on who the members are nobody can say who that is.
  private func sendMinorityAway() {
    guard oracle.finding == nil, let latest, latest.configuration.joint == nil else { return }
    let configuration = latest.configuration
    let present = configuration.members.map(\.id).filter { id in
      configuration.members.contains {
        $0.id == id && $0.incarnation == member(id).incarnation && member(id).isUp
          && !member(id).hasLossRecord
      }
    }
    guard present.allSatisfy({ member($0).node.configurationIndex == latest.index }) else {
      return
    }
    var left = present
    for id in present where configuration.isVoter(id) {
      let fewer = left.filter { $0 != id }
      guard configuration.quorum.result({ fewer.contains($0) ? true : nil }) == .won else {
        continue
      }
      left = fewer
      leave(member(id))
    }
  }

  private func leave(_ member: SimulatedMember) {
    // Without check-quorum a leader that hears nobody leads for ever (dissertation 6.2).
    let ways: UInt64 = plan.options(of: member.id).raft.checkQuorum ? 3 : 1
    switch random.next() % ways {
    case 0:
      member.absence = .down
      kill(member)
      report.reach(.minorityAway)
    case 1:
      member.absence = .deaf
      for other in members where other.id != member.id { network.cut(other.id, member.id) }
      report.reach(.minorityDeaf)
    default:
      member.absence = .restless
      report.reach(.minorityRestless)
    }
  }

  /// What happened to nodes in this history goes on happening to those for whom there is no peace.
  private func troubleRestless() {
    let kinds = zip(ClusterAction.Kind.allCases, plan.weights).filter { $0.isOfOneNode && $1 > 0 }
    for member in members where member.absence == .restless {
      for other in members where other.id != member.id && other.absence != .deaf {
        network.join(member.id, other.id)
      }
      guard !kinds.isEmpty else { continue }
      let number = random.next()
      trouble(member, kinds[Int(number >> 56) % kinds.count].0, number)
    }
    restartHalted()
  }

  /// Every member has read and applied what the leader has, who is one of them, no change is half done, and
  /// every request has its answer.
  private func isOfOneMind(_ leader: SimulatedMember, through index: LogIndex) -> Bool {
    guard leader.isUp else { return false }
    let status = leader.node.status
    let configuration = status.configuration.configuration
    guard configuration.isVoter(leader.id), configuration.joint == nil, status.commit >= index,
      leader.machine.applied >= index
    else { return false }
    let present = members.filter { member in
      member.absence == nil
        && configuration.members.contains {
          $0.id == member.id && $0.incarnation == member.incarnation
        }
    }
    return present.allSatisfy {
      $0.isUp && $0.hasRead && $0.machine.applied == leader.machine.applied
        && $0.machine.chain == leader.machine.chain
        && (plan.leavesMinorityAway || $0.node.mark == nil)
    } && members.allSatisfy { $0.openRequests.isEmpty || $0.absence == .restless }
  }

  /// True if somebody could be elected only with the votes of those who may have forgotten something, or have lost their
  /// disk.
  private var needsWhoMayHaveForgotten: Bool {
    !isAnybodyElectable(byLost: false) && isAnybodyElectable(byLost: true)
  }

  /// True if a voter has a quorum of its own configuration whose logs are no longer than its own (section 5.4.1).
  private func isAnybodyElectable(byLost: Bool) -> Bool {
    let present = members.filter { $0.isUp && $0.absence == nil }
    return present.contains { candidate in
      let status = candidate.status
      let configuration = status.configuration.configuration
      func votes(_ id: NodeID) -> Bool {
        let member = member(id)
        guard present.contains(where: { $0 === member }) else { return false }
        let isItself = configuration.members.contains {
          $0.id == id && $0.incarnation == member.incarnation
        }
        return (byLost || isItself && member.node.mark == nil) && member.status.last <= status.last
      }
      return configuration.isVoter(candidate.id) && votes(candidate.id)
        && configuration.quorum.result { votes($0) ? true : nil } == .won
    }
  }

  private var summary: String {
    members.map { member in
      guard member.isUp else { return "\(member.id): down" }
      let s = member.node.status
      let names = s.configuration.configuration.members.map { other in
        let isThis = other.incarnation == self.member(other.id).incarnation
        return "\(other.id) \(other.suffrage)\(isThis ? "" : " (another)")"
      }
      return
        "\(member.id)\(member.lost == nil ? "" : " (lost its disk)"): \(s.role) term \(s.hardState.term) commit \(s.commit) last \(s.last) durable "
        + "\(s.durable) applied \(s.applied)/\(member.machine.applied) compacted \(s.compacted) open "
        + "\(member.openRequests.count) mark \(s.mark.map { "\($0)" } ?? "none") members \(names) "
        + s.peers.map { "[\($0.id) \($0.state) match \($0.match) next \($0.next)]" }.joined()
    }.joined(separator: "; ")
  }
}
