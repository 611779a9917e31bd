public import CoreMetrics
public import Logging
public import NIOCore
import Raft

/// The identity, directory, peers and budgets of a `GroupHost`. It is validated when the host runs.
///
///     HostConfiguration(id: 1, directory: "data", hosts: [1: "a:7001", 2: "b:7001", 3: "c:7001"])
public struct HostConfiguration: Sendable {
  /// The ID of this host, and of its node in each group. It must be nonzero, and never change.
  public var id: NodeID
  /// The path of the directory for all groups, which is created if it does not exist.
  public var directory: String
  /// The `HOST:PORT` address of this host and of the other initial hosts.
  ///
  /// A new cluster forms once all of them run. Later, these are just additional addresses to try.
  public var hosts: [NodeID: String]
  /// Whether a new host waits for `GroupHost.addHost` instead of forming a cluster with `hosts`.
  public var joinsCluster: Bool
  /// The options of each group, which the host's closure may change for a single one.
  ///
  /// Compared with a single node, the files start small, the heartbeat interval is 300 ms and the
  /// election timeout is 1.5 s. A host that is silent for that timeout counts as failed.
  public var options = NodeOptions()
  /// The least time without new entries after which a group sleeps, or `nil` for never.
  public var idleTimeout: Duration? = .seconds(1)
  /// The memory for recent entries that the groups share, in bytes. The default is 256 MiB.
  public var cacheBytes = 256 << 20
  /// The disk space that is held back for deletions on a full disk, in bytes. The default is 16 MiB.
  /// It takes at most an eighth of the free space.
  public var reserveBytes = 16 << 20
  /// Whether this host transfers leaderships to hosts that have fewer. The default is `true`.
  public var balancesLeaders = true
  /// The most groups that the host itself keeps awake, for transfers or for elections. Too many of
  /// those overload the hosts, which then lose further leaders.
  package var wakeUpsMax = 200
  /// The names of groups whose replicas do not start, for example because their state machines trap.
  public var disabledGroups: Set<String> = []
  /// See `NodeConfiguration.clusterName`. Each group has its own name as its cluster name.
  public var clusterName: String?
  /// See `NodeConfiguration.listenAddress`.
  public var listenAddress: String?
  /// See `NodeConfiguration.requestTimeout`. It also limits each wait in a request to the host.
  public var requestTimeout = Duration.seconds(10)
  /// See `NodeConfiguration.stallTimeout`.
  public var stallTimeout = Duration.seconds(5)
  /// The certificates for mutual TLS between the hosts, or `nil` for unencrypted connections.
  public var certificates: Certificates?
  /// The `NIOPosix` group on which the groups run, which must outlive the host, or `nil` for a loop per core.
  public var eventLoopGroup: (any EventLoopGroup)?
  /// See `NodeConfiguration.logger`. Messages about a group have the metadata key `group_name`.
  public var logger = Logger(label: "raftlog")
  /// The backend for the host's metrics, whose names start with `raftlog.host.`. Groups have none.
  public var metrics: any MetricsFactory = MetricsSystem.factory

  /// Creates a configuration with the default options. See the properties for the parameters.
  public init(id: NodeID, directory: String, hosts: [NodeID: String], joinsCluster: Bool = false) {
    (self.id, self.directory, self.hosts, self.joinsCluster) = (id, directory, hosts, joinsCluster)
    options.raft.heartbeatInterval = .milliseconds(300)
    options.raft.electionTimeout = .milliseconds(1500)
    options.engine.initialSegmentBytes = 64 << 10
    options.engine.segmentBytes = 16 << 20
    options.engine.paddingBytesMax = 256 << 10
    options.engine.manifestPreallocationBytes = 4 << 10
    (options.engine.reserveBytes, options.engine.tailCacheBytesMax) = (0, 0)
  }

  /// The settings that all nodes of the host share.
  var node: NodeConfiguration {
    var node = NodeConfiguration(id: id, directory: directory, members: hosts)
    (node.options, node.clusterName, node.listenAddress) = (options, clusterName, listenAddress)
    (node.requestTimeout, node.stallTimeout) = (requestTimeout, stallTimeout)
    (node.logger, node.metrics) = (logger, metrics)
    return node
  }

  func validated() throws(NodeError) -> ReplicatedLogOptions {
    func require(_ condition: Bool, _ message: String) throws(NodeError) {
      if !condition { throw NodeError(code: .invalidOptions, message: message) }
    }
    try require(hosts[id] != nil, "the hosts do not include this one (ID \(id)); add its address")
    try require(
      !joinsCluster || hosts.count > 1, "a joining host needs the address of another host")
    try require(
      min(cacheBytes, reserveBytes) >= 0, "cacheBytes and reserveBytes must not be negative")
    if let idleTimeout {
      let least = options.raft.heartbeatInterval * 2
      try require(
        idleTimeout >= least && idleTimeout <= .seconds(86_400),
        "idleTimeout is \(idleTimeout); use at least two heartbeat intervals (\(least)) and at most a day"
      )
    }
    return try node.validated()
  }
}
