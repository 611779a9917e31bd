import LogFormat
import LogStorage
import Raft
import RaftNode
import SimulatedIO

// The liveness phase, which ends each run.
extension Cluster {
  /// Removes the faults from at least a quorum and checks that the cluster becomes available.
  ///
  /// Within three simulated minutes, the cluster must elect a leader, commit a proposal and apply
  /// it on every healthy member. If data loss prevents an election, the run is counted in the
  /// report but does not fail.
  func converge() {
    isHostile = false
    network.heal()
    for member in members {
      member.pausedUntil = 0
      member.slowUntil = 0
      // A node will halt on an I/O error that was already injected, so restart it now.
      let needsRestart = member.disk.failures > 0 || (member.isHalted && !member.isClosing)
      healDisk(of: member)
      if needsRestart { kill(member) }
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
      // An explicit joint configuration ends only on request.
      if leader.node.status.configuration.configuration.joint == .explicit {
        change(.leaveJoint, by: leader)
      }
      propose(to: leader, count: 1 + round % ProposalTag.countMax, bytes: 50 + round)
      for member in members where member.isUp && member.absence == nil {
        member.hasRead = false
        read(from: member)
      }
      let targetIndex = leader.node.lastPosition.index
      advance(to: time + 1_000_000_000, stepsMax: .max)
      guard oracle.finding == nil else { return }
      if isOfOneMind(leader, through: targetIndex) { return }
    }
    if needsWhoMayHaveForgotten {
      report.undecidable += 1
      return
    }
    oracle.find("cluster did not converge within the 3-minute liveness phase: \(summary)")
  }

  /// Gives permanent faults to as many voters as possible while keeping a healthy quorum.
  ///
  /// Does nothing during joint consensus or if nodes disagree on the configuration, because the
  /// quorum could still change.
  private func sendMinorityAway() {
    guard oracle.finding == nil, let latest, latest.configuration.joint == nil else { return }
    let configuration = latest.configuration
    let healthy = configuration.members.map(\.id).filter { id in
      configuration.members.contains {
        $0.id == id && $0.incarnation == member(id).incarnation && member(id).isUp
          && !member(id).hasLossRecord
      }
    }
    guard healthy.allSatisfy({ member($0).node.configurationIndex == latest.index }) else {
      return
    }
    var remaining = healthy
    for id in healthy where configuration.isVoter(id) {
      let others = remaining.filter { $0 != id }
      guard configuration.quorum.result({ others.contains($0) ? true : nil }) == .won else {
        continue
      }
      remaining = others
      leave(member(id))
    }
  }

  private func leave(_ member: SimulatedMember) {
    // Without check-quorum, a leader that receives nothing never steps down (Raft dissertation
    // 6.2). The only tolerable fault is then a stopped node.
    let choiceCount: UInt64 = plan.options(of: member.id).raft.checkQuorum ? 3 : 1
    switch random.next() % choiceCount {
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

  /// Reconnects each flaky member, then injects one of the single-node faults that the plan
  /// enables.
  private func troubleRestless() {
    let kinds = zip(ClusterAction.Kind.allCases, plan.weights).filter { $0.isOfOneNode && $1 > 0 }
    for member in members where member.absence == .restless {
      for other in members where other.id != member.id && other.absence != .deaf {
        network.join(member.id, other.id)
      }
      guard !kinds.isEmpty else { continue }
      let bits = random.next()
      trouble(member, kinds[Int(bits >> 56) % kinds.count].0, bits)
    }
    restartHalted()
  }

  /// Returns whether every healthy member has served a read and reached the leader's state.
  ///
  /// The leader must be a voter in a non-joint configuration and must have applied `index`. Only
  /// flaky members may still have pending requests.
  private func isOfOneMind(_ leader: SimulatedMember, through index: LogIndex) -> Bool {
    guard leader.isUp else { return false }
    let status = leader.node.status
    let configuration = status.configuration.configuration
    guard configuration.isVoter(leader.id), configuration.joint == nil, status.commit >= index,
      leader.machine.applied >= index
    else { return false }
    let healthy = members.filter { member in
      member.absence == nil
        && configuration.members.contains {
          $0.id == member.id && $0.incarnation == member.incarnation
        }
    }
    return healthy.allSatisfy {
      $0.isUp && $0.hasRead && $0.machine.applied == leader.machine.applied
        && $0.machine.chain == leader.machine.chain
        && (plan.leavesMinorityAway || $0.node.mark == nil)
    } && members.allSatisfy { $0.openRequests.isEmpty || $0.absence == .restless }
  }

  /// Whether winning an election would require a vote from a node that was wiped or has a loss
  /// record.
  private var needsWhoMayHaveForgotten: Bool {
    !isAnybodyElectable(byLost: false) && isAnybodyElectable(byLost: true)
  }

  /// Returns whether some voter's log is at least as up to date as the logs of a quorum in that
  /// voter's configuration (Raft paper, section 5.4.1).
  private func isAnybodyElectable(byLost: Bool) -> Bool {
    let healthy = members.filter { $0.isUp && $0.absence == nil }
    return healthy.contains { candidate in
      let status = candidate.status
      let configuration = status.configuration.configuration
      func wouldVote(_ id: NodeID) -> Bool {
        let member = member(id)
        guard healthy.contains(where: { $0 === member }) else { return false }
        let incarnationMatches = configuration.members.contains {
          $0.id == id && $0.incarnation == member.incarnation
        }
        return (byLost || incarnationMatches && member.node.mark == nil) && member.status.last <= status.last
      }
      return configuration.isVoter(candidate.id) && wouldVote(candidate.id)
        && configuration.quorum.result { wouldVote($0) ? true : nil } == .won
    }
  }

  private var summary: String {
    members.map { member in
      guard member.isUp else { return "\(member.id): down" }
      let status = member.node.status
      let names = status.configuration.configuration.members.map { other in
        let incarnationMatches = other.incarnation == self.member(other.id).incarnation
        return "\(other.id) \(other.suffrage)\(incarnationMatches ? "" : " (old incarnation)")"
      }
      return
        "\(member.id)\(member.lost == nil ? "" : " (lost data)"): \(status.role) "
        + "term \(status.hardState.term) commit \(status.commit) last \(status.last) "
        + "durable \(status.durable) applied \(status.applied)/\(member.machine.applied) "
        + "compacted \(status.compacted) pending \(member.openRequests.count) "
        + "loss record \(status.mark.map { "\($0)" } ?? "none") members \(names) "
        + status.peers.map { "[\($0.id) \($0.state) match \($0.match) next \($0.next)]" }.joined()
    }.joined(separator: "; ")
  }
}
