package import CoreMetrics
package import LogFormat
package import LogStorage
package import Logging
package import RaftNode

/// The options of a `NodeHandle`: a `NodeConfiguration` whose addresses have been parsed.
package struct ReplicatedLogOptions: Sendable {
  package var id: NodeID
  package var path: String
  /// The initial members, including this node. Empty for a single node that does not listen.
  package var peers: [PeerAddress]
  /// The addresses of members of an existing cluster to join. Their IDs are ignored.
  package var join: [PeerAddress] = []
  /// The address to bind instead of this node's address in `peers`.
  package var listenAddress: PeerAddress?
  /// The `HOST:PORT` at which this node serves clients, which it tells its peers.
  package var clientAddress: String?
  /// Set for a group of a `SharedHost`, whose `peers` list only this node.
  package var origin: GroupOrigin?
  package var node = NodeOptions()
  package var archive: ArchiveOptions?
  /// How long a request waits for a leader before it fails with `notLeader`. Zero disables waiting.
  package var leaderTimeout = Duration.seconds(10)
  /// How long a file operation or a call of the state machine may take while the node is ready.
  package var stallTimeout = Duration.seconds(5)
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

  /// Passes the node's log messages through `queue`, and counts those that it drops.
  package mutating func queueMessages(in queue: LogMessageQueue) {
    logger = queue.wrap(logger)
    let drops = Counter(
      label: "raftlog.log_messages_dropped", dimensions: [("node", "\(id)")], factory: metrics)
    queue.onDrop { drops.increment() }
  }

  /// The address at which peers reach this node, or nil if `peers` does not include this node.
  var localAddress: PeerAddress? { peers.first { $0.id == id } }

  /// False for a single node that runs without an address.
  var usesNetwork: Bool { !peers.isEmpty || !join.isEmpty }
}
