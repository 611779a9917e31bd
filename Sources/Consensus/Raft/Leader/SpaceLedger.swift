import LogFormat

/// A member's last `SpaceReport`, and the cost of the proposals that the report does not include.
///
/// Invariant: `pendingBytes` is an upper bound, which is exact once the member has applied the log.
struct SpaceLedger {
  private(set) var report = SpaceReport()
  private(set) var pendingBytes = 0
  /// The number of proposals without a fence, which the leader's own timers would have.
  private(set) var clientProposalCount = 0
  /// Whether the report is from before a sleep, in which other groups may have taken the space.
  var isOutdated = false
  /// The part of `pendingBytes` that belongs to the entries through `index`.
  private var mark: (index: LogIndex, bytes: Int) = (0, 0)

  mutating func reserve(_ proposal: Proposal) {
    if proposal.fence == nil { clientProposalCount += 1 }
    let cost = report.cost(
      of: proposal.spaceUse, bytes: proposal.bytes, stateBytes: proposal.stateBytes)
    pendingBytes = min(pendingBytes + min(cost, SpaceBudget.unlimited), SpaceBudget.unlimited)
  }

  mutating func update(_ report: SpaceReport, lastIndex: LogIndex) {
    (self.report, isOutdated) = (report, false)
    guard report.applied >= mark.index else { return }
    pendingBytes = report.applied >= lastIndex ? 0 : pendingBytes - mark.bytes
    mark = (lastIndex, pendingBytes)
  }
}
