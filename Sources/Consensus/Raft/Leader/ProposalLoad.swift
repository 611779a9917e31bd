import LogFormat

/// Measures client write load in the current term, for throttling file transfers.
///
/// No-op and configuration entries are excluded because they are not client writes.
struct ProposalLoad {
  /// The number of bytes that proposals have added to the log in this term.
  private(set) var bytes = 0
  private var lastProposalTime: Duration?
  /// The start of the current period with uncommitted proposals, and the length of the earlier ones.
  private var waiting: (start: Duration?, total: Duration) = (nil, .zero)

  /// How long clients are considered active after a proposal.
  private static let activityWindow = Duration.milliseconds(100)

  mutating func add(_ proposal: Proposal, at now: Duration) {
    // Each proposal is stored on disk as one frame, which has a header and is padded to a page
    // boundary.
    bytes += Layout.roundUpToPage(Layout.frameHeader + proposal.bytes)
    (lastProposalTime, waiting.start) = (now, waiting.start ?? now)
  }

  mutating func didCommitAll(at now: Duration) { waiting = (nil, waitingTime(at: now)) }

  /// Returns the time for which any proposal has been uncommitted.
  func waitingTime(at now: Duration) -> Duration { waiting.total + now - (waiting.start ?? now) }

  func isActive(at now: Duration) -> Bool {
    lastProposalTime.map { now - $0 < Self.activityWindow } ?? false
  }
}
