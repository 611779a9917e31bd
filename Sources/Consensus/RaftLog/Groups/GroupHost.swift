public import ServiceLifecycle
import Synchronization

/// A node that a `GroupHost` can run: a `ReplicatedLog` or a `ReplicatedStateMachine`.
public protocol HostableNode: ClusterNode {}

extension ReplicatedLog: HostableNode {}
extension ReplicatedStateMachine: HostableNode {}

/// Runs many Raft groups on one port, with shared threads and budgets. Idle groups sleep.
///
///     let host = GroupHost(HostConfiguration(id: 1, directory: "data", hosts: hosts)) {
///       ReplicatedStateMachine(Cart(), codec: .json, configuration: $0)
///     }
///     try await host.withRunning {
///       let cart = try await host.create("cart-42", members: [1, 2, 3])
///       try await cart.perform(.add("book"))
///     }
///
/// The host starts and stops its nodes and manages their members, so use a node only for requests.
///
/// The hosts record the groups in a *directory group*. Changes and lists need a majority of the hosts,
/// but an existing group needs only a majority of its members. Make a request on any host. Besides the
/// codes that its method lists, it can fail with `unavailable`, `stopped` or `cancelled`.
public final class GroupHost<Node: HostableNode>: Service, Sendable {
  /// The configuration with which the host was created.
  public let configuration: HostConfiguration
  private let makeNode: HostRuntime.Factory
  private let publisher = EventPublisher()
  private let lifecycle = Mutex((hasRun: false, isStopRequested: false))
  private let preparation = Promise<HostRuntime, GroupError>()
  private var runtime: HostRuntime? { try? preparation.currentResult?.get() }

  /// Creates a host. It has no effect until it is run.
  ///
  /// - Parameters:
  ///   - configuration: The host's identity, directory and peers.
  ///   - node: Creates the node of `NodeConfiguration.group`, each time that its replica starts. It may
  ///     block, and may change the options, the timeouts and the archive. Keep a database at a path
  ///     such as `configuration.directory + ".db"`, which the host deletes with the replica.
  public init(
    _ configuration: HostConfiguration, node: @escaping @Sendable (NodeConfiguration) throws -> Node
  ) {
    (self.configuration, makeNode) = (configuration, node)
  }

  // MARK: Lifecycle

  /// Runs the host until `stop()` is called, its service group shuts down or the task is cancelled.
  ///
  /// A host runs only once. The failure of a group does not end it; see `events`.
  ///
  /// - Throws: `LogError` if the directory is locked or belongs to another host, or `NodeError`.
  public func run() async throws {
    let runtime = try prepare(configuration.withAbsolutePath, on: SystemPlatform.init)
    try await withGracefulShutdownHandler {
      try await runPrepared()
    } onGracefulShutdown: {
      runtime.stop()
    }
  }

  /// Runs the host while `body` executes, like `ClusterNode.withRunning`.
  public func withRunning<Result>(
    isolation: isolated (any Actor)? = #isolation, _ body: () async throws -> Result
  ) async throws -> Result {
    let runtime = try prepare(configuration.withAbsolutePath, on: SystemPlatform.init)
    async let running: Void = runPrepared()
    let result = await cancellable(body, isolation: isolation) {
      if case .failure? = await runtime.ending.resultUnlessCancelled() { true } else { false }
    }
    stop()
    try await running
    return try result.get()
  }

  /// Begins a graceful shutdown of all groups, and returns immediately.
  public func stop() {
    lifecycle.withLock { $0.isStopRequested = true }
    runtime?.stop()
  }

