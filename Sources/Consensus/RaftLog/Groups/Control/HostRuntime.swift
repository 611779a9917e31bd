import CoreMetrics
import Logging
import Raft
import Synchronization

/// The parts of a running `GroupHost`, and its list of replicas. Any thread may use it.
final class HostRuntime: Sendable {
  typealias Factory = @Sendable (NodeConfiguration) throws -> ClusterNode

  private struct State {
    /// In the order of their creation, which a simulation must reproduce.
    var supervisors: [ReplicaSupervisor] = []
    var byGeneration: [UInt64: ReplicaSupervisor] = [:]
    var byName: [String: [ReplicaSupervisor]] = [:]
    /// The stored groups that have yet to try to start, or nil before they have been listed.
    var unvisited: Set<GroupIdentity>?
    /// Whether `directory` has been current since its node started.
    var hasCaughtUp = false
    /// The same since the host started.
    var hasEverCaughtUp = false
    /// Whether the log of the directory group was missing.
    var isRejoining = false
    var isRemoved = false
    /// Whether a peer has seen a later state of this host's replica of the directory group, which
    /// has not caught up since.
    var isRolledBack = false
    /// Whether this host has caught up as the sole voter, which an old copy can do too.
    var isSelfConfirmed = false
    /// Describes the replicas that have yet to become voters after the start.
    var unjoined: String? = "the replicas have yet to be checked"
    var changes: [NodeID: Gate] = [:]
    var problem: Readiness?
    var isClosed = false
  }

  let configuration: HostConfiguration
  let platform: any HostPlatform
  let loop: any NodeHost
  let pools: [LanePool]
  /// The lane for the host's own files, which no group can delay.
  let hostLane: LanePool.Lane
  let disk: HostDisk
  let network: HostNetwork
  let budget: BargingMutex<HostBudget>
  let pacer: Pacer
  let starts: Gate
  /// This host's copy of the directory group's state.
  let directory = BargingMutex(GroupDirectory())
  /// Completed when the stored groups may start: once `directory` is current, or has had time to be.
  let opening = Promise<Void, Never>()
  /// Completed when the host begins to stop.
  let ending = Promise<Void, any Error>()
  /// Whether this host has created a group since it started, and so since any rollback.
  let hasCreatedGroup = Atomic(false)
  private let logger: Logger
  private let factory: Factory
  private let events: EventPublisher
  private let state = BargingMutex(State())
  private let unstarted = AsyncStream.makeStream(of: ReplicaSupervisor.self)

  init(
    _ configuration: HostConfiguration, options: ReplicatedLogOptions,
    on platform: any HostPlatform,
    events: EventPublisher, factory: @escaping Factory
  ) {
    (self.configuration, self.platform, loop) = (configuration, platform, platform.loops[0])
    (self.events, self.factory) = (events, factory)
    var options = options
    if let queue = loop.messageQueue { options.queueMessages(in: queue) }
    options.logger[metadataKey: "node"] = "\(configuration.id)"
    logger = options.logger
    let (short, long) = (Duration.seconds(1), Duration.seconds(10))
    pools = [
      LanePool(
        [.writer, .background, .snapshots, .reader], threads: 24, patience: short, on: platform),
      LanePool(
        [.stateMachine], threads: max(16, platform.loops.count), patience: short, on: platform),
      LanePool([.capture, .query, .digest], threads: 4, patience: long, on: platform),
      LanePool([.archive], threads: 4, patience: long, on: platform),
      LanePool([], threads: 1, patience: long, on: platform),
    ]
    hostLane = LanePool.Lane(.writer, of: .directory, in: pools.last!)
    disk = HostDisk(configuration, on: platform, logger: logger)
    network = HostNetwork(options, on: loop)
    budget = BargingMutex(
      HostBudget(
        cacheBytes: configuration.cacheBytes,
        backlogBytes: configuration.options.raft.inflightBytesMax,
        openGroupsMax: platform.openGroupsMax))
    // On a loop of the groups, the pace drops when they are busy.
    pacer = Pacer(on: platform.loops.last!, wakeUpsMax: configuration.wakeUpsMax) { [budget] in
      budget.withLock { $0.awakeCount }
    }
    starts = Gate(on: loop, patience: short)
  }

