import LogFormat
package import RaftSimulation

/// Runs the production runtime with concurrent clients under random faults, and checks
/// linearizability and liveness.
///
/// `RuntimeOracle` checks the clients' history and the elections, and each `Workload` checks its
/// replies. No packet may violate the protocol, no node may fail unless its disk was full or
/// `Programs` excuses it, and a leadership transfer may succeed only if its target was elected.
/// After the last action, these methods of `RuntimeCluster` check liveness:
///
/// - `converge`: every request completes although clients have no timeouts, and every member
///   becomes ready, accepts a write, returns the same state and agrees in a comparison of replicas.
/// - `checkOutage`, in one run of eight: a disabled member is not ready, and ends its requests.
/// - `checkProgress`, in half of the runs: the cluster works under a fault that does not end.
/// - `checkArchive`, with an odd seed: the archive reaches the commit index and can be restored.
/// - `checkQuiescence`: the nodes come to rest.
///
/// A run also fails at any time if events schedule each other while the clock stands still, or if
/// `Watchdog` finds that one of them does not return.
///
/// The simulation does not corrupt disks. It does not run the TCP transport, the timeouts for slow
/// clients or the `RAFT` administration commands.
///
/// To add a fault, add a case to `RuntimeAction.Kind` and implement it in `RuntimeCluster.perform`.
/// Damage to the disk of a stopped node belongs in `RuntimeCluster.restart`. To add a workload,
/// implement `Workload`, and add a `RuntimePlan.ClientKind` to the plan's random choice and to
/// `perform` below. In both cases, count the effect with a new `RuntimeEvent`, which
/// `--require-coverage` then demands. A new kind changes the runs of existing seeds, so check that
/// the seeds of regression tests and mutants still reach their bugs.
package struct RuntimeExplorer: Explorer {
  package static let defaultSteps = 20
  package static var events: KeyValuePairs<String, [any SimulationEvent]> {
    ["coverage": RuntimeEvent.allCases]
  }

  package let plan: RuntimePlan
  package let actions: [RuntimeAction]
  private let seed: UInt64
  private let clusterSeed: UInt64
  private let trace: ((String) -> Void)?

  /// Prepares a run with `steps` actions before the liveness phase. The seed selects the kind of
  /// the clients, unless `clientKind` is set. Runs with an odd seed archive their log. `run`
  /// passes a description of each event to `trace`.
  package init(
    seed: UInt64, steps: Int = defaultSteps, clientKind: RuntimePlan.ClientKind? = nil,
    alwaysArchives: Bool = false, hasSmallDisks: Bool = false, trace: ((String) -> Void)? = nil
  ) {
    (self.seed, self.trace) = (seed, trace)
    var random = SplitMix64(seed: seed)
    plan = RuntimePlan(
      &random, clientKind: clientKind, archives: alwaysArchives || !seed.isMultiple(of: 2),
      hasSmallDisks: hasSmallDisks)
    clusterSeed = random.next()
    var time = Duration.zero
    actions = (0..<steps).map { [plan] _ in
      time += random.delay(below: .milliseconds(500))
      return RuntimeAction(kind: random.pick(plan.kinds), time: time, seed: random.next())
    }
  }

  package var summary: String { plan.summary }

  package func run() -> RunResult<RuntimeAction> { perform(actions, trace: trace, log: nil) }

  package func replay(_ subset: [RuntimeAction], log: ((String) -> Void)?) -> RunResult<
    RuntimeAction
  > {
    perform(subset, trace: nil, log: log)
  }

  private func perform(
    _ subset: [RuntimeAction], trace: ((String) -> Void)?, log: ((String) -> Void)?
  ) -> RunResult<RuntimeAction> {
    let oracle = RuntimeOracle(seed: clusterSeed, actions: subset, trace: trace, actionLog: log)
    func run<Clients: Workload>(_ workload: Clients) throws {
      try Watchdog.watch(oracle.world, seed: seed) {
        try RuntimeCluster(plan, workload, oracle, seed: ~clusterSeed)
          .run(subset, until: actions.last?.time ?? .zero)
      }
    }
    let programs = Programs(
      oracle, seed: clusterSeed &+ 7, changingUntil: actions.last?.time ?? .zero)
    do {
      switch plan.clientKind {
      case .streams where plan.disks != nil:
        try run(FullStreamsWorkload(plan, plan.disks!, oracle, seed: clusterSeed &+ 1))
      case .inMemory where plan.disks != nil:
        try run(FullStateWorkload(plan.disks!, oracle, seed: clusterSeed &+ 1))
      case .redis: try run(RedisWorkload(RedisServers(plan, oracle), seed: clusterSeed))
      case .streams:
        try run(StreamWorkload(plan, oracle, seed: clusterSeed &+ 1))
      case .inMemory: try run(StateMachineWorkload<Registers>(programs))
      case .persistent:
        try run(StateMachineWorkload<RegisterDatabase>(programs, seed: clusterSeed &+ 1))
      case .log: try run(LogWorkload(usesPolicies: clusterSeed.isMultiple(of: 3)))
      }
    } catch {
      oracle.recordViolation("a node failed to start: \(error)")
    }
    return oracle.result
  }
}
