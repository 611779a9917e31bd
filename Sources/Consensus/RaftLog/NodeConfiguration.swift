public import CoreMetrics
public import Logging
public import NIOCore
public import Tracing

/// The identity, data directory, peers and tuning options of a node.
///
/// A single node needs no address:
///
///     NodeConfiguration(directory: "data")
///
/// To bootstrap a cluster, start every initial member with the same `members`:
///
///     NodeConfiguration(
///       id: 1, directory: "data",
///       members: [1: "10.0.0.1:7001", 2: "10.0.0.2:7001", 3: "10.0.0.3:7001"])
///
/// To add a node to an existing cluster, list only that node in `members`, and set `join`.
///
/// The configuration is validated when the node runs.
public struct NodeConfiguration: Sendable {
  /// The ID of this node. It must be nonzero, unique in the cluster and the same on every restart.
  public var id: NodeID
  /// The path of the node's data directory, which is created if it does not exist. Keep other
  /// files, such as a database, outside of it.
  public var directory: String
  /// The name of the cluster, of 1 to 255 bytes, or `nil` (the default) for none.
  ///
  /// A new data directory stores the name, which then never changes. The node refuses a directory
  /// or a peer with any other name, including none. Give each cluster of an application its own
  /// name, so that a node that is given the wrong directory cannot serve another cluster's log.
  public var clusterName: String?
  /// The ID of a cluster whose database this node may adopt when it founds a cluster alone.
  ///
  /// Set it only if that cluster's logs are lost or the database is a copy. The `foreignDatabase`
  /// error has the ID. The new cluster keeps the active version and the idempotency keys, but its
  /// log indices start again at 1.
  public var adoptedCluster: String?
  /// The `HOST:PORT` address of each initial member, at which the other members reach it. Put an
  /// IPv6 address in brackets.
  ///
  /// After bootstrap, the log determines the membership, and these are just additional addresses at
  /// which to try the other members. If it is empty, the node runs alone and does not listen.
  public var members: [NodeID: String]
  /// The `HOST:PORT` address on which to accept connections from peers, such as `0.0.0.0:7001`
  /// behind NAT. The default, `nil`, is this node's address in `members`.
  ///
  /// While the host name does not resolve or the address is not assigned to this host, the node
  /// logs a warning and retries.
  public var listenAddress: String?
  /// The `HOST:PORT` address at which the application on this node serves its own clients.
  ///
  /// The node does not listen there. It tells its peers, so that `Status.clientAddresses` on any
  /// member can direct a client to the leader.
  public var clientAddress: String?
  /// The `HOST:PORT` addresses of members of an existing cluster to join.
  ///
  /// A joining node becomes a member when `ClusterNode.add` is called on the leader. This option
  /// has no effect once the data directory belongs to a cluster.
  public var join: [String]
  /// How long a request waits for the node to run and for a leader. The default is 10 seconds.
  ///
  /// The wait covers startup, elections and leadership transfers. It does not limit the time that
  /// a leader takes to commit a request that it has accepted; cancel the task for that. Such a
  /// request fails by itself if the node stops making progress; see `ClusterNode.readiness()`.
  public var requestTimeout = Duration.seconds(10)
  /// How long one file operation or one call of the state machine may take before the node is no
  /// longer ready and fails the requests that wait for it. The default is 5 seconds.
  ///
  /// Raise it if the state machine can take longer to apply a batch or to run a read.
  public var stallTimeout = Duration.seconds(5)
  /// The options for Raft, storage, snapshots and scrubbing.
  public var options = NodeOptions()
  /// Continuous archiving, or `nil` (the default) for none. Use the same store on all members.
  public var archive: ArchiveOptions?
  /// The certificates for mutual TLS between the nodes, or `nil` for unencrypted connections.
  public var certificates: Certificates?
  /// The `NIOPosix` group on which to run, or `nil` for a thread of the node's own.
  ///
  /// The node uses one loop of the group and never blocks it. Shut the group down only after the
  /// node has stopped. Disk I/O and the state machine always have their own threads.
  public var eventLoopGroup: (any EventLoopGroup)?
  /// The logger for events such as role changes, connection failures and repairs.
  ///
  /// The handler's `log` method runs on a separate thread, so it may block. The node then queues up
  /// to 1 MiB of messages, and drops and counts the rest. Repeated messages are rate-limited.
  public var logger = Logger(label: "raftlog")
  /// The swift-metrics backend that receives the node's metrics, whose names start with `raftlog.`.
  public var metrics: any MetricsFactory = MetricsSystem.factory
  /// The swift-distributed-tracing backend that receives a span for each request.
  public var tracer: any Tracer = InstrumentationSystem.tracer
  /// The group of a node that a `GroupHost` runs, or `nil`.
  public internal(set) var group: GroupIdentity?
  package var outputObserver: OutputObserver?