  var electionTimeout: Duration { configuration.options.raft.electionTimeout }
  var isClosed: Bool { state.withLock { $0.isClosed } }
  func pool(for lane: HostLane) -> LanePool { pools.first { $0.kinds.contains(lane) }! }

  /// Returns the gate for the changes of members that depend on a host.
  func changes(on host: NodeID) -> Gate {
    state.withLock { state in
      if state.changes[host] == nil { state.changes[host] = Gate(on: loop, patience: .seconds(10)) }
      return state.changes[host]!
    }
  }

  func logger(for group: GroupIdentity) -> Logger {
    var logger = logger
    logger[metadataKey: "group_name"] = "\(group)"
    return logger
  }

  // MARK: Lifecycle

  func run() async throws {
    do {
      let stored = try await hostLane.perform { [self] in
        let groups = try disk.open()
        if disk.has(.removed) { recordRemoval() }
        if disk.has(.rolledBack) { recordRollback() }
        measureDisk(probes: true)
        return groups
      }
      for group in [.directory] + stored { supervise(group, isStored: true) }
      state.withLock { $0.unvisited = Set(stored) }
      loop.execute { [self] in
        guard !isClosed else { return }
        network.start(for: self)
        HostMonitor(of: self).tick()
        loop.execute(after: electionTimeout * 2) { [opening] in opening.succeed(()) }
      }
    } catch {
      stop((error as? StorageError).map { LogError($0) } ?? error)
    }
    await withDiscardingTaskGroup { tasks in
      tasks.addTask { try? await self.waitForVoters() }
      for await supervisor in unstarted.stream { tasks.addTask { await supervisor.run() } }
      stop()
      tasks.cancelAll()
    }
    state.withLock { $0 = State(isClosed: true) }
    loop.execute { [self] in network.close() }
    try await hostLane.perform { [disk] in disk.close() }
    for loop in platform.loops { await loop.shutdown() }
    for pool in pools { pool.stop() }
    pacer.discardWork()
    try await ending.result().get()
  }

  func stop(_ error: (any Error)? = nil) {
    ending.complete(error.map { .failure($0) } ?? .success(()))
    unstarted.continuation.finish()
  }

  /// Fails all pending requests after a simulated crash; see `NodeHandle.abandon`.
  func abandon() {
    state.withLock { $0.isClosed = true }
    network.close()
    stop()
    for supervisor in supervisors { supervisor.node?.preparedRuntime.abandon() }
  }

  /// Waits on the host's clock. Throws if the task is cancelled or the host stops.
  func pause(for delay: Duration) async throws {
    let timer = Promise<Void, Never>()
    loop.execute(after: delay) { timer.succeed(()) }
    await withTaskGroup { [ending] tasks in
      tasks.addTask { _ = await timer.resultUnlessCancelled() }
      tasks.addTask { _ = await ending.resultUnlessCancelled() }
      await tasks.next()
      tasks.cancelAll()
    }
    try Task.checkCancellation()
    guard ending.currentResult == nil else { throw GroupError.stopped }
  }

  /// Call this on `hostLane`.
  func measureDisk(probes: Bool) {
    if probes { disk.probe() }
    // The next probe repeats this after a failure.
    if probes { saveMarkers() }
    let free = platform.root.freeBytes
    budget.withLock { $0.record(freeBytes: free, floorBytes: disk.floor.bytes) }
  }

  private func saveMarkers() {
    let (isRolledBack, hasCaughtUp) = state.withLock {
      ($0.isRolledBack, $0.hasCaughtUp && !$0.isSelfConfirmed)
    }
    if isRemoved { try? disk.set(.removed) }
    if hasCaughtUp { try? disk.clear(.rolledBack) }
    if isRolledBack, !hasCaughtUp { try? disk.set(.rolledBack) }
  }

  // MARK: Replicas

  var supervisors: [ReplicaSupervisor] { state.withLock { $0.supervisors } }
  var hasListedGroups: Bool { state.withLock { $0.unvisited != nil } }

  func supervisor(of generation: UInt64) -> ReplicaSupervisor? {
    state.withLock { $0.byGeneration[generation] }
  }

  /// Returns the replicas with this name. All but the last are being deleted.
  func supervisors(named name: String) -> [ReplicaSupervisor] {
    state.withLock { $0.byName[name] ?? [] }
  }

