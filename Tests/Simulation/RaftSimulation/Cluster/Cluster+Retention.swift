import LogFormat
import LogStorage
import Raft
import RaftNode
import SimulatedIO

// Checks that every replica holds the whole retained range, which extends from the committed start
// index to the end of the log.
extension Cluster {
  /// Checks that the member has deleted no retained entry, and does not lead without them.
  func checkRetention(of member: SimulatedMember) {
    guard plan.retention != nil else { return }
    let first = max(member.node.firstIndex, member.node.coreTerms.firstIndex)
    if first > oracle.startIndex {
      oracle.recordViolation(
        "node \(member.id) deleted the entries before index \(first), "
          + "but the retained range starts at index \(oracle.startIndex)")
    }
    if member.observation.role == .leader, isBehindSnapshot(member) {
      oracle.recordViolation(
        "node \(member.id) leads without the retained entries "
          + "through index \(member.stateMachine.applied)")
    }
  }

  /// Returns whether the member's durable log lacks entries that its state machine includes.
  func isBehindSnapshot(_ member: SimulatedMember) -> Bool {
    let applied = member.stateMachine.applied
    return plan.retention != nil && applied > 0
      && !member.durableLog.contains(applied, term: oracle.committedTerms[Int(applied) - 1])
  }

  /// Checks that each healthy member could read the retained range after a power loss.
  func checkRetainedEntriesAreReadable(in configuration: Configuration) {
    guard plan.retention != nil, oracle.violation == nil, !needsOperator else { return }
    for member in availableMembers(of: configuration) where !hasIrreplaceableEntry(member) {
      do {
        try readRetainedEntries(of: member)
      } catch {
        oracle.recordViolation(
          "node \(member.id) cannot read the retained range: \(error)\(member.damageSummary)")
      }
    }
  }

  private func readRetainedEntries(of member: SimulatedMember) throws {
    let disk = member.disk.afterPowerLoss()
    let opened = try NodeOpener.open(
      member.id, disk, group: group, options: plan.options(of: member.id), seed: UInt64(steps),
      reporter: .silent)
    let applied = opened.snapshotIndex
    let node = opened.start(applied: applied, seed: 1, at: .zero)
    let last = member.stateMachine.applied
    var next = oracle.startIndex
    while next <= last {
      let first = next
      let source = node.entries(from: first, through: last, bytesMax: 1 << 20)
      for stored in try source?.read(bytesMax: 1 << 20, in: disk) ?? [] {
        for entry in try stored.batch.entries(in: stored.indices)
        where entry.index == next && next <= last {
          oracle.checkRetained(entry, on: member.id)
          next += 1
        }
      }
      if next == first {
        return oracle.recordViolation("node \(member.id) lacks retained entry \(next)")
      }
    }
    report.reach(.retainedRangeRead)
  }
}
