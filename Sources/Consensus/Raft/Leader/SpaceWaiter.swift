import LogFormat

/// A request that waits for space without a deadline. Smaller ones must not always take that first.
///
/// The proposer retries, so the leader recognizes the request by its kind and size. Once it has waited
/// for a second, the others wait too. They still get every third second, because one of them may be
/// the deletion without which no space returns.
struct SpaceWaiter {
  private var request: (use: SpaceUse, bytes: Int, since: Duration, retried: Duration)?

  /// Returns whether `proposal`, for which there is space, must leave that to the waiting request.
  @inline(__always)
  mutating func delays(_ proposal: Proposal, at now: Duration) -> Bool {
    guard let request, proposal.spaceUse != .cleaning else { return false }
    if matches(proposal) || now > request.retried + .seconds(1) { self.request = nil }
    return self.request != nil && (now - request.since).components.seconds % 3 != 0
  }

  mutating func didLackSpace(for proposal: Proposal, at now: Duration) {
    guard ![.growth, .records, .cleaning].contains(proposal.spaceUse) else { return }
    if request.map({ now > $0.retried + .seconds(1) }) != false {
      request = (proposal.spaceUse, proposal.bytes &+ proposal.stateBytes, now, now)
    } else if matches(proposal) {
      request?.retried = now
    }
  }

  private func matches(_ proposal: Proposal) -> Bool {
    request.map { $0.use == proposal.spaceUse && $0.bytes <= proposal.bytes &+ proposal.stateBytes }
      == true
  }
}