  private func supervise(_ group: GroupIdentity, isStored: Bool = false) {
    let new = ReplicaSupervisor(group, isStored: isStored, in: self)
    let isAdded = state.withLock { state in
      guard state.byGeneration[group.generation] == nil, !state.isClosed else { return false }
      state.supervisors.append(new)
      state.byGeneration[group.generation] = new
      state.byName[group.name, default: []].append(new)
      return true
    }
    if isAdded { unstarted.continuation.yield(new) }
  }

  /// Removes a deleted replica from the list. Its record may already ask for a new one.
  func forget(_ supervisor: ReplicaSupervisor) {
    let group = supervisor.group
    state.withLock { state in
      state.supervisors.removeAll { $0 === supervisor }
      state.byGeneration[group.generation] = nil
      state.byName[group.name]?.removeAll { $0 === supervisor }
      if state.byName[group.name]?.isEmpty == true { state.byName[group.name] = nil }
    }
    didVisit(group)
    directoryDidChange(group.name)
  }

  /// Keeps the host from being ready until its replicas vote, after which another host can stop. It
  /// gives up on those that have failed, and on groups whose leaders add none for a long time.
  private func waitForVoters() async throws {
    try await wait(isLimited: false) { state.withLock { $0.hasEverCaughtUp } ? nil : "" }
    var (pending, lastProgress) = (directory.withLock { $0.groups.map(\.identity) }, loop.now)
    while loop.now - lastProgress < electionTimeout * 20 {
      let previous = exchange(&pending, with: [])
      for group in previous {
        let (record, supervisor) = (view(of: group)?.record, supervisor(of: group.generation))
        guard let record, !record.isDeleted, record.hosts.contains(configuration.id),
          supervisor?.failure == nil, supervisor?.isDisabled != true
        else { continue }
        if let node = supervisor?.openNode, let status = try? await node.status() {
          if status.configuration.configuration.isVoter(status.id),
            status.configuration.index <= status.commit,
            status.configuration.configuration[status.id]?.incarnation
              == supervisor?.replica?.state.withLock({ $0.identity?.incarnation })
          {
            continue
          }
          if status.leader != nil, await [.joining, .catchingUp].contains(node.readiness().reason) {
            lastProgress = loop.now
          }
        }
        pending.append(group)
      }
      guard let first = pending.first else { break }
      if pending.count < previous.count { lastProgress = loop.now }
      state.withLock {
        $0.unjoined = "\(pending.count) replicas do not vote yet, such as \(first.name)"
      }
      try await pause(for: electionTimeout / 15 + .microseconds(200) * pending.count)
    }
    state.withLock { $0.unjoined = nil }
  }

  func didVisit(_ group: GroupIdentity) { state.withLock { _ = $0.unvisited?.remove(group) } }

  func didFail(_ group: GroupIdentity, _ error: any Error) {
    logger(for: group).error("replica failed", metadata: ["error": "\(error)"])
    publish(.failed(group, error), about: group)
    if group == .directory, (error as? NodeError)?.isContradicted == true { recordRollback() }
    if group == .directory, supervisors.count == 1 { stop(error) }
  }

  func publish(_ event: GroupEvent, about group: GroupIdentity) {
    if group != .directory { events.publish(event) }
  }

  func linkChanged(to host: NodeID, isUp: Bool) {
    logger.info(isUp ? "host connected" : "host disconnected", metadata: ["peer": "\(host)"])
    for supervisor in supervisors {
      supervisor.replica?.linkChanged(to: host, isUp: isUp)
      if view(of: supervisor.group)?.record?.isSettled == false { supervisor.signal() }
    }
  }

  /// Call this on a lane, because the application may open a database.
  func makeNode(of group: GroupIdentity, hasLog: Bool) throws -> ClusterNode {
    guard !isClosed else { throw GroupError.stopped }
    var node = configuration.node
    node.members = [node.id: GroupSessions.address(of: node.id).address]
    (node.directory, node.logger, node.metrics) = (
      disk.path(of: group), logger(for: group), NOOPMetricsHandler.instance
    )
    node.options.raft.hasFailureDetector = true
    guard group != .directory else { return try makeDirectoryNode(node, hasLog: hasLog) }
    (node.group, node.clusterName) = (group, group.name)
    let result = try factory(node)
    let used = result.configuration
    guard used.group == group, used.id == node.id, used.directory == node.directory,
      used.clusterName == group.name, used.members == node.members, result.outcome == nil
    else {
      throw NodeError(
        code: .invalidOptions,
        message: "create a new node from the configuration in each call, and keep its ID, "
          + "directory, members and cluster name")
    }
    return result
  }

