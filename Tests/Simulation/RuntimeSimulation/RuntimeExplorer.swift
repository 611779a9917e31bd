import LogFormat

/// Runs the production runtime with concurrent clients under random faults, and checks
/// linearizability and liveness.
///
/// The seed determines the entire run. With an odd seed, the nodes also archive continuously.
package struct RuntimeExplorer {
  package static let defaultSteps = 20

  package let plan: RuntimePlan
  package let actions: [RuntimeAction]
  private let clusterSeed: UInt64

  /// Prepares a run with `steps` actions before the liveness phase. The seed selects the kind of
  /// the clients, unless `clientKind` is set. Runs with an odd seed archive their log.
  package init(
    seed: UInt64, steps: Int = defaultSteps, clientKind: RuntimePlan.ClientKind? = nil,
    alwaysArchives: Bool = false
  ) {
    var random = SplitMix64(seed: seed)
    plan = RuntimePlan(
      &random, clientKind: clientKind, archives: alwaysArchives || !seed.isMultiple(of: 2))
    clusterSeed = random.next()
    var time = Duration.zero
    actions = (0..<steps).map { [plan] _ in
      time += random.delay(below: .milliseconds(500))
      return RuntimeAction(kind: random.pick(plan.kinds), time: time, seed: random.next())
    }
  }

  /// Performs all actions or a subset of them, and passes a description of each event to `trace`.
  package func run(_ subset: [RuntimeAction]? = nil, trace: ((String) -> Void)? = nil)
    -> RuntimeRunResult
  {
    let oracle = RuntimeOracle(seed: clusterSeed, trace: trace)
    func run<Clients: Workload>(_ workload: Clients) throws {
      try RuntimeCluster(plan, workload, oracle, seed: ~clusterSeed)
        .run(subset ?? actions, until: actions.last?.time ?? .zero)
    }
    do {
      switch plan.clientKind {
      case .redis: try run(RedisWorkload(RedisServers(plan, oracle), seed: clusterSeed))
      case .streams:
        try run(StreamWorkload(plan, oracle, seed: clusterSeed &+ 1))
      case .inMemory: try run(StateMachineWorkload<Registers>())
      case .persistent: try run(StateMachineWorkload<RegisterDatabase>(seed: clusterSeed &+ 1))
      case .log: try run(LogWorkload(usesPolicies: clusterSeed.isMultiple(of: 3)))
      }
    } catch {
      oracle.recordViolation("a node failed to start: \(error)")
    }
    return oracle.result
  }

  /// Shrinks a failing run by removing the actions that are not needed for the failure.
  package func shrunk() -> [RuntimeAction] {
    var kept = actions
    for index in actions.indices.reversed() {
      var candidate = kept
      candidate.remove(at: index)
      if run(candidate).violation != nil { kept = candidate }
    }
    return kept
  }
}