  /// Creates a configuration with the default options and the global logging, metrics and tracing
  /// backends. See the properties for the meaning of the parameters.
  public init(
    id: NodeID = 1, directory: String, members: [NodeID: String] = [:], join: [String] = []
  ) {
    self.id = id
    self.directory = directory
    self.members = members
    self.join = join
  }

  /// Creates a configuration from addresses that have distinct IDs.
  package init(id: NodeID, directory: String, peers: [PeerAddress]) {
    self.init(id: id, directory: directory)
    for peer in peers { members[peer.id] = peer.address }
  }

  /// `requestTimeout`, limited to a range in which clock arithmetic cannot overflow.
  var clampedTimeout: Duration { min(max(requestTimeout, .zero), .seconds(Int32.max)) }

  /// Creates the host that runs a node with this configuration over TCP.
  package func makeHost(bindPolicy: (any BindPolicy)? = nil) throws -> TCPHost {
    try TCPHost(
      logger: logger, certificates: certificates, eventLoopGroup: eventLoopGroup,
      bindPolicy: bindPolicy, node: id, metrics: metrics)
  }

  func validated() throws(NodeError) -> ReplicatedLogOptions {
    func invalid(_ message: String) -> NodeError {
      NodeError(code: .invalidOptions, message: message)
    }
    guard id > 0 else { throw invalid("the node ID is 0; use IDs from 1") }
    guard !directory.isEmpty else { throw invalid("the path of the data directory is empty") }
    guard members[id] != nil || members.isEmpty && join.isEmpty else {
      throw invalid("the members do not include this node (ID \(id)); add its address")
    }
    guard stallTimeout > .zero else {
      throw invalid("stallTimeout is \(stallTimeout); use a positive duration")
    }
    if let cycle = options.scrubCycle, cycle < .milliseconds(1) {
      throw invalid("scrubCycle is \(cycle); use at least 1 millisecond, or nil to disable scrubs")
    }
    // The node's own commands, such as a trim, are entries too.
    if case let limit = options.engine.entryBytesMax, limit < 64 {
      throw invalid("entryBytesMax is \(limit); a replicated log needs at least 64 bytes")
    }
    if let policy = options.snapshots {
      guard (.milliseconds(1) ... .seconds(86_400)).contains(policy.retryInterval) else {
        throw invalid("retryInterval is \(policy.retryInterval); use 1 millisecond to 1 day")
      }
      for (name, bytes) in [("logBytes", policy.logBytes ?? 0), ("bytesKept", policy.bytesKept)]
      where bytes < 0 {
        throw invalid("\(name) is \(bytes); use 0 or more bytes")
      }
    }
    if let problem = archive?.problem { throw invalid(problem) }
    var result = ReplicatedLogOptions(
      id: id, path: directory, peers: [], logger: logger, metrics: metrics)
    do {
      result.peers = try members.sorted { $0.key < $1.key }.map {
        try PeerAddress($0.key, at: $0.value)
      }
      result.join = try join.map { try PeerAddress(id, at: $0) }
      result.listenAddress = try listenAddress.map { try PeerAddress(id, at: $0) }
      result.clientAddress = try clientAddress.map { try PeerAddress(id, at: $0).address }
      try options.raft.validate()
      try options.engine.validate()
    } catch {
      throw invalid("\(error)")
    }
    if members.count > 1 || !join.isEmpty,
      let problem = result.peers.compactMap(\.wildcardProblem).first
    {
      throw invalid(problem)
    }
    guard listenAddress == nil || !members.isEmpty else {
      throw invalid("the node has a listen address but no members; add the address for its peers")
    }
    result.node = options
    result.node.clusterName = try clusterName.map(ClusterName.init(validating:))
    result.archive = archive
    result.leaderTimeout = clampedTimeout
    result.stallTimeout = min(stallTimeout, .seconds(Int32.max))
    return result
  }
}

extension ClusterName {
  package init(validating text: String) throws(NodeError) {
    guard let name = ClusterName(text) else {
      throw NodeError(
        code: .invalidOptions,
        message: "invalid cluster name \(text.debugDescription); use \(Self.requirement)")
    }
    self = name
  }
}

extension PeerAddress {
  init(_ id: NodeID, at address: String) throws(ReplicatedLogError) {
    guard id > 0 else {
      throw ReplicatedLogError(.invalidRequest, "a node ID is 0; use IDs from 1")
    }
    guard let parsed = PeerAddress("\(id)=\(address)") else {
      throw ReplicatedLogError(
        .invalidRequest, "invalid address \"\(address)\"; use HOST:PORT with a port from 1 to 65535"
      )
    }
    self = parsed
  }
}