  private func makeDirectoryNode(_ template: NodeConfiguration, hasLog: Bool) throws -> ClusterNode
  {
    let isLost = !hasLog && (supervisors.count > 1 || disk.has(.joined))
    guard !isLost || configuration.hosts.count > 1 else {
      throw LogError(
        .corrupt,
        "the log in \(template.directory) is missing; list the other hosts to copy it from them, or "
          + "import the groups into a new host")
    }
    if isLost { state.withLock { $0.isRejoining = true } }
    var node = template
    for host in configuration.hosts.keys.sorted() where host != node.id {
      let address = GroupSessions.address(of: host).address
      if configuration.joinsCluster || isLost {
        node.join.append(address)
      } else {
        node.members[host] = address
      }
    }
    // The application's limits are meant for its own commands.
    node.options.engine.entryBytesMax = EngineOptions().entryBytesMax
    node.options.engine.bytesMax = nil
    // Changes and lists wait for the replay of this log.
    node.options.snapshots = node.options.snapshots ?? SnapshotPolicy()
    node.options.snapshots!.entries = min(node.options.snapshots!.entries ?? .max, 10_000)
    return ReplicatedStateMachine(
      DirectoryMachine(runtime: self), codec: .json, configuration: node)
  }

  /// Describes the result of a restore or a quorum recovery. Call this on a lane.
  func source(at path: String, for name: String) throws -> GroupRecord.Source {
    var recovery: NodeRecovery?
    let log = try platform.directory(at: path, create: false).map {
      try NodeOpener.dryRun($0, recovery: &recovery).opened
    }
    let members = (recovery?.configurations.last ?? recovery?.snapshot?.info.configuration)?
      .configuration.members
    guard recovery?.lossRecord == nil else {
      throw GroupError(.invalidRequest, "\(path) has lost entries; restore or recover it again")
    }
    guard let log, log.clusterName == ClusterName(name), members?.map(\.id) == [configuration.id]
    else {
      throw GroupError(
        .invalidRequest,
        "\(path) must contain a cluster named \(name) whose only member is node \(configuration.id); "
          + "restore or recover it with that name and ID")
    }
    let replica = GroupRecord.Replica(
      host: configuration.id, incarnation: .init(log.manifest.incarnation))
    return GroupRecord.Source(path: path, groupID: .init(log.manifest.group), replica: replica)
  }

  // MARK: The directory group

  /// Returns what the directory says about a group, or nil if this host's copy may be too old to act on.
  func view(of group: GroupIdentity) -> (record: GroupRecord?, isIssued: Bool)? {
    try? readDirectory {
      ($0.record(of: group), $0.hasIssued(group))
    }
  }

  func isImporting(_ group: GroupIdentity) -> Bool {
    directory.withLock { $0.record(of: group)?.source != nil }
  }

  /// Whether a stored group is known not to be one of this cluster.
  func isForeign(_ group: GroupIdentity) -> Bool {
    directory.withLock { $0.isForeign(group) } || view(of: group)?.isIssued == false
  }

  /// Returns the error of a stored group with this name that the directory does not know.
  func foreignReplica(named name: String) -> LogError? {
    supervisors(named: name).first { isForeign($0.group) }.map {
      LogError(
        .foreign,
        "the hosts have no record of \(disk.path(of: $0.group)); move it away, restart the host, and "
          + "recover and import the group if it is needed")
    }
  }

  /// Why this host may be an old copy of itself: the directory group has not updated it, although that
  /// works or has found it to be inconsistent.
  var doubt: String? {
    guard !state.withLock({ $0.hasEverCaughtUp }),
      network.loads.values.contains(where: \.hasDirectoryLeader)
        || state.withLock({ $0.isRolledBack })
    else { return nil }
    return
      "this host lacks the current list of groups; if that persists although a majority of the hosts "
      + "runs and the disk has space, move \(disk.path(of: .directory)) away and restart the host"
  }

