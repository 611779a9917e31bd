package import CoreMetrics
package import LogFormat
package import Logging
package import RaftNode

/// The options of a `NodeRuntime`: a `NodeConfiguration` whose addresses have been parsed.
package struct ReplicatedLogOptions: Sendable {
  package var id: NodeID
  package var path: String
  /// The initial members, including this node. Empty for a single node that does not listen.
  package var peers: [PeerAddress]
  /// The addresses of members of an existing cluster to join. Their IDs are ignored.
  package var join: [PeerAddress] = []
  package var node = NodeOptions()
  /// How long a request waits for a leader before it fails with `notLeader`. Zero disables waiting.
  package var leaderTimeout = Duration.seconds(10)
  package var logger: Logger
  package var metrics: any MetricsFactory

  package init(
    id: NodeID, path: String, peers: [PeerAddress], logger: Logger = Logger(label: "raftlog"),
    metrics: any MetricsFactory = MetricsSystem.factory
  ) {
    self.id = id
    self.path = path
    self.peers = peers
    self.logger = logger
    self.metrics = metrics
  }

  /// The address on which this node listens, or nil if `peers` does not include this node.
  var localAddress: PeerAddress? { peers.first { $0.id == id } }

  /// False for a single node that runs without an address.
  var usesNetwork: Bool { !peers.isEmpty || !join.isEmpty }
}
