// TestCluster: a group of nodes in a test, with the code of production: only time, network and disks are simulated.
//
// What must always hold: nothing happens while the test does not let time pass; the same seed and the same calls lead
// to the same history.

public import LogBuffers
public import LogFormat
import LogStorage
import Logging
import Raft
public import RaftLog
public import RaftNode
import SimulatedIO

/// Tests a state machine, and what a program makes of errors, in milliseconds and without a sleep:
///
///     let group = try TestCluster(seed: 7) { _ in Counter() }
///     #expect(try group.perform(Bytes("up")) == 1)
///     group.kill(try group.leader())
///     #expect(try group.perform(Bytes("up")) == 2)
///
/// It belongs to one test at a time.
public final class TestCluster<Machine: StateMachine> {
  private struct Member {
    var disk: SimulatedDisk
    var host: SimulatedHost
    var log: ReplicatedLog<Machine>
  }

  private let world: SimulatedWorld
  private let founders: [PeerAddress]
  private let options: NodeOptions
  private let leaderTimeout: Duration
  private let makeMachine: (NodeID) throws -> sending Machine
  private var members: [NodeID: Member] = [:]

  /// How long anything may take before it counts as failed.
  private static var patience: Duration { .seconds(60) }
  /// In nanoseconds: what passes at a time where nothing happens.
  private static var moment: UInt64 { 1_000_000 }

  /// - Parameters:
  ///   - nodes: how many there are; they are numbered from 1.
  ///   - seed: the same one gives the same history.
  ///   - options: the defaults keep files small, for disks that lie in memory.
  ///   - leaderTimeout: The `ReplicatedLogOptions.leaderTimeout` of every node, in simulated time.
  ///   - machine: makes the state machine of a node, also when that starts again.
  public init(
    nodes: Int = 3, seed: UInt64 = 1, options: NodeOptions = .small,
    leaderTimeout: Duration = ReplicatedLogOptions.defaultLeaderTimeout,
    machine: @escaping (NodeID) throws -> sending Machine
  ) throws {
    world = SimulatedWorld(seed: seed)
    founders = (1...NodeID(nodes)).map(SimulatedWorld.address)
    self.options = options
    self.leaderTimeout = leaderTimeout
    makeMachine = machine
    for peer in founders { try start(peer.id, on: SimulatedDisk()) }
  }

  private func start(_ id: NodeID, on disk: SimulatedDisk) throws {
    let isFounder = founders.contains { $0.id == id }
    var settings = ReplicatedLogOptions(
      id: id, path: "node\(id)", peers: isFounder ? founders : [SimulatedWorld.address(of: id)],
      logger: Logger(label: "raftlog") { _ in SwiftLogNoOpLogHandler() })
    if !isFounder { settings.join = nodes.filter { $0 != id }.map(SimulatedWorld.address) }
    settings.node = options
    settings.leaderTimeout = leaderTimeout
    let host = SimulatedHost(id, in: world)
    let log = try ReplicatedLog(settings, machine: try makeMachine(id), in: disk) { host }
    members[id] = Member(disk: disk, host: host, log: log)
    log.begin()
  }

  /// A node. What is asked of it is answered while time passes.
  public subscript(id: NodeID) -> ReplicatedLog<Machine> { member(id).log }

  /// Where a node lives, for whoever is to live there, too.
  package func host(of node: NodeID) -> any NodeHost { member(node).host }

  private func member(_ id: NodeID) -> Member {
    guard let member = members[id] else { preconditionFailure("there is no node \(id)") }
    return member
  }

  /// All that were started, members or not.
  public var nodes: [NodeID] { members.keys.sorted() }

  /// Where a node is reached, as those need to know that add it.
  public func address(of node: NodeID) -> PeerAddress { SimulatedWorld.address(of: node) }

  // MARK: Time

  /// Time since the beginning of the test.
  public var now: Duration { .nanoseconds(Int64(world.now)) }

  /// Lets time pass.
  public func advance(by time: Duration) {
    let end = world.now + UInt64(time / .nanoseconds(1))
    while world.step(until: end) {}
  }

  /// Lets time pass until there is an answer.
  private func wait<Value: Sendable>(
    _ ask: (@escaping @Sendable (Result<Value, ReplicatedLogError>) -> Void) -> Void
  ) throws(ReplicatedLogError) -> Value {
    let answer = Answer<Value, ReplicatedLogError>()
    ask { answer.give($0) }
    let end = world.now + UInt64(Self.patience / .nanoseconds(1))
    while answer.result == nil, world.step(until: end) {}
    // A request without a reply is still pending, and may take effect later.
    guard let result = answer.result else {
      throw ReplicatedLogError(.unknownOutcome, late.message)
    }
    return try result.get()
  }

