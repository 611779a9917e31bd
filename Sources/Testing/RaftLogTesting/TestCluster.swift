public import LogBuffers
public import LogFormat
import LogStorage
package import Logging
import Raft
public import RaftLog
public import RaftNode
package import SimulatedIO

/// A simulated cluster for testing a state machine and an application's error handling.
///
/// The nodes run the production code with a simulated clock, network and disks, so a test of a
/// failover takes milliseconds and never sleeps.
///
///     let cluster = try TestCluster(seed: 7) { _ in Counter() }
///     #expect(try cluster.perform(Bytes("up")) == 1)
///     cluster.kill(try cluster.leader())
///     #expect(try cluster.perform(Bytes("up")) == 2)
///
/// The nodes make progress only during `advance`, `perform`, `read`, `leader` and `run`. Unless the
/// test uses `run`, the same seed and the same calls reproduce the same execution.
///
/// This class is not thread-safe. Create a separate cluster for each test.
public final class TestCluster<Machine: StateMachine> {
  private struct Member {
    var disk: SimulatedDisk
    var host: SimulatedHost
    var log: ReplicatedLog<Machine>
  }

  private let world: SimulatedWorld
  private let initialMembers: [PeerAddress]
  private let options: NodeOptions
  private let leaderTimeout: Duration
  private let logger: Logger
  private let makeMachine: (NodeID) throws -> sending Machine
  private var members: [NodeID: Member] = [:]

  /// The simulated time after which an operation fails.
  private static var timeout: Duration { .seconds(60) }
  /// The maximum simulated time, in nanoseconds, that passes before `run` yields to other tasks.
  private static var stepNanoseconds: UInt64 { 1_000_000 }

  /// Creates a cluster and starts its nodes with empty disks.
  ///
  /// - Parameters:
  ///   - nodes: The number of initial members, at least 1. Their IDs start at 1.
  ///   - seed: The seed for all randomness, such as election timeouts and disk latencies.
  ///   - options: The options of every node. The default uses small files, because the disks are
  ///     held in memory.
  ///   - leaderTimeout: The `ReplicatedLogOptions.leaderTimeout` of every node, in simulated time.
  ///   - machine: Creates a node's state machine each time the node starts.
  /// - Throws: `NodeError` or `LogError` if the options are invalid, or an error from `machine`.
  public convenience init(
    nodes: Int = 3, seed: UInt64 = 1, options: NodeOptions = .small,
    leaderTimeout: Duration = ReplicatedLogOptions.defaultLeaderTimeout,
    machine: @escaping (NodeID) throws -> sending Machine
  ) throws {
    try self.init(
      nodes: nodes, in: SimulatedWorld(seed: seed), options: options, leaderTimeout: leaderTimeout,
      logger: Logger(label: "raftlog") { _ in SwiftLogNoOpLogHandler() }, machine: machine)
  }

  package init(
    nodes: Int, in world: SimulatedWorld, options: NodeOptions, leaderTimeout: Duration,
    logger: Logger, machine: @escaping (NodeID) throws -> sending Machine
  ) throws {
    self.world = world
    self.logger = logger
    initialMembers = (1...NodeID(nodes)).map(SimulatedWorld.address)
    self.options = options
    self.leaderTimeout = leaderTimeout
    makeMachine = machine
    for peer in initialMembers { try start(peer.id, on: SimulatedDisk()) }
  }

  private func start(_ id: NodeID, on disk: SimulatedDisk) throws {
    let isInitialMember = initialMembers.contains { $0.id == id }
    var options = ReplicatedLogOptions(
      id: id, path: "node\(id)",
      peers: isInitialMember ? initialMembers : [SimulatedWorld.address(of: id)],
      logger: logger)
    if !isInitialMember { options.join = nodes.filter { $0 != id }.map(SimulatedWorld.address) }
    options.node = self.options
    options.leaderTimeout = leaderTimeout
    let host = SimulatedHost(id, in: world)
    let log = try ReplicatedLog(options, machine: try makeMachine(id), in: disk) { host }
    members[id] = Member(disk: disk, host: host, log: log)
    log.start()
  }

