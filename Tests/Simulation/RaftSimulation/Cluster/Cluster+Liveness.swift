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
  /// it on every healthy member. A scrub must then leave no corruption, and those members must have
  /// all retained entries. If the injected damage exceeds the recovery guarantees, the run is
  /// counted in the report but does not fail.
  func converge() {
    faultsEnabled = false
    removeFaults()
    if plan.hasFaultyMinority {
      advance(to: time + 1_000_000, stepsMax: .max)
      members.forEach(clearDamageIfRecovered)
      makeMinorityFaulty()
    }
    for round in 0..<60 where !needsOperator {
      advance(to: time + 2_000_000_000, stepsMax: .max)
      guard oracle.violation == nil else { return }
      if round >= 10, isBlockedByDataLoss { break }
      if needsFaultyMember { removeFaults() }
      injectFaultsIntoFlakyMembers()
      repeatHandshakes()
      guard let leader else { continue }
      // An explicit joint configuration ends only on request.
      if leader.node.status.configuration.configuration.joint == .explicit {
        changeMembers(.leaveJoint, by: leader)
      }
      propose(to: leader, count: 1 + round % ProposalTag.countMax, bytes: 50 + round)
      for member in members where member.isUp && member.permanentFault == nil {
        member.hasServedRead = false
        read(from: member)
      }
      let targetIndex = leader.node.lastPosition.index
      advance(to: time + 1_000_000_000, stepsMax: .max)
      guard oracle.violation == nil else { return }
      if hasConverged(leader, through: targetIndex) {
        let configuration = leader.configuration
        checkScrubRepairsDamage(in: configuration)
        checkLostEntriesBlockNoOthers()
        return checkRetainedEntriesAreReadable(in: configuration)
      }
    }
    if isBlockedByDataLoss {
      report.tally(.blockedByDataLoss)
      return checkLostEntriesBlockNoOthers()
    }
    oracle.recordViolation(
      "cluster did not converge within the 3-minute liveness phase: \(summary)")
  }

  private func removeFaults() {
    network.heal()
    for member in members {
      member.permanentFault = nil
      member.pausedUntil = 0
      member.slowUntil = 0
      // Restart a node that has halted. Also restart a node that has hit an injected I/O error,
      // because the node may halt later, when it handles the error.
      let needsRestart = member.disk.failureCount > 0 || (member.isHalted && !member.isClosing)
      clearDiskFaults(of: member)
      if needsRestart { kill(member) }
      if !member.isUp { start(member, after: 1000) }
    }
  }

  /// Models the runtime, in which a node connects to its members and they connect back.
  private func repeatHandshakes() {
    for peer in members where peer.isUp && !peer.isHalted {
      for member in availableMembers(of: peer.configuration)
      where member !== peer && member.isUp && member.node.mayHaveOutdatedConfiguration {
        if network.isBlocked(peer.id, member.id) || network.isBlocked(member.id, peer.id) {
          continue
        }
        scheduleEvent(member, .handshakeCompleted(peer.id), after: 1000)
      }
    }
  }

  /// Whether the faulty members are no longer a minority. A configuration that only a message in
  /// flight held when they were chosen can cause that.
  private var needsFaultyMember: Bool {
    latestConfiguration?.configuration.quorum.voteResult { member($0).permanentFault == nil }
      == .lost
  }

  /// Gives permanent faults to as many voters as possible while keeping a healthy quorum.
  ///
  /// Does nothing during joint consensus or if nodes disagree on the configuration, because the
  /// quorum could still change.
  private func makeMinorityFaulty() {
    guard oracle.violation == nil, let latestConfiguration,
      latestConfiguration.configuration.joint == nil
    else { return }
    let configuration = latestConfiguration.configuration
    let healthy = configuration.members.map(\.id).filter { id in
      configuration.members.contains {
        $0.id == id && $0.incarnation == member(id).incarnation && member(id).isUp
          && member(id).damage == nil
      }
    }
    guard healthy.allSatisfy({ member($0).node.configurationIndex == latestConfiguration.index })
    else {
      return
    }
    var remaining = healthy
    for id in healthy where configuration.isVoter(id) {
      let others = remaining.filter { $0 != id }
      guard configuration.quorum.voteResult({ others.contains($0) ? true : nil }) == .won else {
        continue
      }
      remaining = others
      injectPermanentFault(member(id))
    }
  }

  private func injectPermanentFault(_ member: SimulatedMember) {
    // Without check-quorum, a leader that can send but not receive never steps down (Raft
    // dissertation 6.2), and its heartbeats prevent a new election. If this member has check-quorum
    // disabled, stop it instead of choosing a fault that leaves it running.
    let choiceCount: UInt64 = plan.options(of: member.id).raft.checkQuorum ? 3 : 1
    switch random.next() % choiceCount {
    case 0:
      member.permanentFault = .down
      kill(member)
      report.reach(.minorityDown)
    case 1:
      member.permanentFault = .sendOnly
      for other in members where other.id != member.id { network.block(other.id, member.id) }
      report.reach(.minoritySendOnly)
    default:
      member.permanentFault = .flaky
      report.reach(.minorityFlaky)
    }
  }

  /// Reconnects each flaky member, then injects one of the single-node faults that the plan
  /// enables.
  private func injectFaultsIntoFlakyMembers() {
    let kinds = zip(ClusterAction.Kind.allCases, plan.weights).filter {
      $0.isSingleNodeFault && $1 > 0
    }
    for member in members where member.permanentFault == .flaky {
      for other in members where other.id != member.id && other.permanentFault != .sendOnly {
        network.reconnect(member.id, other.id)
      }
      guard !kinds.isEmpty else { continue }
      let bits = random.next()
      injectFault(member, kinds[Int(bits >> 56) % kinds.count].0, bits)
    }
    restartHalted()
  }

  /// Returns whether every healthy member has served a read and reached the leader's state.
  ///
  /// Convergence also requires that the leader is a voter in a non-joint configuration and has
  /// applied `index`, and that only flaky members have pending requests. Unless the plan has a
  /// faulty minority, the healthy members must also have cleared their loss records.
  private func hasConverged(_ leader: SimulatedMember, through index: LogIndex) -> Bool {
    guard leader.isUp else { return false }
    let status = leader.node.status
    let configuration = status.configuration.configuration
    guard configuration.isVoter(leader.id), configuration.joint == nil, status.commit >= index,
      leader.stateMachine.applied >= index
    else { return false }
    return availableMembers(of: configuration).allSatisfy {
      $0.isUp && $0.hasServedRead && $0.stateMachine.applied == leader.stateMachine.applied
        && $0.stateMachine.chainHash == leader.stateMachine.chainHash && !isBehindSnapshot($0)
        && (plan.hasFaultyMinority || $0.node.lossRecord == nil)
    } && members.allSatisfy { $0.pendingRequests.isEmpty || $0.permanentFault == .flaky }
  }

  /// Whether an entry is irreplaceable, or wiped disks and lost data prevent an election.
  ///
  /// This can rely on the nodes' loss records, because each was checked against the damage.
  private var isBlockedByDataLoss: Bool {
    if needsOperator { return true }
    let current = (leader?.configuration).map(availableMembers) ?? members
    if current.contains(where: hasIrreplaceableEntry) { return true }
    // A node that has lost data may also have lost the configuration that made it a voter.
    let mayHaveLostConfiguration = members.contains {
      $0.damage?.loss == .log || ($0.durableLog.lossRecord != nil && !$0.statesBeforeLoss.isEmpty)
        || ($0.wasWiped && $0.wasSoleVoter)
    }
    return !hasElectableNode(ignoringDataLoss: false)
      && (hasElectableNode(ignoringDataLoss: true) || mayHaveLostConfiguration)
  }

  /// Returns whether some voter could win an election (Raft paper, section 5.4.1). A voter can win
  /// if, in its own configuration, a quorum of nodes have logs that are no more up to date than its
  /// log.
  ///
  /// Nodes that are down or have a permanent fault are excluded. Unless `ignoringDataLoss` is
  /// `true`, three more rules apply. A node that was wiped after it joined the configuration is
  /// excluded. A node with a loss record cannot campaign, and votes only if the candidate's log
  /// reaches the record's upper bound. A node that cannot repair an unknown configuration cannot
  /// campaign.
  private func hasElectableNode(ignoringDataLoss: Bool) -> Bool {
    let healthy = members.filter { $0.isUp && $0.permanentFault == nil }
    return healthy.contains { candidate in
      let status = candidate.status
      // After a repair, the candidate would use the configuration of a peer with the same log.
      let twin = healthy.first { $0.status.last == status.last && !$0.node.hasUnknownConfiguration }
      let configuration =
        (candidate.node.hasUnknownConfiguration ? twin ?? candidate : candidate).configuration
      if !ignoringDataLoss, candidate.node.hasUnknownConfiguration,
        hasIrreplaceableConfiguration(candidate, among: healthy)
      {
        return false
      }
      func wouldVote(_ id: NodeID) -> Bool {
        let member = member(id)
        guard healthy.contains(where: { $0 === member }) else { return false }
        let incarnationMatches = configuration.members.contains {
          $0.id == id && $0.incarnation == member.incarnation
        }
        let mayVote =
          member.node.lossRecord.map { record in
            member !== candidate && record.upperBound.map { $0 <= status.last } == true
          } ?? true
        return (ignoringDataLoss || incarnationMatches && mayVote)
          && member.status.last <= status.last
      }
      // A voter campaigns until its demotion is committed (Raft dissertation 4.2.2).
      let isVoter =
        configuration.isVoter(candidate.id)
        || ignoringDataLoss && oracle.appliedConfiguration.isVoter(candidate.id)
      return isVoter && wouldVote(candidate.id)
        && configuration.quorum.voteResult { wouldVote($0) ? true : nil } == .won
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
        "\(member.id)\(member.damageSummary): \(status.role) "
        + "term \(status.hardState.term) commit \(status.commit) last \(status.last) "
        + "durable \(status.durable) applied \(status.applied)/\(member.stateMachine.applied) "
        + "compacted \(status.compacted) pending \(member.pendingRequests.count) "
        + "loss record \(status.lossRecord.map { "\($0)" } ?? "none") members \(names) "
        + status.peers.map { "[\($0.id) \($0.state) match \($0.match) next \($0.next)]" }.joined()
    }.joined(separator: "; ")
  }
}
