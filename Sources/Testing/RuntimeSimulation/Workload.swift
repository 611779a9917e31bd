import LogFormat
import RaftLog

/// A state machine with integer registers, and the clients that access them.
protocol Workload: Sendable {
  associatedtype Machine: StateMachine

  static func makeMachine() -> sending Machine
  static func value(of key: Int, in machine: Machine) -> UInt64?

  /// Sends a few requests as one client and reports their outcomes to the oracle.
  ///
  /// Clients have no timeouts, so a request that a node never completes fails the liveness phase.
  func runClient(on cluster: RuntimeCluster<Self>, _ random: inout SplitMix64) async

  /// Returns whether a node accepts and applies a write.
  func write(on node: NodeID, of cluster: RuntimeCluster<Self>) async -> Bool

  /// Closes the client connections of a node, if the clients have any.
  func disconnectClients(of node: NodeID)
}
