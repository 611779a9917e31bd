import LogFormat
import LogStorage
import Raft
import RaftNode
import SimulatedIO

// Per-node checks and coverage tracking. These never modify a node. They affect the run only by
// clearing a member's damage, which allows further damage to be injected.
extension Cluster {
  /// Validates the member's loss record and counts the coverage points reached by its last step.
  func checkMember(_ member: SimulatedMember) {
    if let record = member.observation.lossRecord, !member.mayHaveLossRecord {
      oracle.recordViolation(
        "node \(member.id) has an unjustified loss record: \(record)\(member.damageSummary)")
    }
    if member.startupLossRecord != nil, !member.observation.hasDurableLossRecord {
      oracle.recordViolation("node \(member.id) has a loss record in memory but no longer on disk")
    }
    if member.observation.last != member.previousLog.last { detectTruncation(member) }
    member.previousLog.durable = member.observation.durable
    guard member.observation.configurationIndex != member.checkedConfigurationIndex else { return }
    member.checkedConfigurationIndex = member.observation.configurationIndex
    let configuration = member.node.status.configuration.configuration
    if configuration.members.map(\.id).filter(configuration.isVoter) == [member.id] {
      member.wasSoleVoter = true
    }
    recordJointCoverage(configuration, of: member)
    for other in configuration.members {
      switch other.suffrage {
      case .learner: report.reach(.learner)
      case .joining: member.joining.insert(other.id)
      default: if member.joining.remove(other.id) != nil { report.reach(.joined) }
      }
      guard configuration.isVoter(other.id), other.incarnation == self.member(other.id).incarnation
      else { continue }
      if other.id > NodeID(plan.nodes) { report.reach(.standbyJoined) }
      if self.member(other.id).wasWiped { report.reach(.wipedJoined) }
    }
    if member.observation.role == .leader, !configuration.isVoter(member.id) {
      report.reach(.leaderRemoved)
    }
  }

  private func recordJointCoverage(_ configuration: Configuration, of member: SimulatedMember) {
    let term = member.node.engineTerms.term(at: member.checkedConfigurationIndex)
    if configuration.joint != nil {
      report.reach(.jointConfiguration)
      member.jointTerm = term
    } else if let joint = member.jointTerm.take(), let term, term > joint {
      report.reach(.jointLeftInLaterTerm)
    }
  }

  /// Detects whether the last step truncated the log, and whether a majority had stored the first
  /// removed entry (Raft paper, figure 8).
  private func detectTruncation(_ member: SimulatedMember) {
    let (terms, previous) = (member.node.coreTerms, member.previousLog)
    member.previousLog = (member.observation.last, terms, previous.durable)
    guard previous.last.index >= terms.firstIndex,
      terms.term(at: previous.last.index) != previous.last.term
    else { return }
    report.reach(.truncatedSuffix)
    oracle.resetConfigurations(of: member.id)
    var firstRemoved = previous.last
    while let term = previous.terms.term(at: firstRemoved.index - 1),
      firstRemoved.index > terms.firstIndex,
      terms.term(at: firstRemoved.index - 1) != term
    {
      firstRemoved = LogPosition(term: term, index: firstRemoved.index - 1)
    }
    if firstRemoved.index <= previous.durable, isOnMajority(firstRemoved, with: member) {
      report.reach(.figure8)
    }
  }

  /// Returns whether `member`, which has just truncated the entry at `position`, forms a quorum
  /// together with the nodes that still store the entry durably.
  private func isOnMajority(_ position: LogPosition, with member: SimulatedMember) -> Bool {
    member.node.status.configuration.configuration.quorum.voteResult { id in
      let log = self.member(id).durableLog
      let hasEntry =
        position.index <= log.durableIndex && log.terms.term(at: position.index) == position.term
      return hasEntry || id == member.id ? true : nil
    } == .won
  }

  /// Whether a fault explains the latest election: the previous leader crashed, is paused, has a
  /// slow disk or cannot reach a quorum.
  var isElectionForced: Bool {
    guard let (member, boot) = lastElected else { return false }
    guard member.isUp, member.boot == boot else { return true }
    if max(member.pausedUntil, member.slowUntil) > time || network.isSilent(member.id) {
      return true
    }
    return member.node.status.configuration.configuration.quorum.voteResult { id in
      let isReachable =
        self.member(id).isUp && !network.isBlocked(id, member.id)
        && !network.isBlocked(member.id, id)
      return isReachable || id == member.id ? true : nil
    } != .won
  }

  /// Recovers a copy of the node's disk without the unsynced writes, and checks that the copy has
  /// everything that the node reports as durable.
  func checkDurableState(of member: SimulatedMember) {
    clearDamageIfRecovered(member)
    guard !member.isHalted, member.damage?.changes.isEmpty ?? true else { return }
    do {
      let opened = try NodeOpener.open(
        member.id, member.disk.afterPowerLoss(), group: group, options: plan.options(of: member.id),
        seed: UInt64(steps), reporter: .silent)
      let applied = opened.snapshotIndex
      let recovered = SimulatedMember.DurableLog(
        of: opened.start(applied: applied, seed: 1, at: .zero))
      let reported = member.durableLog
      guard let loss = reported.hardStateLoss(in: recovered) ?? reported.entryLoss(in: recovered)
      else { return }
      oracle.recordViolation("node \(member.id) reports unsynced state as durable: \(loss)")
    } catch {
      oracle.recordViolation("node \(member.id) would fail to open after a power loss: \(error)")
    }
  }

  /// Returns whether the error reports corrupt or missing data.
  static func indicatesDataLoss(_ error: any Error) -> Bool {
    let code = (error as? LogError)?.code
    return code == .corrupt || code == .lost
  }
}
