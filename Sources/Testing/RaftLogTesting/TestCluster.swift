public import LogFormat
import LogStorage
import Logging
import Raft
public import RaftLog
package import RaftNode
package import SimulatedIO

/// A simulated cluster for testing an application that embeds a node.
///
/// The nodes run the production code with a simulated clock, network and disks, so a test of a
/// failover takes milliseconds.
///
///     let cluster = try TestCluster(seed: 7) {
///       ReplicatedStateMachine(Counter(), codec: .json, configuration: $0)
///     }
///     #expect(try cluster.perform(1) == 1)
///     cluster.kill(try cluster.leader())
///     #expect(try cluster.perform(1) == 2)
///
/// The cluster starts and stops its nodes, so do not run them. They make progress only during calls
/// such as `run`, `advance` and `perform`. The same seed and the same calls reproduce the same
/// execution.
///
/// Use a cluster from one test, and from the closures that the test passes to it. It runs those
/// closures one step at a time.
public final class TestCluster<Node: TestableNode>: TestEnvironment, @unchecked Sendable {
  private typealias Member = SimulatedMachines.Member

  var outputs: OutputComparison { machines.outputs }
  private let initialIDs: [NodeID]
  private let makeNode: (NodeConfiguration) throws -> Node
  /// The cluster from which `withProgram` created this one. It owns the nodes.
  private let origin: AnyObject?
  private let machines: SimulatedMachines
  private var members: [NodeID: Member] {
    get { machines.members }
    _modify { yield &machines.members }
  }
  /// Explains the hang of a test that awaits a request outside of `run`.
  private var watchdog: Task<Void, any Error>?

  /// Creates a cluster and starts its nodes with empty disks.
  ///
  /// - Parameters:
  ///   - nodes: The number of initial members, at least 1. Their IDs start at 1.
  ///   - seed: The seed for all randomness, such as election timeouts and disk latencies.
  ///   - node: Creates a node, each time that it starts. The closure may change the options, the
  ///     timeout and the logger in the configuration, which has small segments and no logging.
  ///     The data directory is simulated, but a database is not: keep one for each
  ///     `configuration.id`, and reopen it here.
  /// - Throws: `NodeError` or `LogError` if the options are invalid, or an error from `node`.
  public convenience init(
    nodes: Int = 3, seed: UInt64 = 1, node: @escaping (NodeConfiguration) throws -> Node
  ) throws {
    try self.init(nodes: nodes, seed: seed, in: SimulatedWorld(seed: seed), node: node)
    watchdog = Task.detached { [world] in
      var previous: Int?
      repeat {
        previous = world.firstWaitingEvent
        try await Task.sleep(for: .seconds(5))
      } while previous == nil || previous != world.firstWaitingEvent
      Logger(label: "raftlog").warning(
        "the test cluster is not advancing; await the methods of a node inside TestCluster.run")
    }
  }

  package init(
    nodes: Int, seed: UInt64, in world: SimulatedWorld,
    node: @escaping (NodeConfiguration) throws -> Node
  ) throws {
    initialIDs = (0..<max(nodes, 0)).map { NodeID($0 + 1) }
    makeNode = node
    (origin, machines) = (nil, SimulatedMachines())
    super.init(seed: seed, in: world, tasks: SimulatedTasks(in: world))
    guard nodes > 0 else { throw error(.invalidArgument, "a cluster needs at least one node") }
    for id in initialIDs { try start(id, on: SimulatedDisk()) }
  }

  private init<Other>(
    _ other: TestCluster<Other>, node: @escaping (NodeConfiguration) throws -> Node
  ) {
    (origin, machines, makeNode, initialIDs) = (other, other.machines, node, other.initialIDs)
    super.init(seed: other.seed, in: other.world, tasks: other.tasks)
  }

  /// Returns the same cluster with another program, to test an upgrade.
  ///
  ///     let new = old.withProgram {
  ///       ReplicatedStateMachine(NextCounter(), codec: .json, configuration: $0)
  ///     }
  ///     try new.restart(1)  // Upgrades node 1.
  ///     try old.restart(1)  // Takes it back.
  ///
  /// Both values share their nodes, disks, network and clock. Each starts nodes with its own
  /// program, and sends requests only to nodes of its own type.
  ///
  /// - Parameter node: Creates a node of the other program, as for the initializer.
  public func withProgram<Other: TestableNode>(
    _ node: @escaping (NodeConfiguration) throws -> Other
  ) -> TestCluster<Other> {
    TestCluster<Other>(self, node: node)
  }

  deinit {
    guard origin == nil else { return }
    watchdog?.cancel()
    for id in nodes { kill(id) }
    world.shutdown()
  }

