import LogFormat
import RaftLog
import RaftLogTesting
import SimulatedIO

/// One simulation run: a `TestCluster`, its clients, and a supervisor that restarts stopped nodes.
final class RuntimeCluster<Clients: Workload>: @unchecked Sendable {
  let plan: RuntimePlan
  let workload: Clients
  let oracle: RuntimeOracle
  let archive: ArchiveSimulation?
  private let times: TimeOracle
  let nodes: TestCluster<Clients.Node>
  /// The names of the tasks that have not finished.
  private(set) var unfinishedTasks: [String] = []
  /// Whether the clients may start new requests.
  private var hasLoad = true
  private var areDisksEnlarged = false
  /// The nodes whose disks are `diskFactor` times as large as planned.
  var largeDisks: [NodeID] = []
  var diskFactor = 4
  /// If set, `randomNode` chooses among these nodes instead of all.
  var clientTargets: [NodeID]?
  /// The number of crashes that `advance` has yet to cause.
  private var pendingCrashes = 0
  /// A task adds the duration of its own faults to the time for which `waitForTasks` waits.
  var taskAllowance = Duration.zero
  private var restartTimes: [NodeID: Duration] = [:]
  private var random: SplitMix64

  var world: SimulatedWorld { oracle.world }
  var tasks: SimulatedTasks { nodes.tasks }
  /// The winner of the latest election, which may no longer be the leader.
  var lastLeader: NodeID? { oracle.leaders.max { $0.key < $1.key }?.value }

  init(_ plan: RuntimePlan, _ workload: Clients, _ oracle: RuntimeOracle, seed: UInt64) throws {
    (self.plan, self.workload, self.oracle) = (plan, workload, oracle)
    random = SplitMix64(seed: seed)
    let archive = plan.archives ? ArchiveSimulation(oracle, seed: seed &+ 2) : nil
    self.archive = archive
    let times = TimeOracle(plan, oracle, seed: seed &+ 3)
    self.times = times
    nodes = try TestCluster(nodes: plan.nodes, seed: seed, in: oracle.world) {
      var configuration = $0
      configuration.options = plan.options
      plan.disks?.configure(&configuration)
      // No virtual time passes while entries are applied, so only an empty slice can end.
      if seed % 5 == 0 { configuration.options.applyTimeSlice = .zero }
      configuration.logger = oracle.logger
      archive?.configure(&configuration)
      configuration.options.willApply = { [checkArchive = configuration.options.willApply] in
        checkArchive?($0)
        times.willApply($0)
      }
      // The Redis server waits for a leader itself.
      configuration.requestTimeout =
        workload is any RedisServerWorkload ? .zero : plan.leaderTimeout
      return workload.makeNode(configuration)
    }
    for node in nodes.nodes { didStart(node) }
  }

  func startTask(_ name: String, _ body: @escaping @Sendable () async -> Void) {
    unfinishedTasks.append(name)
    tasks.start { [self] in
      await body()
      unfinishedTasks.remove(at: unfinishedTasks.firstIndex(of: name)!)
    }
  }

  /// Runs the clients and performs the actions, and starts the liveness phase at `end`.
  func run(_ actions: [RuntimeAction], until end: Duration) throws {
    defer { shutdown() }
    startArchiveFaults()
    for client in 1...plan.clients {
      startTask("client \(client)") { [self, generator = self.random.split()] in
        var random = generator
        while hasLoad {
          await workload.runClient(on: self, &random)
          await pause(&random)
        }
      }
    }
    for action in actions {
      try advance(to: action.time)
      guard oracle.isPassing else { return }
      times.stepClocks(nodes.host)
      try perform(action)
    }
    try advance(to: end)
    hasLoad = false
    try converge()
    if oracle.isPassing { try workload.checkIdleCluster(self) }
    // An outage takes longer than the rest of the run, so most runs omit it.
    var random = self.random.split()
    if oracle.isPassing, random.oneIn(8) {
      try checkOutage(&random)
      try converge()
    }
    if oracle.isPassing, random.oneIn(4), try rollBackFollower(&random) { try converge() }
    if let fault = plan.persistentFault, oracle.isPassing {
      try checkProgress(under: fault)
    }
    try checkArchive()
    if oracle.isPassing { try checkQuiescence() }
    if oracle.isPassing { oracle.checkHistory() }
  }