  private func prepare(
    _ configuration: HostConfiguration, on platform: (HostConfiguration) throws -> any HostPlatform
  ) throws -> HostRuntime {
    guard !lifecycle.withLock({ exchange(&$0.hasRun, with: true) }) else {
      throw NodeError(
        code: .alreadyRun, message: "the host has already been run; create a new instance")
    }
    do {
      let runtime = try HostRuntime(
        configuration, options: configuration.validated(), on: platform(configuration),
        events: publisher,
        factory: makeNode)
      preparation.succeed(runtime)
      if lifecycle.withLock({ $0.isStopRequested }) { runtime.stop() }
      return runtime
    } catch {
      preparation.fail(GroupError(.stopped, "the host could not start: \(error)"))
      publisher.finish()
      throw (error as? StorageError).map { LogError($0) } ?? error
    }
  }

  package func prepare(on platform: any HostPlatform) throws {
    _ = try prepare(configuration) { _ in platform }
  }
  package func abandon() { runtime?.abandon() }

  package func runPrepared() async throws {
    defer { publisher.finish() }
    try await runtime?.run()
  }

  // MARK: Status

  /// The changes to this host's replicas from now on. The sequence ends when the host has stopped.
  public var events: AsyncStream<GroupEvent> { publisher.subscribe() }

  /// Returns the state of the replicas without waking them, or `nil` unless the host is running.
  public func status() -> HostStatus? {
    runtime.flatMap { $0.hasListedGroups && !$0.isClosed ? $0.status : nil }
  }

  /// Returns whether the host has started its groups, has a working disk and reaches another host.
  ///
  /// It is also not ready while 16 or more groups block their threads. Failed groups do not count.
  public func readiness() -> Readiness {
    if case .failure(let error)? = preparation.currentResult {
      return Readiness(.halted, error.message)
    }
    return runtime?.readiness ?? .starting
  }

  // MARK: Groups

  /// Returns this host's replica of a group, or `nil` if the group is only on other hosts.
  /// A replica that moves here counts once it is a voter.
  ///
  /// The call is cheap if the replica runs. Make it for each request, because a move or a failure
  /// stops the node.
  ///
  /// - Throws: `invalidName`, `unknownGroup` or `replicaFailed`.
  public func group(_ name: String) async throws(GroupError) -> Node? {
    if let node = runtime?.openNode(named: name) as? Node { return node }
    return try await request(name) { try await $0.node(named: name) as? Node }
  }

  /// Creates a group unless one has this name, and returns this host's replica.
  ///
  /// A majority of the members must be running. The others join when they return.
  ///
  /// - Parameters:
  ///   - name: See `GroupIdentity.name`.
  ///   - members: The IDs of its hosts, including this one. An existing group keeps its members.
  /// - Throws: The errors of `provision`, `noReplica` or `replicaFailed`.
  @discardableResult
  public func create(_ name: String, members: Set<NodeID>) async throws(GroupError) -> Node {
    let id = configuration.id
    if members.contains(id) {
      try await provision(name, members: members)
      if let node = try await group(name) { return node }
    }
    throw GroupError(
      .noReplica,
      "host \(id) is not a member of group \(name); use one of its members, or call provision")
  }

  /// Creates a group like `create`, on hosts that need not include this one.
  ///
  /// - Throws: `invalidName`, `diskFull`, or `invalidRequest` if a member is unknown or drained.
  @discardableResult
  public func provision(_ name: String, members: Set<NodeID>) async throws(GroupError)
    -> GroupPlacement
  {
    try await request(name) { GroupPlacement(try await $0.create(name, on: members)) }
  }

  /// Returns all groups of the cluster, oldest first.
  public func groups() async throws(GroupError) -> [GroupPlacement] {
    try await request { runtime in
      try await runtime.catchUp()
      return try runtime.readDirectory { $0 }.groups.filter { !$0.isDeleted }.map(
        GroupPlacement.init)
    }
  }

  /// Returns the members of a group, for example to route a request to one of them.
  ///
  /// - Throws: `invalidName` or `unknownGroup`.
  public func placement(of name: String) async throws(GroupError) -> GroupPlacement {
    try await request(name) { GroupPlacement(try await $0.currentRecord(named: name)) }
  }

