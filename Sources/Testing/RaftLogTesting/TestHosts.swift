public import LogFormat
import Logging
public import RaftLog
package import SimulatedIO

/// Simulated hosts for testing an application with many groups, as `TestCluster` is for one.
///
///     let hosts = try TestHosts(seed: 7) {
///       GroupHost($0) { ReplicatedStateMachine(Counter(), codec: .json, configuration: $0) }
///     }
///     try await hosts.run {
///       try await hosts[1].create("a", members: [1, 2, 3]).perform(1)
///       hosts.kill(1)
///       try await hosts[2].group("a")?.perform(1)
///     }
public final class TestHosts<Node: HostableNode>: TestEnvironment, @unchecked Sendable {
  private struct Machine {
    let host: GroupHost<Node>
    let platform: SimulatedPlatform
    let outcome = Promise<Void, any Error>()
    /// The disks after a crash.
    var disks: [String: SimulatedDisk]?
  }

  private let initialIDs: [NodeID]
  private let makeHost: (HostConfiguration) throws -> GroupHost<Node>
  private var machines: [NodeID: Machine] = [:]

  /// Creates hosts with empty disks, and starts them.
  ///
  /// - Parameters:
  ///   - hosts: The number of initial hosts, at least 1. Their IDs start at 1.
  ///   - seed: The seed for all randomness.
  ///   - host: Creates a host, each time that it starts. The configuration has small files and no
  ///     logging. The closure may change all of it but the ID and the hosts.
  /// - Throws: `NodeError` if the options are invalid, or an error from `host`.
  public convenience init(
    hosts: Int = 3, seed: UInt64 = 1, host: @escaping (HostConfiguration) throws -> GroupHost<Node>
  ) throws {
    try self.init(hosts: hosts, seed: seed, in: SimulatedWorld(seed: seed), host: host)
  }

  package init(
    hosts: Int, seed: UInt64, in world: SimulatedWorld,
    host: @escaping (HostConfiguration) throws -> GroupHost<Node>
  ) throws {
    (initialIDs, makeHost) = ((0..<max(hosts, 0)).map { NodeID($0 + 1) }, host)
    super.init(seed: seed, in: world, tasks: SimulatedTasks(in: world))
    guard hosts > 0 else { throw error(.invalidArgument, "a cluster needs at least one host") }
    for id in initialIDs { try start(id, disks: [:]) }
  }

  deinit {
    for id in hosts { kill(id) }
    advance(by: .milliseconds(1))
    world.shutdown()
  }

  private func start(_ id: NodeID, disks: [String: SimulatedDisk]) throws {
    let joins = !initialIDs.contains(id)
    var configuration = HostConfiguration(
      id: id, directory: "host\(id)", hosts: [:], joinsCluster: joins)
    for peer in joins ? hosts + [id] : initialIDs { configuration.hosts[peer] = address(of: peer) }
    configuration.options.engine.segmentBytes = 64 << 10
    configuration.options.snapshots = NodeOptions.small.snapshots
    configuration.reserveBytes = 64 << 10
    configuration.logger = Logger(label: "raftlog") { _ in SwiftLogNoOpLogHandler() }
    let host = try makeHost(configuration)
    let platform = SimulatedPlatform(id, path: host.configuration.directory, disks: disks, in: self)
    try host.prepare(on: platform)
    machines[id] = Machine(host: host, platform: platform)
    tasks.start { [outcome = machine(id).outcome] in
      do { outcome.succeed(try await host.runPrepared()) } catch { outcome.fail(error) }
    }
  }

  private func machine(_ id: NodeID) -> Machine {
    guard let machine = machines[id] else { preconditionFailure("host \(id) does not exist") }
    return machine
  }

  /// The sorted IDs of all hosts that were ever started.
  public var hosts: [NodeID] { machines.keys.sorted() }

  /// A host, which a restart replaces with a new instance. Await its methods inside `run`.
  ///
  /// - Precondition: `hosts` contains `id`, as for all methods that take a host's ID.
  public subscript(id: NodeID) -> GroupHost<Node> { machine(id).host }

  package func platform(of id: NodeID) -> SimulatedPlatform { machine(id).platform }

  /// The directories of a host that has been killed, by path.
  package subscript(disksOf id: NodeID) -> [String: SimulatedDisk] {
    get { machine(id).disks! }
    set { machines[id]!.disks = newValue }
  }

  /// Starts a new host with an empty disk. To make it a member, call `GroupHost.addHost`.
  public func join(_ id: NodeID) throws {
    guard id > 0, machines[id] == nil else {
      throw error(.invalidArgument, "host ID \(id) is not available; use an unused ID from 1")
    }
    try start(id, disks: [:])
  }

  /// Returns `false` if the host was killed, has stopped or has failed.
  public func isUp(_ id: NodeID) -> Bool { machine(id).platform.host.isUp }

  /// Simulates a crash of a host's process. Completed writes survive, even if they were not synced.
  public func kill(_ id: NodeID) {
    let machine = machine(id)
    guard machine.disks == nil else { return }
    self[disksOf: id] = machine.platform.disks.mapValues { $0.afterProcessCrash() }
    guard isUp(id) else { return }
    machine.host.abandon()
    world.drain(machine.platform.host)
    machine.platform.host.kill()
  }

  /// Simulates a power failure, which kills the host and discards the unsynced data in its logs.
  public func cutPower(of id: NodeID) {
    kill(id)
    self[disksOf: id] = self[disksOf: id].mapValues { $0.afterPowerLoss() }
  }

  /// Starts a new instance of a host from its disk. If the host is still running, kills it first.
  public func restart(_ id: NodeID) throws {
    kill(id)
    try start(id, disks: self[disksOf: id])
  }

  package override var nodeFailure: SimulationError? {
    for id in hosts {
      guard case .failure(let cause)? = machine(id).outcome.currentResult else { continue }
      return error(.nodeFailed, "host \(id) failed: \(cause)", cause: cause)
    }
    return nil
  }
}
