import LogFormat

/// Measures client write load in the current term, for throttling file transfers.
///
/// No-op and configuration entries are excluded because they are not client writes.
struct ProposalLoad {
  /// The number of bytes that proposals have added to the log in this term.
  private(set) var bytes = 0
  private var last: Duration?

  /// How long clients are considered active after a proposal.
  private static let memory = Duration.milliseconds(100)

  mutating func add(_ proposal: Proposal, at now: Duration) {
    // Each proposal starts on a new page, so round its size up to a page boundary.
    bytes += Layout.pages(Layout.frame + proposal.bytes)
    last = now
  }

  func isGoingOn(at now: Duration) -> Bool { last.map { now - $0 < Self.memory } ?? false }
}