  /// Deletes a group and its data. When the call returns, it accepts no more writes on any host.
  ///
  /// Half of the members must be running, or all of them during a move. The others delete their
  /// replicas when they return. After 16,384 later deletions, they report them as unknown instead.
  ///
  /// - Throws: `invalidName` or `unknownGroup`.
  public func delete(_ name: String) async throws(GroupError) {
    try await request(name) { try await $0.delete(name) }
  }

  /// Changes the members of a group while it serves requests, and waits until they are its voters.
  ///
  /// The wait has no limit, because a copy can take long. The change continues if the task is cancelled
  /// or a host restarts. To undo it, set the previous members.
  ///
  /// - Throws: `invalidName` or `unknownGroup`. `invalidRequest` if a new member is unknown or drained.
  ///   `unavailable` if another change replaces this one.
  public func setMembers(of name: String, to members: Set<NodeID>) async throws(GroupError) {
    try await request(name) { runtime in
      try await runtime.changeMembers(of: name, .place(HostRuntime.validated(members))) {
        Set($0) == members
      }
    }
  }

  /// Replaces one member of a group, like `setMembers`. The old host may be down.
  public func move(_ name: String, from old: NodeID, to new: NodeID) async throws(GroupError) {
    try await request(name) { runtime in
      try await runtime.changeMembers(of: name, .move(from: old, to: new)) {
        $0.contains(new) && !$0.contains(old)
      }
    }
  }

  // MARK: Hosts

  /// Adds a host that runs with `HostConfiguration.joinsCluster`, and waits until it is a member.
  ///
  /// For an existing host, this records the address and ends a drain.
  ///
  /// - Throws: `invalidRequest` for an invalid address or the ID of a removed host.
  public func addHost(_ id: NodeID, at address: String) async throws(GroupError) {
    try await request { runtime in
      if let problem = try PeerAddress(id, at: address).wildcardProblem {
        throw GroupError(.invalidRequest, problem)
      }
      try await runtime.changeHosts(.addHost(.init(id: id, address: address)))
    }
  }

  /// Moves all replicas off a host, which may be down, and waits for that like `setMembers`.
  ///
  /// - Parameters:
  ///   - id: The host, which then takes no new replicas.
  ///   - target: The host that takes them, or `nil` for the reachable hosts that have the fewest.
  /// - Throws: `invalidRequest` if some group has no host to move to.
  public func drainHost(_ id: NodeID, to target: NodeID? = nil) async throws(GroupError) {
    try await request { try await $0.drain(id, to: target) }
  }

  /// Removes a host that is no longer a member of any group. Stop it, and never start it again.
  ///
  /// - Throws: `invalidRequest` if it still has replicas, or is this host.
  public func removeHost(_ id: NodeID) async throws(GroupError) {
    guard id != configuration.id else {
      throw GroupError(.invalidRequest, "host \(id) cannot remove itself; use another host")
    }
    try await request { try await $0.removeHost(id) }
  }

  /// Calls `addHost`, `drainHost` and `removeHost`. After an error, it is safe to call again.
  public func replaceHost(_ old: NodeID, with new: NodeID, at address: String)
    async throws(GroupError)
  {
    try await request { runtime in
      try await runtime.catchUp()
      let known = try runtime.readDirectory { $0.hosts.map(\.id) + $0.removedHosts }
      guard old != configuration.id, old != new, known.contains(old) else {
        throw GroupError(
          .invalidRequest,
          "cannot replace host \(old); name an existing host other than this one")
      }
    }
    try await addHost(new, at: address)
    try await drainHost(old, to: new)
    try await removeHost(old)
  }

  // MARK: Backups

