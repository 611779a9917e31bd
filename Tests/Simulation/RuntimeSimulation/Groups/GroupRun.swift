import LogFormat
import Logging
import Raft
import RaftLog
import RaftLogTesting
import RaftSimulation
import SimulatedIO

/// One run of `GroupExplorer`.
///
/// - Each generation of a group has its own `RuntimeOracle`.
/// - A group serves nothing once its deletion has returned, or once its name has a newer group.
/// - A group disappears, and a replica fails, only if an action has caused that.
final class GroupRun<Machine: StateMachineProtocol>: @unchecked Sendable
where Machine.Command == [Int], Machine.Output == Int {
  typealias Workload = StateMachineWorkload<Machine>
  typealias Host = GroupHost<Workload.Node>

  final class Group: @unchecked Sendable {
    let oracle: RuntimeOracle
    let workload: Workload
    var archive: ArchiveSimulation?
    var importedCount = 0
    var (isRetired, hasSettled, hasLostReplica) = (false, false, false)

    init(_ oracle: RuntimeOracle, _ workload: Workload) {
      (self.oracle, self.workload) = (oracle, workload)
    }
  }

  let oracle: RuntimeOracle
  var counts = EventCounts()
  var random: SplitMix64
  private(set) var hosts: TestHosts<Workload.Node>!
  private(set) var groups: [GroupIdentity: Group] = [:]
  /// The hosts that have not been removed.
  private(set) var members: [NodeID] = []
  var restartTimes: [NodeID: Duration] = [:]
  /// The hosts whose disks have had a fault.
  var faultyHosts: Set<NodeID> = []
  var deletedNames: Set<String> = []
  /// The key is the name of an empty file that marks the directory.
  var imports: [String: Import] = [:]
  let balancesLeaders: Bool
  private let plan: RuntimePlan
  /// If so, each group has three members, of which it loses one at most.
  let losesReplicas: Bool
  private let makeWorkload: (Programs, UInt64) -> Workload
  private var destroyed: [(host: NodeID, path: String)] = []
  private var unfinished: [String] = []
  private(set) var hasLoad = true, hasFilledDisk = false
  private var hasLostDirectory = false
  private let names = ["a", "A", "b"]

  init(
    _ plan: RuntimePlan, _ oracle: RuntimeOracle, losesReplicas: Bool, seed: UInt64,
    _ workload: @escaping (Programs, UInt64) -> Workload
  ) {
    (self.plan, self.oracle, self.losesReplicas) = (plan, oracle, losesReplicas && plan.nodes > 2)
    (random, makeWorkload, balancesLeaders) = (
      SplitMix64(seed: seed), workload, seed.isMultiple(of: 2)
    )
  }

  func run(_ actions: [GroupExplorer.Action]) throws {
    hosts = try TestHosts(hosts: plan.nodes, seed: 0, in: oracle.world) { [unowned self] in
      makeHost($0)
    }
    members = hosts.hosts
    defer {
      (hasLoad, members) = (false, [])
      for host in hosts.hosts { hosts.kill(host) }
      hosts.advance(by: .seconds(10))
      hosts = nil
    }
    for client in 1...plan.clients {
      start("client \(client)") { [self] random in while hasLoad { await runClient(&random) } }
    }
    for action in actions {
      try advance(to: action.time)
      try perform(action)
    }
    hasLoad = false
    for group in groups.values { group.archive?.endFaults() }
    hosts.heal()
    hosts.setRoundTripDelay(.zero)
    for host in members {
      hosts.setWriteDelay(.zero, of: host)
      hosts.platform(of: host).capacity = nil
      for disk in hosts.platform(of: host).disks.values { disk.clearFaults() }
    }
    // The documented remedy for a replica that cannot start.
    for (host, path) in destroyed {
      hosts.kill(host)
      if hosts[disksOf: host][path]?.state.entries["destroyed"] != nil {
        hosts[disksOf: host][path] = nil
      }
    }
    try finishTasks()
    try checkIdleHosts()
    for group in groups.sorted(by: { $0.key.generation < $1.key.generation }) {
      group.value.oracle.checkHistory()
    }
  }

  private func makeHost(_ defaults: HostConfiguration) -> Host {
    var configuration = defaults
    configuration.options = plan.options
    configuration.options.raft.heartbeatInterval = defaults.options.raft.heartbeatInterval
    configuration.options.raft.electionTimeout = defaults.options.raft.electionTimeout
    configuration.options.raft.electionTimeoutMax = .seconds(6)
    configuration.options.scrubCycle? *= 20
    configuration.options.engine.reserveBytes = 0
    (configuration.balancesLeaders, configuration.logger) = (balancesLeaders, oracle.logger)
    let host = Host(configuration) { [unowned self] in
      var node = $0
      let group = self[node.group!]
      node.logger = group.oracle.logger
      let files = hosts.platform(of: node.id).disks[node.directory]?.state.entries ?? [:]
      if files[ManifestHeader.names[0]] == nil { group.workload.deleteDatabase(of: node.id) }
      for restored in files.keys.compactMap({ imports.removeValue(forKey: $0) }) {
        counts[GroupExplorer.Event.restore] += 1
        group.importedCount = restored.count
        group.archive?.checker.inherit(
          from: restored.source.archive!.checker, through: restored.index)
      }
      group.archive?.configure(&node)
      return group.workload.makeNode(node)
    }
    // The first hosts are created before `hosts` is set.
    SimulatedTasks(in: oracle.world).start { [self, events = host.events] in
      for await case .failed(let group, let error) in events {
        counts[GroupExplorer.Event.failure] += 1
        if let imported = groups[group], imported.importedCount > 0,
          imported.workload.deleteRestoredDatabase(of: defaults.id, after: error)
        {
          continue
        }
        if !faultyHosts.contains(defaults.id) {
          oracle.recordViolation("\(group) failed on host \(defaults.id): \(error)")
        }
      }
    }
    return host
  }

  subscript(id: GroupIdentity) -> Group {
    if let group = groups[id] { return group }
    let earlier = groups.filter { $0.key.name == id.name && $0.key.generation < id.generation }
    counts[earlier.isEmpty ? GroupExplorer.Event.creation : .reuse] += 1
    for group in earlier.values { group.isRetired = true }
    // An imported group has the registers of its source, so its clients use others.
    let child = RuntimeOracle(of: "\(id)", firstKey: 1000 * groups.count, in: oracle)
    let group = Group(child, makeWorkload(Programs(child, version: 2), random.next()))
    if plan.archives {
      group.archive = ArchiveSimulation(child, keepsAll: true, seed: random.next())
    }
    if hasLoad {
      group.archive?.startFaults { [unowned self] in
        hosts.platform(of: $0).stalls[id.name, default: [:]][.archive] = $1
      }
    }
    groups[id] = group
    return group
  }

  func mayBeDeleted(_ group: GroupIdentity) -> Bool { deletedNames.contains(group.name) }

  // MARK: Time

  func start(_ name: String, _ body: @escaping @Sendable (inout SplitMix64) async throws -> Void) {
    unfinished.append(name)
    hosts.start { [self, seed = random.next()] in
      var random = SplitMix64(seed: seed)
      do { try await body(&random) } catch { oracle.note("\(name) failed: \(error)") }
      unfinished.remove(at: unfinished.firstIndex(of: name)!)
    }
  }

  /// Repeats `body` on random hosts until it succeeds.
  func retry(_ name: String, _ body: @escaping @Sendable (Host) async throws -> Bool) {
    start(name) { [self] random in
      while !members.isEmpty {
        do {
          if try await body(hosts[random.pick(members)]) { return }
        } catch { oracle.note("\(name) failed: \(error)") }
        try await hosts.sleep(for: .milliseconds(500))
      }
    }
  }

  func finishTasks() throws {
    // A move waits for five minutes if a lost replica has left a gap in the archive.
    let mayWait = plan.archives && groups.values.contains(where: \.hasLostReplica)
    try require("the end of \(unfinished)", within: .seconds(mayWait ? 420 : 120)) {
      unfinished.isEmpty
    }
  }

  func require(_ name: @autoclosure () -> String, within limit: Duration, _ isDone: () -> Bool)
    throws
  {
    try advance(to: hosts.now + limit, orUntil: isDone)
    if !isDone() { oracle.recordViolation("no progress: waited \(limit) for \(name())") }
  }

  /// Runs the simulation, and restarts each stopped host after a random delay.
  func advance(to time: Duration, orUntil isDone: () -> Bool = { false }) throws {
    while hosts.now < time, oracle.isPassing, !isDone() {
      hosts.advance(by: min(.milliseconds(100), time - hosts.now))
      if oracle.world.hasDroppedEvent {
        oracle.recordViolation("no progress: the clock stands still")
      }
      for id in groups.keys.sorted(by: { $0.generation < $1.generation }) where hasLoad {
        self[id].archive?.disturb()
      }
      if let error = hosts.nodeFailure, faultyHosts.isEmpty { throw error }
      for host in members where !hosts.isUp(host) {
        let time = restartTimes[host] ?? hosts.now + random.delay(below: .seconds(12))
        restartTimes[host] = hosts.now < time ? time : nil
        guard hosts.now >= time else { continue }
        try hosts.restart(host)
        // This replica starts after the links have come up.
        hosts.platform(of: host).stalls[random.pick(names)] = [
          .background: oracle.world.now + 1_500_000_000
        ]
      }
    }
  }

  // MARK: Actions

  private func runClient(_ random: inout SplitMix64) async {
    let (host, name) = (hosts[random.pick(members)], random.pick(names))
    if let node = try? await host.group(name), let id = node.configuration.group {
      if host.status()?.replicas.contains(where: { $0.group == id && $0.state == .asleep }) == true
      {
        counts[GroupExplorer.Event.wakeUp] += 1
      }
      for _ in 0...random.next(below: 4) where hasLoad {
        let (group, wasRetired) = (self[id], self[id].isRetired)
        let call = group.oracle.beginRandomCall(&random)
        let key = random.oneIn(2) ? "\(random.next())" : nil
        let outcome = await group.workload.perform(call, key: key, on: node, group.oracle)
        group.oracle.end(call, outcome)
        guard case .completed = outcome else { break }
        counts[GroupExplorer.Event.operation] += 1
        if wasRetired { oracle.recordViolation("\(id) served a request after its deletion") }
      }
    }
    try? await hosts.sleep(for: random.delay(below: .seconds(6)))
  }

  private func perform(_ action: GroupExplorer.Action) throws {
    var random = SplitMix64(seed: action.seed)
    let (id, other, name) = (random.pick(members), random.pick(members), random.pick(names))
    let size = losesReplicas ? 3 : random.pick([1, 2, 3, 3, 3, 5])
    let chosen = Set(members.shuffled(using: &random).prefix(size))
    let (host, platform) = (hosts[id], hosts.platform(of: id))
    let end = oracle.world.now + UInt64(random.delay(below: .seconds(12)) / .nanoseconds(1))
    let replica = host.status()?.replicas.last { $0.group.name == name }?.group
    let path = "\(platform.path)/\(replica ?? .directory)"
    oracle.recordAction(
      "\(action.kind): hosts \(id) and \(other), group \(name), members \(chosen.sorted())")
    switch action.kind {
    case .crash: hosts.kill(id)
    case .powerCut: hosts.cutPower(of: id)
    case .blackout: members.forEach(hosts.cutPower)
    case .gracefulRestart: host.stop()
    case .isolate: hosts.isolate(id)
    case .separate:
      for a in chosen {
        for b in members where !chosen.contains(b) || (a, b) == (id, other) {
          oracle.world.separate(a, from: b)
        }
      }
    case .heal: hosts.heal()
    case .stallLink: platform.host.stallLink(to: other, until: end)
    case .dropConnection: platform.host.resetConnections(to: hosts.platform(of: other).host)
    case .setRoundTrip: hosts.setRoundTripDelay(random.delay(below: .milliseconds(400)))
    case .setWriteLatency: hosts.setWriteDelay(random.delay(below: .milliseconds(400)), of: id)
    case .stallLane:
      platform.stalls[replica?.name ?? "", default: [:]][random.pick(HostLane.essential)] = end
    case .fillDisk:
      hasFilledDisk = true
      faultyHosts.insert(id)
      platform.capacity = platform.disks.values.reduce(random.pick([0, 100_000])) {
        $0 + $1.usedBytes
      }
    case .stepClock:
      platform.host.setWallClockError(milliseconds: random.pick([-30, 0, 30]) * 86_400_000)
    case .failSync:
      faultyHosts.insert(id)
      platform.disks[path]?.failNextSync()
    case .loseReplica where id == other:
      guard losesReplicas, let replica, self[replica].hasSettled, hosts.hosts.count == plan.nodes,
        !exchange(&hasLostDirectory, with: true)
      else { break }
      hosts.kill(id)
      if hosts[disksOf: id][path] != nil { hosts[disksOf: id]["\(platform.path)/directory"] = nil }
    case .loseReplica:
      guard losesReplicas, let replica, self[replica].hasSettled,
        !exchange(&self[replica].hasLostReplica, with: true)
      else { break }
      counts[GroupExplorer.Event.loss] += 1
      faultyHosts.insert(id)
      hosts.kill(id)
      let wreck = DiskImage(files: [(ManifestHeader.names[0], [1]), ("destroyed", [])])
      hosts[disksOf: id][path] = random.oneIn(2) ? nil : SimulatedDisk(wreck.state)
      destroyed.append((id, path))
    case .corruptReplica:
      start("corruption") { [self] in try await corruptReplica(of: name, on: id, &$0) }
    case .moveDuringOutage:
      let others = losesReplicas || chosen == [id] ? chosen : chosen.subtracting([id])
      start("writes to \(name)") { [self] in
        try await moveDuringOutage(name, from: id, to: others, &$0)
      }
    case .restore:
      start("restore of \(name)") { [self] in
        try await restore(
          name, on: id, members: Set([id] + chosen.subtracting([id]).sorted().prefix(size - 1)),
          seed: $0.next())
      }
    case .create:
      // Two hosts race for the name.
      for (host, members) in [(host, chosen), (hosts[other], Set(members.suffix(size)))] {
        start("creation of \(name)") { [self] _ in
          let placement = try await host.provision(name, members: members)
          if placement.isSettled {
            self[placement.group].hasSettled = true
          } else {
            counts[GroupExplorer.Event.partialCreation] += 1
          }
        }
      }
    case .delete:
      deletedNames.insert(name)
      start("deletion of \(name)") { [known = groups.filter { $0.key.name == name }] _ in
        try await host.delete(name)
        for group in known.values { group.isRetired = true }
        if id != other { try await host.provision(name, members: chosen) }
      }
    case .move:
      start("move of \(name)") { [self] _ in
        try await host.setMembers(of: name, to: chosen)
        counts[GroupExplorer.Event.move] += 1
      }
    case .replaceHost: if hosts.hosts.count == plan.nodes { try replace(id) }
    case .snapshot: start("snapshot") { _ in try await host.group(name)?.takeSnapshot() }
    case .compareReplicas:
      start("comparison") { [oracle] _ in
        guard let result = try await host.group(name)?.verifyReplicas(), !result.differing.isEmpty
        else { return }
        oracle.recordViolation("the replicas of \(name) differ: \(result)")
      }
    }
  }

  private func replace(_ old: NodeID) throws {
    let new = NodeID(plan.nodes + 1)
    try hosts.join(new)
    members.append(new)
    retry("replacement of host \(old)") { [self] host in
      do throws(GroupError) {
        // A sole host cannot replace itself, so it lets the new one in.
        if plan.nodes == 1 { try await host.addHost(new, at: hosts.address(of: new)) }
        try await host.replaceHost(old, with: new, at: hosts.address(of: new))
      } catch {
        guard error.message.hasPrefix("no host can take") else { throw error }
        return true
      }
      counts[GroupExplorer.Event.replacement] += 1
      members.removeAll { $0 == old }
      hosts.kill(old)
      return true
    }
  }
}
