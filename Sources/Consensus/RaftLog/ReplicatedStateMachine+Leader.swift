import Raft

extension ReplicatedStateMachine {
  /// Returns a service that runs `body` whenever this node is the leader.
  ///
  /// Add the service to a `ServiceGroup` after the node, or call its `run()` method.
  public func leaderService(_ body: @escaping @Sendable (Leader) async throws -> Void)
    -> LeaderService
  {
    LeaderService(node: self) { try await body(Leader(node: self, term: $0)) }
  }

  /// Access to a node during one term of its leadership. Once the term is over, requests fail with
  /// `fenced`.
  public struct Leader: Sendable {
    fileprivate let node: ReplicatedStateMachine
    /// The term in which the node leads. Each later leader has a higher term, so other systems can
    /// use it as a fencing token.
    public let term: Term

    /// Performs a command with `term` as its fence. See `ReplicatedStateMachine.perform`.
    @discardableResult
    public func perform(_ command: Machine.Command, idempotencyKey: String? = nil)
      async throws(ReplicatedLogError) -> Machine.Output
    {
      try await node.perform(command, idempotencyKey: idempotencyKey, fence: term)
    }

    /// Performs a linearizable read of the state in memory. See `ReplicatedStateMachine.read`.
    public func read<Value: Sendable>(
      _ body: @escaping @Sendable (Machine) throws -> Value
    ) async throws -> Value where Machine: StateMachine {
      try fenced(await node.read(body))
    }

    /// Performs a linearizable read of the database. See `ReplicatedStateMachine.read`.
    public func read<Value>(
      _ body: (Machine) async throws -> Value
    ) async throws -> Value where Machine: PersistentStateMachine {
      try fenced(await node.read(body))
    }

    private func fenced<Value>(_ value: Value) throws(ReplicatedLogError) -> Value {
      let current = node.leadershipPublisher.current.term
      guard current == term else { throw ReplicatedLogError(.fenced(current: current)) }
      return value
    }
  }
}