  /// Backs up each group that this host has or should have, one at a time; see `ClusterNode.backUp`.
  ///
  /// - Parameters:
  ///   - retention: See `Archive.backUp(dataDirectory:retention:progress:)`.
  ///   - archive: Returns a separate archive for each group, such as one at `"backups/\(group)"`.
  /// - Returns: The last index in the backup of each group.
  /// - Throws: `incompleteBackup` if any group fails, after the others have been backed up.
  @discardableResult
  public func backUp(retention: Duration? = nil, to archive: (GroupIdentity) throws -> Archive)
    async throws(GroupError) -> [GroupIdentity: LogIndex]
  {
    var (indices, failures) = ([GroupIdentity: LogIndex](), [String: any Error]())
    // Each group without a leader takes a timeout, so those come last.
    let placements = try await groups()
    let led = Set((status()?.replicas ?? []).filter { $0.leadership?.leader != nil }.map(\.group))
    for placement in placements.sorted(by: { led.contains($0.group) && !led.contains($1.group) })
    where (placement.members + placement.leaving).contains(configuration.id) {
      let id = placement.group
      do {
        guard let node = try await group(id.name), node.configuration.group == id else {
          throw GroupError(.noReplica, "the group has left this host; back it up on a member")
        }
        indices[id] = try await node.backUp(to: archive(id), retention: retention).lastIndex
      } catch {
        failures[id.name] = error
      }
    }
    try await request { runtime in
      for name in runtime.supervisors.map(\.group.name) {
        failures[name] = failures[name] ?? runtime.foreignReplica(named: name)
      }
    }
    guard let name = failures.keys.min() else { return indices }
    throw GroupError(
      .incompleteBackup,
      "\(failures.count) of \(failures.count + indices.count) groups were not backed up; \(name): \(failures[name]!)",
      failures: failures)
  }

  /// Creates a new generation of a group from a restore or a quorum recovery.
  ///
  /// The call waits like `setMembers` until all members have copied the log. An interrupted import
  /// continues, and the same call waits for it again.
  ///
  /// - Parameters:
  ///   - name: The name of the group, which must be free, and must be the log's cluster name.
  ///   - path: The data directory, whose node must have this host's ID. The host takes it over by a
  ///     rename, so it must be on the same file system, for example at `DIRECTORY/incoming/NAME`.
  ///   - members: The IDs of the group's hosts.
  /// - Throws: The errors of `create`, or `groupExists`. After `replicaFailed`, the host keeps trying
  ///   until the group is deleted.
  public func importGroup(_ name: String, from path: String, members: Set<NodeID>)
    async throws(GroupError)
  {
    try await request(name) { try await $0.importGroup(name, from: path, members: members) }
  }

  // MARK: Requests

  /// Runs a request once the host has listed its groups, and converts its errors.
  private func request<Value>(_ name: String? = nil, _ body: (HostRuntime) async throws -> Value)
    async throws(GroupError) -> Value
  {
    if let name, !GroupIdentity.isValid(name) {
      throw GroupError(
        .invalidName,
        "invalid group name \(String(name.prefix(200)).debugDescription); use 1 to 128 ASCII letters, "
          + "digits, '.', '_' or '-', starting with a letter or a digit")
    }
    // A caller on a node's `taskExecutor` may be retrying until that loop has started a replica.
    await Task.yield()
    do {
      // A service group starts its services in any order.
      if preparation.currentResult == nil {
        await preparation.wait(atMost: configuration.node.clampedTimeout)
      }
      guard let runtime = try preparation.currentResult?.get() else { throw GroupError.stopped }
      try await runtime.wait { runtime.hasListedGroups ? nil : "the host is opening its directory" }
      return try await body(runtime)
    } catch {
      if Task.isCancelled { throw GroupError(.cancelled, "the task was cancelled") }
      if let error = error as? GroupError { throw error }
      if runtime?.ending.currentResult != nil { throw .stopped }
      let cause = error as? ReplicatedLogError
      if cause?.code == .invalidRequest { throw GroupError(.invalidRequest, "\(error)") }
      throw GroupError(
        cause?.isLackOfSpace == true ? .diskFull : .unavailable, "directory group: \(error)")
    }
  }
}