  /// The doubt must outlast the log of the directory group, which the operator moves away.
  func recordRollback() {
    let isSelfConfirmed = state.withLock {
      $0.isRolledBack = true
      return $0.isSelfConfirmed
    }
    guard isSelfConfirmed else { return hostLane.submit { [self] in saveMarkers() } }
    // The old groups may already be serving.
    hostLane.submit { [disk] in try? disk.set(.rolledBack) }
    stop(
      NodeError(
        code: .inconsistent,
        message: "this host is an old copy, from before other hosts joined; move "
          + "\(disk.path(of: .directory)) away, list the other hosts and restart it. If they have "
          + "no majority, recover each group and import it on a new host"))
  }

  var isRemoved: Bool { state.withLock { $0.isRemoved } }

  /// Stops the replicas. Together with other removed hosts, they could serve a deleted group.
  func recordRemoval() {
    guard !state.withLock({ exchange(&$0.isRemoved, with: true) }) else { return }
    logger.notice("host removed; stop it")
    hostLane.submit { [disk] in try? disk.set(.removed) }
    for supervisor in supervisors { supervisor.signal() }
  }

  /// Throws unless this host's copy has been current.
  func readDirectory<Value: Sendable>(_ body: (GroupDirectory) -> Value) throws -> Value {
    try directory.withLock { directory in
      guard state.withLock({ $0.hasCaughtUp }) else { throw directoryFailure }
      return body(directory)
    }
  }

  var directoryFailure: any Error {
    supervisor(of: 0)?.failure ?? ReplicatedLogError(.stopped, "it is not running on this host")
  }

  /// Alerts the replicas with this name, or all replicas, and adds those that are missing.
  func directoryDidChange(_ name: String?) {
    guard state.withLock({ $0.hasCaughtUp }) else { return }
    let records = directory.withLock { state in
      name.map { state.records[$0].map { [$0] } ?? [] } ?? state.groups
    }
    for record in records
    where record.isDeleted
      ? record.incarnation(on: configuration.id) != nil : record.involves(configuration.id)
    {
      supervise(record.identity)
    }
    for supervisor in name.map(supervisors(named:)) ?? supervisors { supervisor.signal() }
  }

  func directoryDidStop() {
    directory.withLock { directory in
      state.withLock { $0.hasCaughtUp = false }
      directory = GroupDirectory()
    }
  }

  func directoryNode() throws -> ReplicatedStateMachine<DirectoryMachine> {
    if let node = supervisor(of: 0)?.node as? ReplicatedStateMachine<DirectoryMachine> {
      return node
    }
    throw directoryFailure
  }

  /// Waits until `directory` has all changes that were committed before the call.
  func catchUp() async throws {
    try await wait {
      supervisor(of: 0)?.node == nil && supervisor(of: 0)?.failure == nil
        ? "the host is starting" : nil
    }
    let node = try directoryNode()
    let stored = state.withLock { $0.hasCaughtUp ? [] : $0.supervisors.map(\.group) }
    try await node.read { _ in }
    guard let status = try await node.status() else { throw directoryFailure }
    let isAlone = status.members.allSatisfy {
      $0.id == status.id || !status.configuration.configuration.isVoter($0.id)
    }
    let isOldCopy = state.withLock {
      if !$0.hasCaughtUp || !isAlone { $0.isSelfConfirmed = isAlone }
      return $0.isSelfConfirmed && $0.isRolledBack
    }
    if isOldCopy {
      recordRollback()
      throw GroupError.stopped
    }
    if directory.withLock({ $0.hosts.isEmpty }) {
      let hosts = status.members.map {
        GroupDirectory.Host(id: $0.id, address: configuration.hosts[$0.id] ?? "")
      }
      try await perform(.initialize(hosts: hosts, tag: UInt32(loop.nextRandom() >> 44) | 1 << 19))
    }
    if let serial = stored.last(where: { !isForeign($0) })?.serial,
      serial > directory.withLock({ $0.lastSerial })
    {
      try await perform(.skip(serial: serial))
    }
    // This keeps a host that loses the log from founding another cluster.
    if !disk.has(.joined) { try? await hostLane.perform { [disk] in try disk.set(.joined) } }
    // A node that has stopped since then takes its state with it.
    let isFirst = try state.withLock { state in
      guard node.outcome == nil else {
        throw GroupError(.unavailable, "the directory group has stopped on this host")
      }
      (state.hasEverCaughtUp, state.isRolledBack) = (true, false)
      return !exchange(&state.hasCaughtUp, with: true)
    }
    if isFirst { directoryDidChange(nil) }
    // Hosts that only the configuration lists get the time to report a rollback.
    if !isAlone || configuration.hosts.count == 1 { opening.succeed(()) }
  }

