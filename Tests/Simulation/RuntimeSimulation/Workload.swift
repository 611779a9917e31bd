import LogFormat
import RaftLog
import RaftLogTesting

/// A kind of node, and the clients that access it.
protocol Workload: Sendable {
  associatedtype Node: TestableNode

  /// Creates a node, each time that it starts.
  func makeNode(_ configuration: NodeConfiguration) -> Node

  /// Starts the services that accompany a node, each time that the node has started.
  func didStart(_ node: Node, on host: SimulatedHost)

  /// Sends a few requests as one client and reports their outcomes to the oracle.
  ///
  /// Clients have no timeouts, so a request that a node never completes fails the liveness phase.
  func runClient(on cluster: RuntimeCluster<Self>, _ random: inout SplitMix64) async

  /// Returns whether a node accepts and applies a write.
  func write(on node: NodeID, of cluster: RuntimeCluster<Self>) async -> Bool

  /// Returns whether a node accepts and applies a request that frees space.
  func delete(on node: NodeID, of cluster: RuntimeCluster<Self>) async -> Bool

  /// Reads the entire state of a node, and reports the result to the oracle.
  func readState(of node: Node, _ oracle: RuntimeOracle) async throws -> [UInt64?]

  /// Checks the properties that must eventually hold in a converged cluster without other clients.
  func checkIdleCluster(_ cluster: RuntimeCluster<Self>) throws

  /// Blocks in a read that no write satisfies, if the node promises to end it during an outage.
  func waitForEntries(on node: NodeID, of cluster: RuntimeCluster<Self>) async

  /// Returns whether the workload has given a node a reason to fail with `error`.
  func excuses(_ error: any Error, of node: NodeID) -> Bool

  /// Closes the client connections of a node, if the clients have any.
  func disconnectClients(of node: NodeID)
}

extension Workload {
  func excuses(_ error: any Error, of node: NodeID) -> Bool { false }
  func didStart(_ node: Node, on host: SimulatedHost) {}
  func waitForEntries(on node: NodeID, of cluster: RuntimeCluster<Self>) async {}
  func checkIdleCluster(_ cluster: RuntimeCluster<Self>) throws {}
  func disconnectClients(of node: NodeID) {}
}