  /// The log of a node. Await its methods inside `run`, because they need simulated time to pass.
  ///
  /// Restarting a node replaces its log with a new instance.
  ///
  /// - Precondition: `nodes` contains `id`.
  public subscript(id: NodeID) -> ReplicatedLog<Machine> { member(id).log }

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

  /// The sorted IDs of all nodes that were ever started, including stopped nodes and non-members.
  public var nodes: [NodeID] { members.keys.sorted() }

  /// Returns the simulated address of a node, for use with `ReplicatedLog.add`.
  public func address(of node: NodeID) -> PeerAddress { SimulatedWorld.address(of: node) }

  // MARK: Time

  /// The simulated time since the cluster was created.
  public var now: Duration { .nanoseconds(Int64(world.now)) }

  /// Advances the simulated clock, and runs all events that become due.
  public func advance(by duration: Duration) {
    let deadline = world.now + UInt64(duration / .nanoseconds(1))
    while world.step(until: deadline) {}
  }

  /// Sends a request and runs the simulation until the request completes or times out.
  private func wait<Value: Sendable>(
    _ request: (@escaping @Sendable (Result<Value, ReplicatedLogError>) -> Void) -> Void
  ) throws(ReplicatedLogError) -> Value {
    let box = ResultBox<Value, ReplicatedLogError>()
    request { box.complete($0) }
    let deadline = world.now + UInt64(Self.timeout / .nanoseconds(1))
    while box.result == nil, world.step(until: deadline) {}
    // A request without a reply is still pending, and may take effect later.
    guard let result = box.result else {
      throw ReplicatedLogError(.unknownOutcome, timeoutError.message)
    }
    return try result.get()
  }

  /// The error for a timeout. It lists the failed nodes, because they are the usual cause.
  private var timeoutError: ReplicatedLogError {
    let failures = members.sorted { $0.key < $1.key }.compactMap { id, member -> String? in
      guard case .failure(let error)? = member.log.outcome else { return nil }
      return "node \(id) failed: \(error)"
    }
    return ReplicatedLogError(
      .notLeader,
      "timed out after 60 seconds of simulated time: "
        + (failures.isEmpty
          ? "check that a majority of the nodes is running and connected"
          : failures.joined(separator: "; ")))
  }

  // MARK: Clients

  /// Appends a command and runs the simulation until the node has applied it.
  ///
  /// A command that is rejected with `notLeader` is retried for 60 seconds of simulated time.
  ///
  /// - Parameters:
  ///   - command: The payload of the entry.
  ///   - node: The node that receives the command, or `nil` to wait for a leader and use it.
  /// - Returns: The state machine's output.
  /// - Throws: The errors of `ReplicatedLog.perform`, or `unknownOutcome` if the node does not
  ///   reply in time.
  public func perform(
    _ command: Bytes, on node: NodeID? = nil
  ) throws(ReplicatedLogError) -> Machine.Output {
    try withRetries(node) { log, reply in log.perform(command, reply) }
  }

  /// Performs a linearizable read, with the same retries as `perform`.
  ///
  /// - Parameters:
  ///   - node: The node to read from, or `nil` to wait for a leader and use it.
  ///   - body: Extracts a value from the state machine.
  /// - Returns: The result of `body`.
  /// - Throws: The errors of `ReplicatedLog.read`, or `unknownOutcome` if the node does not reply
  ///   in time.
  public func read<Value: Sendable>(
    on node: NodeID? = nil, _ body: @escaping @Sendable (Machine) -> Value
  ) throws(ReplicatedLogError) -> Value {
    try withRetries(node) { log, reply in log.read { reply($0.map(body)) } }
  }

  private func withRetries<Value: Sendable>(
    _ node: NodeID?,
    _ request: (
      ReplicatedLog<Machine>, @escaping @Sendable (Result<Value, ReplicatedLogError>) -> Void
    )
      -> Void
  ) throws(ReplicatedLogError) -> Value {
    let deadline = now + Self.timeout
    while true {
      let log = try log(of: node)
      do {
        return try wait { request(log, $0) }
      } catch  where error.code == .notLeader && now < deadline {
        advance(by: .milliseconds(10))
      }
    }
  }

