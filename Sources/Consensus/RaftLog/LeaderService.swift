public import ServiceLifecycle

/// A service that runs a closure whenever its node is the leader.
///
/// The closure starts once in each term in which the node leads, after the node has applied all
/// entries of earlier terms. It is cancelled when the node steps down, and must finish before it
/// starts again. If it throws `notLeader`, `unknownOutcome`, `unknownOutput` or `inactiveVersion` and
/// the node is still the leader, it is restarted.
///
/// A deposed leader learns of that late, so the closure can briefly run on two nodes. Pass the term
/// to other systems as a fencing token.
public struct LeaderService: Service {
  let node: ClusterNode
  let body: @Sendable (Term) async throws -> Void

  /// Runs until the node stops, the task is cancelled or the service shuts down gracefully. It does
  /// not run the node.
  ///
  /// - Throws: Any other error that the closure throws while the node is the leader, or the error
  ///   of `ClusterNode.run()` if the node fails.
  public func run() async throws {
    try await cancelWhenGracefulShutdown {
      var previous: Leadership?
      while let state = await node.leadershipPublisher.next(after: previous) {
        previous = state
        if state.isLeader, try await lead(state) == .restart { previous = nil }
      }
    }
    // A service group reports only the service that ends first, which is usually this one.
    try node.outcome?.get()
  }

  private enum Next { case restart, waitForChange }

  private func lead(_ state: Leadership) async throws -> Next {
    let publisher = node.leadershipPublisher
    let result = await cancellable {
      try await body(state.term)
    } when: {
      await publisher.next(after: state) != nil
    }
    guard case .failure(let error) = result else { return .waitForChange }
    // A request can fail just before the node publishes that it has stepped down.
    try? await node.preparedRuntime.waitForRetry()
    guard publisher.current == state, !Task.isCancelled else { return .waitForChange }
    switch (error as? ReplicatedLogError)?.code {
    case .notLeader?, .unknownOutcome?, .unknownOutput?, .inactiveVersion?: return .restart
    default: throw error
    }
  }
}
