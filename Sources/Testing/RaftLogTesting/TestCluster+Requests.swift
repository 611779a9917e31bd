public import LogFormat
import Raft
public import RaftLog

extension TestCluster {
  /// Runs the simulation until a leader has committed its entire log and can reach a majority.
  ///
  /// - Returns: The ID of the leader.
  /// - Throws: `SimulationError` if there is no such leader after 60 seconds of simulated time.
  public func leader() throws -> NodeID { try wait { [self] in try await findLeader() } }

  /// Waits for a leader. Returns it, or a running node of this program if the leader has another.
  private func defaultNode() throws -> NodeID {
    let leader = try leader()
    guard let id = ([leader] + nodes).first(where: { isUp($0) && runsThisProgram($0) }) else {
      throw error(.invalidArgument, "no node runs this program; restart a node with it first")
    }
    return id
  }

  func findLeader() async throws -> NodeID {
    while true {
      for id in nodes where isUp(id) {
        let node = anyNode(id)
        guard let status = try? await node.status(), status.role == .leader,
          status.commit == status.last.index,
          (try? await node.preparedRuntime.attemptLinearizableRead()) != nil
        else { continue }
        return id
      }
      try await sleep(for: .milliseconds(10))
    }
  }

  /// Performs a command, and runs the simulation until the node has applied it.
  ///
  /// - Parameters:
  ///   - command: The command to apply.
  ///   - idempotencyKey: See `ReplicatedStateMachine.perform`.
  ///   - node: The node that receives the command, or `nil` to wait for a leader and use it.
  /// - Returns: The state machine's output.
  /// - Throws: The errors of `ReplicatedStateMachine.perform`, or `SimulationError` after 60
  ///   seconds of simulated time.
  @discardableResult
  public func perform<Machine>(
    _ command: Machine.Command, idempotencyKey: String? = nil, on node: NodeID? = nil
  ) throws -> Machine.Output where Node == ReplicatedStateMachine<Machine> {
    let node = self[try node ?? defaultNode()]
    return try wait { try await node.perform(command, idempotencyKey: idempotencyKey) }
  }

  /// Performs a linearizable read of a state machine in memory. Read a database inside `run`.
  ///
  /// - Parameters:
  ///   - node: The node to read from, or `nil` to wait for a leader and use it.
  ///   - body: Extracts a value from the state machine.
  /// - Returns: The result of `body`.
  /// - Throws: The errors of `ReplicatedStateMachine.read`, or `SimulationError` after 60 seconds
  ///   of simulated time.
  public func read<Machine: StateMachine, Value: Sendable>(
    on node: NodeID? = nil, _ body: @escaping @Sendable (Machine) throws -> Value
  ) throws -> Value where Node == ReplicatedStateMachine<Machine> {
    let node = self[try node ?? defaultNode()]
    return try wait { try await node.read(body) }
  }
}