  /// Starts a node on machine `id`. With `reusedID`, it joins with the ID of another machine's node.
  package func start(_ id: NodeID, as reusedID: NodeID? = nil, on disk: SimulatedDisk) throws {
    machines.starters[id] = ObjectIdentifier(self)
    let isInitialMember = initialIDs.contains(id)
    var peers = (isInitialMember ? initialIDs : [id]).map(SimulatedWorld.address)
    if let reusedID { peers[0].id = reusedID }
    var configuration = NodeConfiguration(id: reusedID ?? id, directory: "node\(id)", peers: peers)
    if !isInitialMember { configuration.join = nodes.filter { $0 != id }.map(address) }
    configuration.options = .small
    configuration.logger = Logger(label: "raftlog") { _ in SwiftLogNoOpLogHandler() }
    configuration.outputObserver = { [outputs] in outputs.record($1, at: $0, of: id) }
    let node = try makeNode(configuration)
    guard node.configuration.members == configuration.members,
      node.configuration.id == configuration.id,
      node.outcome == nil, !members.values.contains(where: { $0.node === node })
    else {
      throw error(.invalidArgument, "create a new node from the configuration in each call")
    }
    let host = try node.prepare(in: disk) { SimulatedHost(id, in: world) }
    members[id] = Member(disk: disk, host: host, node: node)
    try node.start()
  }

  // MARK: Nodes

  /// The sorted IDs of all nodes that were ever started, including stopped nodes and non-members.
  public var nodes: [NodeID] { members.keys.sorted() }

  /// A node. Await its methods inside `run`, because they need simulated time to pass.
  ///
  /// A restart replaces the node with a new instance.
  ///
  /// - Precondition: `nodes` contains `id`, as for all methods that take a node's ID. The node runs
  ///   this program; see `withProgram`.
  public subscript(id: NodeID) -> Node {
    guard let node = anyNode(id) as? Node else {
      preconditionFailure("node \(id) runs another program; use the cluster that started it")
    }
    return node
  }

  /// A node of any program.
  package func anyNode(_ id: NodeID) -> ClusterNode { member(id).node }

  func runsThisProgram(_ id: NodeID) -> Bool { anyNode(id) is Node }

  /// Whether another value started the node. Two programs can have the same type of node.
  func needsUpgrade(_ id: NodeID) -> Bool { machines.starters[id] != ObjectIdentifier(self) }

  /// Starts a new node with an empty disk. To make the node a member, call `ClusterNode.add` on the
  /// leader.
  public func join(_ node: NodeID) throws {
    guard node > 0, members[node] == nil else {
      throw error(.invalidArgument, "node ID \(node) is not available; use an unused ID from 1")
    }
    try start(node, on: SimulatedDisk())
  }

  /// Returns `false` if the node was killed, was stopped or has failed.
  public func isUp(_ node: NodeID) -> Bool {
    member(node).host.isUp && member(node).node.outcome == nil
  }

  /// Returns a node's host, so that a server can share its event loop.
  package func host(of node: NodeID) -> SimulatedHost { member(node).host }

  /// A node's disk. Replace it only after killing the node.
  package subscript(diskOf node: NodeID) -> SimulatedDisk {
    get { member(node).disk }
    set { members[node]!.disk = newValue }
  }

  private func member(_ id: NodeID) -> Member {
    guard let member = members[id] else { preconditionFailure("node \(id) does not exist") }
    return member
  }

  // MARK: Fault injection

  /// Simulates a crash of a node's process. Completed writes survive, even if they were not synced.
  ///
  /// All pending requests on the node fail. Appends that were in flight fail with `unknownOutcome`.
  public func kill(_ node: NodeID) {
    let member = member(node)
    guard member.host.isUp else { return }
    // Copy the disk first, so that writes still in flight do not reach the copy.
    members[node]!.disk = member.disk.afterProcessCrash()
    member.node.preparedRuntime.abandon()
    world.drain(member.host)
    member.host.kill()
  }

  /// Simulates a power failure, which kills the node and discards the unsynced data in its log.
  public func cutPower(of node: NodeID) {
    kill(node)
    members[node]!.disk = member(node).disk.afterPowerLoss()
  }

  /// Starts a new instance of a node from its disk. If the node is still running, kills it first.
  public func restart(_ node: NodeID) throws {
    kill(node)
    try start(node, on: member(node).disk.afterProcessCrash())
  }

  package override var nodeFailure: SimulationError? {
    for id in nodes {
      guard case .failure(let cause)? = anyNode(id).outcome else { continue }
      return error(.nodeFailed, "node \(id) failed: \(cause)", cause: cause)
    }
    return nil
  }
}

/// The nodes of a cluster, which its programs share.
private final class SimulatedMachines {
  struct Member {
    var disk: SimulatedDisk
    var host: SimulatedHost
    var node: ClusterNode
  }

  var members: [NodeID: Member] = [:]
  /// The `TestCluster` whose program each node runs.
  var starters: [NodeID: ObjectIdentifier] = [:]
  let outputs = OutputComparison()
}

extension NodeOptions {
  /// Options with small files, which suit disks in memory. The log keeps no entries for lagging
  /// followers, so that short tests transfer snapshots.
  package static var small: NodeOptions {
    var options = NodeOptions()
    options.engine.segmentBytes = 64 << 10
    options.engine.initialSegmentBytes = 16 << 10
    options.engine.reserveBytes = 16 << 10
    options.snapshots = SnapshotPolicy()
    options.snapshots?.entriesKept = 0
    return options
  }
}