  private func shutdown() {
    hasLoad = false
    archive?.endFaults()
    for node in nodes.nodes { kill(node) }
    // After a violation, tasks may still be running. Let them finish, so that they free the nodes.
    nodes.advance(by: .seconds(10))
    world.shutdown()
  }

  /// Returns a random node, with a preference for the leader.
  func randomNode(_ random: inout SplitMix64) -> NodeID {
    let node = random.pick(clientTargets ?? nodes.nodes)
    return random.oneIn(3) ? lastLeader ?? node : node
  }

  /// Waits between two requests of a client.
  func pause(_ random: inout SplitMix64) async {
    await tasks.sleep(for: random.delay(below: .milliseconds(200)))
  }

  /// Runs the simulation until the clock reaches `time`, a violation occurs, or `isDone` returns
  /// true. Meanwhile, restarts each stopped node after a random delay.
  func advance(to time: Duration, orUntil isDone: () -> Bool = { false }) throws {
    while nodes.now < time, oracle.isPassing, !isDone() {
      nodes.advance(by: min(.milliseconds(10), time - nodes.now))
      if let violation = world.protocolViolation { oracle.recordViolation(violation) }
      if world.hasDroppedEvent {
        oracle.recordViolation(
          "no progress: events schedule each other while the clock stands still")
      }
      for node in nodes.nodes where !nodes.isUp(node) {
        kill(node)
        if restartTimes[node]! <= nodes.now { try restart(node) }
      }
      if pendingCrashes > 0, nodes.nodes.allSatisfy(nodes.isUp), random.oneIn(20) {
        let kind = random.pick([RuntimeAction.Kind.crash, .powerCut, .blackout])
        try perform(RuntimeAction(kind: kind, time: nodes.now, seed: random.next()))
        pendingCrashes -= 1
      }
    }
  }

  // MARK: Stopping and restarting

  /// Crashes random nodes in quick succession, and returns when all are running again.
  func crashRepeatedly() async {
    // A smaller disk may have shrunk below the size of its files, and then no node can start on it.
    limitDisks(areEnlarged: true)
    pendingCrashes = 12
    while oracle.isPassing, pendingCrashes > 0 || !nodes.nodes.allSatisfy(nodes.isUp) {
      await tasks.sleep(for: .milliseconds(50))
    }
  }

  /// Ends a node's process, if it is running, and schedules its restart.
  ///
  /// If `closesSockets` is false, as in a power failure, the peers are not notified.
  func kill(_ node: NodeID, closesSockets: Bool = true) {
    guard nodes.host(of: node).isUp else { return }
    let wasDiskFull = nodes[diskOf: node].diskFullErrors > 0
    if wasDiskFull { oracle.count(.fullDisk) }
    switch nodes[node].outcome {
    case nil: break
    case .success: oracle.count(.cleanShutdown)
    case .failure(let error):
      oracle.note("node \(node) failed: \(error)")
      if workload.excuses(error, of: node) { break }
      if !wasDiskFull || (error as? NodeError)?.code == .inconsistent {
        oracle.recordViolation("node \(node) failed: \(error)")
      }
    }
    workload.disconnectClients(of: node)
    nodes.kill(node)
    if closesSockets { resetConnections(of: node) }
    restartTimes[node] = nodes.now + random.delay(below: .milliseconds(600))
  }

  /// Restarts a stopped node.
  func restart(_ node: NodeID) throws {
    oracle.note("restart node \(node)")
    resetConnections(of: node)
    try nodes.restart(node)
    didStart(node)
  }

  /// Removes the limits of all disks, or resets them to those of the plan.
  func limitDisks(areEnlarged: Bool) {
    areDisksEnlarged = areEnlarged
    for node in nodes.nodes { limitDisk(of: node) }
  }

  private func limitDisk(of node: NodeID) {
    let capacity = plan.disks?.capacity(of: node, isEnlarged: areDisksEnlarged)
    nodes[diskOf: node].capacity = capacity.map { largeDisks.contains(node) ? diskFactor * $0 : $0 }
  }

  func didStart(_ node: NodeID) {
    limitDisk(of: node)
    workload.didStart(nodes[node], on: nodes.host(of: node))
    times.set(nodes.host(of: node), of: node)
  }

  private func resetConnections(of node: NodeID) {
    for peer in nodes.nodes where peer != node {
      nodes.host(of: node).resetConnections(to: nodes.host(of: peer))
      nodes.host(of: peer).resetConnections(to: nodes.host(of: node))
    }
  }
}
