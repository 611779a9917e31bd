import LogFormat
import LogStorage
import Raft
import RaftNode

// Per-node checks and coverage tracking. These never modify a node. They affect the run only by
// clearing a member's corruption flags, which allows the next data loss to be injected.
extension Cluster {
  /// Validates the member's loss record and counts the coverage points reached by its last step.
  func lookForMarks(_ member: SimulatedMember) {
    if member.hasLossRecord {
      if member.glance.mark == nil, !member.glance.isMarkedOnDisk, !member.hasBadSector {
        member.hasLossRecord = false
        member.hasRotted = false
        if member.lost != nil { report.reach(.markLifted) }
      }
    } else if let record = member.glance.mark {
      oracle.find("node \(member.id) has a loss record without injected corruption: \(record)")
    }
    if member.openedMark != nil, !member.glance.isMarkedOnDisk {
      oracle.find("node \(member.id) has a loss record in memory but no longer on disk")
    }
    if member.glance.last != member.seen.last { lookForCut(member) }
    member.seen.durable = member.glance.durable
    guard member.glance.configurationIndex != member.configurationSeen else { return }
    member.configurationSeen = member.glance.configurationIndex
    let configuration = member.node.status.configuration.configuration
    lookForJoint(configuration, of: member)
    for other in configuration.members {
      switch other.suffrage {
      case .learner: report.reach(.learner)
      case .joining: member.joining.insert(other.id)
      default: if member.joining.remove(other.id) != nil { report.reach(.joined) }
      }
      guard configuration.isVoter(other.id), other.incarnation == self.member(other.id).incarnation
      else { continue }
      if other.id > NodeID(plan.nodes) { report.reach(.spareJoined) }
      if self.member(other.id).wasWiped { report.reach(.wipedJoined) }
    }
    if member.glance.role == .leader, !configuration.isVoter(member.id) {
      report.reach(.leaderRemoved)
    }
  }

  private func lookForJoint(_ configuration: Configuration, of member: SimulatedMember) {
    let term = member.node.terms.term(at: member.configurationSeen)
    if configuration.joint != nil {
      report.reach(.jointConfiguration)
      member.jointTerm = term
    } else if let joint = member.jointTerm.take(), let term, term > joint {
      report.reach(.jointOutlived)
    }
  }

  /// Detects whether the last step truncated the log, and whether a majority had stored the first
  /// removed entry (Raft paper, figure 8).
  private func lookForCut(_ member: SimulatedMember) {
    let (terms, previous) = (member.node.logTerms, member.seen)
    member.seen = (member.glance.last, terms, previous.durable)
    guard previous.last.index >= terms.firstIndex, terms.term(at: previous.last.index) != previous.last.term
    else { return }
    report.reach(.truncatedSuffix)
    oracle.forgetConfiguration(of: member.id)
    var firstRemoved = previous.last
    while let term = previous.terms.term(at: firstRemoved.index - 1), firstRemoved.index > terms.firstIndex,
      terms.term(at: firstRemoved.index - 1) != term
    {
      firstRemoved = LogPosition(term: term, index: firstRemoved.index - 1)
    }
    if firstRemoved.index <= previous.durable, isOnMajority(firstRemoved, with: member) { report.reach(.figure8) }
  }

  /// Returns whether an entry was durable on a quorum before `member` truncated it.
  private func isOnMajority(_ position: LogPosition, with member: SimulatedMember) -> Bool {
    member.node.status.configuration.configuration.quorum.result { id in
      let log = self.member(id).durable
      let hasEntry =
        position.index <= log.durable && log.terms.term(at: position.index) == position.term
      return hasEntry || id == member.id ? true : nil
    } == .won
  }

  /// Whether a fault explains the latest election: the previous leader crashed, is paused, has a
  /// slow disk or cannot reach a quorum.
  var isElectionForced: Bool {
    guard let (member, boot) = elected else { return false }
    guard member.isUp, member.life == boot else { return true }
    if max(member.pausedUntil, member.slowUntil) > time || network.isSilent(member.id) {
      return true
    }
    return member.node.status.configuration.configuration.quorum.result { id in
      let isReachable =
        self.member(id).isUp && !network.isCut(id, member.id) && !network.isCut(member.id, id)
      return isReachable || id == member.id ? true : nil
    } != .won
  }

  /// Returns a running peer that has every entry in the log of `member`, if there is one.
  ///
  /// By the Log Matching property, it is enough that the peer's log starts no later and contains
  /// the member's last entry.
  func whoHasAll(of member: SimulatedMember) -> NodeID? {
    let last = member.node.lastPosition
    return member.node.status.configuration.configuration.members.first { configured in
      let other = self.member(configured.id)
      return other.id != member.id && other.isUp && other.incarnation == configured.incarnation
        && other.node.firstIndex <= member.node.firstIndex
        && other.node.terms.term(at: last.index) == last.term && last.index > 0
    }?.id
  }

  /// Checks that everything the node reports as durable would survive a power loss, by recovering a
  /// copy of its disk without the unsynced writes.
  func pollStorage(of member: SimulatedMember) {
    guard !member.isHalted else { return }
    do {
      let opened = try NodeOpener.open(
        member.id, member.diskAfterPowerCut(), group: group, options: plan.options(of: member.id),
        seed: UInt64(steps), reporter: .silent)
      let applied = opened.snapshotIndex
      let recovered = SimulatedMember.DurableLog(of: opened.start(applied: applied, seed: 1, at: .zero))
      let reported = member.durable
      guard let loss = reported.stateLoss(in: recovered) ?? reported.loss(in: recovered) else { return }
      oracle.find("node \(member.id) reports unsynced state as durable: \(loss)")
    } catch {
      oracle.find("node \(member.id) would fail to open after a power loss: \(error)")
    }
  }

  /// Returns whether the error reports corrupt or missing data.
  static func isDamage(_ error: any Error) -> Bool {
    let code = (error as? LogError)?.code
    return code == .damaged || code == .lost
  }
}