  /// Returns the generation of the command's group. With `retries`, the command survives a change of
  /// leader, and is still applied only once.
  @discardableResult
  func perform(_ command: GroupDirectory.Command, retries: Bool = false) async throws -> UInt64? {
    let key = retries ? String(loop.nextRandom(), radix: 36) : nil
    let output = try await directoryNode().perform(command, idempotencyKey: key)
    if let code = output.code { throw GroupError(.init(description: code), output.message ?? "") }
    return output.generation
  }

  func change(_ group: GroupIdentity, _ change: GroupDirectory.Change, retries: Bool = false)
    async throws
  {
    try await perform(.change(group.name, generation: group.generation, change), retries: retries)
  }

  // MARK: Status

  func record(_ problem: Readiness?) {
    guard state.withLock({ exchange(&$0.problem, with: problem) })?.reason != problem?.reason else {
      return
    }
    guard let problem else { return logger.info("host has recovered") }
    logger.warning("host is not ready", metadata: ["reason": "\(problem)"])
  }

  var readiness: Readiness {
    if case .failure(let error)? = ending.currentResult { return Readiness(.halted, "\(error)") }
    guard ending.currentResult == nil else { return .shuttingDown }
    let (problem, unvisited, isNew) = state.withLock {
      ($0.problem, $0.unvisited?.count, !$0.hasCaughtUp && $0.supervisors.count < 2)
    }
    if isRemoved { return .removed }
    if let problem { return problem }
    if let error = supervisor(of: 0)?.failure {
      return Readiness(.halted, (doubt.map { "\($0). The cause: " } ?? "") + "\(error)")
    }
    if let unvisited, unvisited > 0 {
      return Readiness(.starting, "\(unvisited) groups have yet to start")
    }
    let hosts = directory.withLock { $0.hosts.map(\.id) }
    if state.withLock({ $0.isRejoining && !$0.hasCaughtUp }) {
      return Readiness(
        .joining, "the list of groups was lost, and a majority of the hosts must supply it")
    }
    if isNew {
      return configuration.joinsCluster
        ? Readiness(.joining, "this host is not a member; call addHost on another host") : .starting
    }
    if let doubt { return Readiness(.catchingUp, doubt) }
    if let unjoined = state.withLock({ $0.hasEverCaughtUp ? $0.unjoined : nil }) {
      return Readiness(.joining, unjoined)
    }
    guard hosts.count > 1, network.loads.isEmpty else { return .ready }
    return Readiness(.noQuorum, "no other host is reachable; check the network in both directions")
  }

  var status: HostStatus {
    let replicas = supervisors.dropFirst().map { supervisor in
      let view = supervisor.replica?.state.withLock {
        (isAsleep: $0.isAsleep, leadership: $0.leadership)
      }
      let failure = supervisor.failure
      let state: HostStatus.Replica.State =
        if failure != nil {
          .failed
        } else if let view, view.leadership != nil {
          view.isAsleep ? .asleep : .awake
        } else {
          supervisor.isDisabled ? .disabled : .starting
        }
      return HostStatus.Replica(
        group: supervisor.group, state: state, leadership: failure == nil ? view?.leadership : nil,
        failure: failure)
    }
    var counts = network.loads.mapValues(\.leaderCount)
    let own = replicas.count { $0.leadership?.isLeader == true }
    counts[configuration.id] = own
    let hosts = directory.withLock { $0.hosts }.map {
      HostStatus.Host(
        id: $0.id, address: $0.address, isDraining: $0.isDraining, leaderCount: counts[$0.id])
    }
    return HostStatus(
      hosts: hosts, replicas: replicas, leaderCount: own,
      diskBytes: budget.withLock { $0.usedBytes })
  }
}