  /// Says who is no more, and why: that is mostly the reason.
  private var late: ReplicatedLogError {
    let ends = members.sorted { $0.key < $1.key }.compactMap { id, member -> String? in
      guard case .failure(let error)? = member.log.outcome else { return nil }
      return "node \(id) has ended: \(error)"
    }
    return ReplicatedLogError(
      .notLeader,
      "a minute has passed without an answer: "
        + (ends.isEmpty ? "see who is up, and who hears whom" : ends.joined(separator: "; ")))
  }

  // MARK: Clients

  /// Appends a command and has it applied. What nobody took is tried again, for a minute.
  ///
  /// - Parameters:
  ///   - command: the entry's payload.
  ///   - node: whom to ask; nil for whoever leads, once somebody does.
  public func perform(
    _ command: Bytes, on node: NodeID? = nil
  ) throws(ReplicatedLogError) -> Machine.Output {
    try patiently(node) { log, reply in log.perform(command, reply) }
  }

  /// Reads the state with everything in it that was done before (ReadIndex).
  public func read<Value: Sendable>(
    on node: NodeID? = nil, _ body: @escaping @Sendable (Machine) -> Value
  ) throws(ReplicatedLogError) -> Value {
    try patiently(node) { log, reply in log.read { reply($0.map(body)) } }
  }

  private func patiently<Value: Sendable>(
    _ node: NodeID?,
    _ ask: (ReplicatedLog<Machine>, @escaping @Sendable (Result<Value, ReplicatedLogError>) -> Void)
      -> Void
  ) throws(ReplicatedLogError) -> Value {
    let end = now + Self.patience
    while true {
      let log = try log(of: node)
      do {
        return try wait { ask(log, $0) }
      } catch  where error.code == .notLeader && now < end {
        advance(by: .milliseconds(10))
      }
    }
  }

  private func log(of node: NodeID?) throws(ReplicatedLogError) -> ReplicatedLog<Machine> {
    if let node { return member(node).log }
    return member(try leader()).log
  }

  /// Whoever leads a majority, once somebody does.
  public func leader() throws(ReplicatedLogError) -> NodeID {
    let end = now + Self.patience
    while now < end {
      for id in nodes where isUp(id) {
        let log = member(id).log
        let isLeader: Bool? = try? wait { reply in
          log.look { reply(.success($0?.role == .leader && $0?.commit == $0?.last.index)) }
        }
        if isLeader == true, isFollowed(log) { return id }
      }
      advance(by: .milliseconds(10))
    }
    throw late
  }

  /// Only one that is still followed can read.
  private func isFollowed(_ log: ReplicatedLog<Machine>) -> Bool {
    let answer: Bool? = try? wait { reply in log.read { reply($0.map { _ in true }) } }
    return answer != nil
  }

  /// Runs code that waits for nodes, and lets time pass meanwhile. Tasks have an order of their own: such a test is
  /// quick, and not the same each time.
  public func run<Value: Sendable>(
    _ body: @escaping @Sendable () async throws -> Value
  ) async throws -> Value {
    let answer = Answer<Value, any Error>()
    Task {
      do { answer.give(.success(try await body())) } catch { answer.give(.failure(error)) }
    }
    while true {
      if let result = answer.result { return try result.get() }
      _ = world.step(until: world.now + Self.moment)
      await Task.yield()
    }
  }

  /// Starts a node with an empty disk that is to join the group: it takes part once a member has added it.
  public func join(_ node: NodeID) throws {
    precondition(members[node] == nil, "there is a node \(node) already")
    try start(node, on: SimulatedDisk())
  }

  // MARK: Mishaps

  /// Ends a node as a crash of its process does. Whoever waits for it hears that nobody knows.
  public func kill(_ node: NodeID) {
    let member = member(node)
    guard member.host.isUp else { return }
    // What was on its way to the disk does not get there.
    members[node]!.disk = member.disk.afterProcessCrash()
    member.log.abandon()
    world.finish(member.host)
    member.host.kill()
  }

  /// Ends a node as a loss of power does: what was not synced is gone.
  public func cutPower(of node: NodeID) {
    kill(node)
    members[node]!.disk = member(node).disk.afterPowerLoss()
  }

  /// Starts a node that was ended.
  public func restart(_ node: NodeID) throws {
    precondition(!isUp(node), "node \(node) runs")
    kill(node)
    try start(node, on: member(node).disk.afterProcessCrash())
  }

  /// False once it was ended, or has ended by itself.
  public func isUp(_ node: NodeID) -> Bool {
    member(node).host.isUp && member(node).log.outcome == nil
  }

  /// Nobody hears this node any more, and it hears nobody.
  public func isolate(_ node: NodeID) { world.isolate(node) }

  /// Everybody hears everybody.
  public func heal() { world.heal() }
}

extension NodeOptions {
  /// What production has, with files of a few kilobytes.
  public static var small: NodeOptions {
    var options = NodeOptions()
    options.engine.segmentBytes = 64 << 10
    options.engine.initialSegmentBytes = 16 << 10
    options.engine.reserveBytes = 16 << 10
    return options
  }
}
