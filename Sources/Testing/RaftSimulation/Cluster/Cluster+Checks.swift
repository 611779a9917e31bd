// Checks: what a node is asked after a step, beside the oracle's questions, and the rare things that a step
// may have brought about.
//
// What must always hold: nothing that happens to a node depends on whether it was looked at, but for which
// disks may still be lost.

import LogFormat
import LogStorage
import Raft
import RaftNode

extension Cluster {
  /// Rare things that a step may have brought about.
  func lookForMarks(_ member: SimulatedMember) {
    if member.hasLossRecord {
      if member.glance.mark == nil, !member.glance.isMarkedOnDisk, !member.hasBadSector {
        member.hasLossRecord = false
        member.hasRotted = false
        if member.lost != nil { report.reach(.markLifted) }
      }
    } else if let mark = member.glance.mark {
      oracle.find("node \(member.id) is marked (\(mark)), and nothing that it had went bad")
    }
    if member.openedMark != nil, !member.glance.isMarkedOnDisk {
      oracle.find("node \(member.id) may have forgotten something, and its disk says so no longer")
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

  /// The first entry that this step has cut off the log, if any: a majority may have had it (figure 8).
  private func lookForCut(_ member: SimulatedMember) {
    let (terms, seen) = (member.node.logTerms, member.seen)
    member.seen = (member.glance.last, terms, seen.durable)
    guard seen.last.index >= terms.firstIndex, terms.term(at: seen.last.index) != seen.last.term
    else { return }
    report.reach(.truncatedSuffix)
    oracle.forgetConfiguration(of: member.id)
    var cut = seen.last
    while let term = seen.terms.term(at: cut.index - 1), cut.index > terms.firstIndex,
      terms.term(at: cut.index - 1) != term
    {
      cut = LogPosition(term: term, index: cut.index - 1)
    }
    if cut.index <= seen.durable, isOnMajority(cut, with: member) { report.reach(.figure8) }
  }

  /// True if an entry was on the disks of a quorum, together with that of `member`, which has just let go of it.
  private func isOnMajority(_ position: LogPosition, with member: SimulatedMember) -> Bool {
    member.node.status.configuration.configuration.quorum.result { id in
      let log = self.member(id).durable
      let hasIt =
        position.index <= log.durable && log.terms.term(at: position.index) == position.term
      return hasIt || id == member.id ? true : nil
    } == .won
  }

  /// True if whoever was elected last could not go on: it is down, stands still, writes slowly, or hears no quorum.
  var isElectionForced: Bool {
    guard let (member, life) = elected else { return false }
    guard member.isUp, member.life == life else { return true }
    if max(member.pausedUntil, member.slowUntil) > time || network.isSilent(member.id) {
      return true
    }
    return member.node.status.configuration.configuration.quorum.result { id in
      let isHeard =
        self.member(id).isUp && !network.isCut(id, member.id) && !network.isCut(member.id, id)
      return isHeard || id == member.id ? true : nil
    } != .won
  }

  /// A member of its group whose log begins no later than that of `member`, and has its last entry (Log Matching).
  func whoHasAll(of member: SimulatedMember) -> NodeID? {
    let last = member.node.lastPosition
    return member.node.status.configuration.configuration.members.first { named in
      let other = self.member(named.id)
      return other.id != member.id && other.isUp && other.incarnation == named.incarnation
        && other.node.firstIndex <= member.node.firstIndex
        && other.node.terms.term(at: last.index) == last.term && last.index > 0
    }?.id
  }

  /// What a node says is durable is there if the power fails now, and nothing arrives that was not synced.
  func pollStorage(of member: SimulatedMember) {
    guard !member.isHalted else { return }
    do {
      let opened = try NodeOpener.open(
        member.id, member.diskAfterPowerCut(), group: group, options: plan.options(of: member.id),
        seed: UInt64(steps), reporter: .silent)
      let applied = opened.snapshotIndex
      let found = SimulatedMember.DurableLog(of: opened.start(applied: applied, seed: 1, at: .zero))
      let said = member.durable
      guard let loss = said.stateLoss(in: found) ?? said.loss(in: found) else { return }
      oracle.find("node \(member.id) says more than its disk holds: \(loss)")
    } catch {
      oracle.find("node \(member.id) would not open after a power cut: \(error)")
    }
  }

  /// True for what a directory is refused for that lacks something.
  static func isDamage(_ error: any Error) -> Bool {
    let code = (error as? LogError)?.code
    return code == .damaged || code == .lost
  }
}
