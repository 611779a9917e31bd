// Traffic: what the users of a leader have it write.
//
// What must always hold: it counts proposals alone, for what a leader writes of itself nobody waits for.

import LogFormat

/// How much there was since the term began, and whether there is more to come.
struct ProposalLoad {
  /// Bytes that logs have grown by for proposals since the term began.
  private(set) var bytes = 0
  private var last: Duration?

  /// Who has proposed something so lately is about to do so again.
  private static let memory = Duration.milliseconds(100)

  mutating func add(_ proposal: Proposal, at now: Duration) {
    // Each begins a page of its own, however small it is.
    bytes += Layout.pages(Layout.frame + proposal.bytes)
    last = now
  }

  func isGoingOn(at now: Duration) -> Bool { last.map { now - $0 < Self.memory } ?? false }
}
