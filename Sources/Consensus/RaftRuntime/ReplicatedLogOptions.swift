public import CoreMetrics
public import LogFormat
public import Logging
import Raft
public import RaftNode

/// The identity, data directory, peers and tuning options of a node.
///
/// To bootstrap a cluster, start every initial member with the same `peers`:
///
///     let peers = [
///       PeerAddress(id: 1, host: "10.0.0.1", port: 7000),
///       PeerAddress(id: 2, host: "10.0.0.2", port: 7000),
///       PeerAddress(id: 3, host: "10.0.0.3", port: 7000),
///     ]
///     let options = ReplicatedLogOptions(id: 1, path: "data", peers: peers, logger: logger)
///
/// To add a node to an existing cluster, list only that node in `peers`, and set `join`.
public struct ReplicatedLogOptions: Sendable {
  /// The ID of this node. It must be nonzero, unique in the cluster and the same on every restart.
  public var id: NodeID
  /// The path of the node's data directory, which is created if it does not exist.
  public var path: String
  /// The initial members of the cluster, including this node. This node listens on the address in
  /// the element whose ID equals `id`.
  ///
  /// All initial members must use the same list. After bootstrap, the log determines the
  /// membership, and the list just supplies additional addresses at which to try the other members.
  /// A node that joins an existing cluster needs to list only itself.
  public var peers: [PeerAddress]
  /// The addresses of members of an existing cluster to join. Their IDs are ignored.
  ///
  /// The default is empty, which bootstraps a new cluster from `peers`. A joining node becomes a
  /// member when `ReplicatedLog.add` is called on the leader. This option has no effect once the
  /// data directory belongs to a cluster.
  public var join: [PeerAddress] = []
  /// The options for Raft, storage, snapshots and scrubbing.
  public var node = NodeOptions()
  /// How long a request waits for a leader before it fails with `notLeader`. Zero disables waiting.
  ///
  /// The wait covers startup, elections and leadership transfers. It does not limit the time that
  /// a leader takes to commit a request that it has accepted.
  public var leaderTimeout = ReplicatedLogOptions.defaultLeaderTimeout
  /// The default value of `leaderTimeout`, ten seconds.
  public static let defaultLeaderTimeout = Duration.seconds(10)
  /// The logger for events such as role changes, connection failures and repairs.
  public var logger: Logger
  /// The swift-metrics backend that receives the node's metrics, whose names start with `raftlog.`.
  public var metrics: any MetricsFactory

  /// Creates the options for a node.
  ///
  /// - Parameters:
  ///   - id: The ID of this node.
  ///   - path: The path of the node's data directory.
  ///   - peers: The initial members of the cluster, including this node.
  ///   - logger: The logger for the node's events.
  ///   - metrics: The metrics backend. The default is the global factory of `MetricsSystem`.
  public init(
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
}

/// A fatal error that prevented a node from starting or forced it to stop.
public struct NodeError: Error, Sendable, CustomStringConvertible {
  /// A category of failure. Future versions may add codes, so a `switch` needs a `default` case.
  public struct Code: Hashable, Sendable {
    let name: String
    /// The options or certificates are invalid, or the options do not match the data directory.
    /// Also reported if the node is run twice.
    public static let invalidOptions = Code(name: "invalidOptions")
    /// The node cannot listen on its address, for example because the port is in use.
    public static let listenFailed = Code(name: "listenFailed")
    /// The initial members cannot agree on a new cluster.
    public static let bootstrapFailed = Code(name: "bootstrapFailed")
    /// The node halted after a storage or state machine error. It is safe to restart.
    public static let halted = Code(name: "halted")
    /// The node halted because its data is corrupt or inconsistent with the cluster. Do not restart
    /// it until an operator has investigated.
    public static let inconsistent = Code(name: "inconsistent")
    /// The state machine could not restore its snapshot during startup.
    public static let stateMachine = Code(name: "stateMachine")
    /// The operating system could not create a thread.
    public static let threadCreationFailed = Code(name: "threadCreationFailed")
  }

  /// The category of the failure.
  public let code: Code
  /// A human-readable explanation, with a remedy if there is one. The wording may change.
  public let message: String

  package init(code: Code, message: String) {
    self.code = code
    self.message = message
  }

  /// Creates the error for a halted node. `path`, the data directory, prefixes the message.
  init(_ reason: HaltReason, in path: String? = nil) {
    self.init(
      code: reason.isRestartable ? .halted : .inconsistent,
      message: (path.map { "\($0): " } ?? "") + "\(reason)")
  }

  /// The same text as `message`.
  public var description: String { message }
}