  private func log(of node: NodeID?) throws(ReplicatedLogError) -> ReplicatedLog<Machine> {
    if let node { return member(node).log }
    return member(try leader()).log
  }

  /// Runs the simulation until a leader has committed its entire log and can reach a majority.
  ///
  /// - Returns: The ID of the leader.
  /// - Throws: `notLeader` if there is no such leader after 60 seconds of simulated time.
  public func leader() throws(ReplicatedLogError) -> NodeID {
    let deadline = now + Self.timeout
    while now < deadline {
      for id in nodes where isUp(id) {
        let log = member(id).log
        let isLeader: Bool? = try? wait { reply in
          log.withStatus { reply(.success($0?.role == .leader && $0?.commit == $0?.last.index)) }
        }
        if isLeader == true, canConfirmRead(log) { return id }
      }
      advance(by: .milliseconds(10))
    }
    throw timeoutError
  }

  /// Returns whether a linearizable read on `log` succeeds. The read fails on a leader that can no
  /// longer reach a majority.
  private func canConfirmRead(_ log: ReplicatedLog<Machine>) -> Bool {
    let result: Bool? = try? wait { reply in log.read { reply($0.map { _ in true }) } }
    return result != nil
  }

  /// Runs asynchronous code while advancing the simulation, without a timeout.
  ///
  ///     let log = cluster[try cluster.leader()]
  ///     let index = try await cluster.run { try await log.takeSnapshot() }
  ///
  /// The seed does not control task scheduling, so a test that uses this method is not
  /// deterministic.
  ///
  /// - Parameter body: The code to run in a new task.
  /// - Returns: The result of `body`.
  /// - Throws: The error that `body` throws.
  public func run<Value: Sendable>(
    _ body: @escaping @Sendable () async throws -> Value
  ) async throws -> Value {
    let box = ResultBox<Value, any Error>()
    Task {
      do { box.complete(.success(try await body())) } catch { box.complete(.failure(error)) }
    }
    while true {
      if let result = box.result { return try result.get() }
      _ = world.step(until: world.now + Self.stepNanoseconds)
      await Task.yield()
    }
  }

  /// Starts a new node with an empty disk. To make the node a member, call `ReplicatedLog.add` on
  /// the leader.
  ///
  /// - Precondition: `nodes` does not contain `node`.
  public func join(_ node: NodeID) throws {
    precondition(members[node] == nil, "node \(node) already exists")
    try start(node, on: SimulatedDisk())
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
    member.log.abandon()
    world.drain(member.host)
    member.host.kill()
  }

  /// Simulates a power failure, which kills the node and discards its unsynced data.
  public func cutPower(of node: NodeID) {
    kill(node)
    members[node]!.disk = member(node).disk.afterPowerLoss()
  }

  /// Restarts a stopped node from its disk, with a new state machine.
  ///
  /// - Precondition: The node is not running.
  public func restart(_ node: NodeID) throws {
    precondition(!isUp(node), "node \(node) is still running")
    kill(node)
    try start(node, on: member(node).disk.afterProcessCrash())
  }

  /// Returns `false` if the node was killed, was stopped or has failed.
  public func isUp(_ node: NodeID) -> Bool {
    member(node).host.isUp && member(node).log.outcome == nil
  }

  /// Partitions a node from all other nodes, in both directions, until `heal()` is called.
  public func isolate(_ node: NodeID) { world.isolate(node) }

  /// Removes all network partitions.
  public func heal() { world.heal() }
}

extension NodeOptions {
  /// The default options, but with 64 KiB segments and a 16 KiB reserve to suit in-memory disks.
  public static var small: NodeOptions {
    var options = NodeOptions()
    options.engine.segmentBytes = 64 << 10
    options.engine.initialSegmentBytes = 16 << 10
    options.engine.reserveBytes = 16 << 10
    return options
  }
}
