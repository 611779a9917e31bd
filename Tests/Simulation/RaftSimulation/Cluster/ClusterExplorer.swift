import LogFormat
import LogStorage
import Raft
import RaftNode

/// Runs random requests and faults on a `Cluster` and checks safety and liveness.
///
/// `ClusterOracle` and `BeliefOracle` check every step. The cluster itself also checks that:
///
/// - A restarted node has all of its durable entries, or a loss record that covers them.
/// - A node sets a loss record only after a fault that justifies it (see `DamageAssessment`).
/// - No node compacts an entry at or after the committed start index, or leads without one.
/// - All data that a node reports as durable survives a power failure, which the cluster
///   occasionally applies to a copy of the node's disk.
///
/// Each run ends with the liveness phase, `Cluster.converge`. In a third of the runs, a minority
/// stays faulty during that phase. The cluster interprets the effects of `Node` itself, so that it
/// can crash between two disk steps. Only `RuntimeExplorer` covers `NodeDriver`.
///
/// To add a fault, add a case and a weight to `ClusterAction.Kind`, and implement it in
/// `Cluster.perform`. Count its effect with a new `ClusterFault` case, and check that
/// `--require-coverage` still passes.
package struct ClusterExplorer: Explorer {
  package static var events: KeyValuePairs<String, [any SimulationEvent]> {
    [
      "totals": ClusterStatistic.allCases, "faults": ClusterFault.allCases,
      "coverage": CoveragePoint.allCases,
    ]
  }

  package let plan: ClusterPlan
  /// The number of node steps before the liveness phase starts.
  package let steps: Int
  // Actions have their own seed, so that the cluster draws the same random numbers whether the
  // actions are generated or replayed.
  private let actionSeed: UInt64
  private let clusterSeed: UInt64

  package init(seed: UInt64, steps: Int) {
    var random = SplitMix64(seed: seed)
    self.steps = steps
    plan = ClusterPlan(&random)
    actionSeed = random.next()
    clusterSeed = random.next()
  }

  package var summary: String { plan.summary }

  package func run() -> RunResult<ClusterAction> { run(observer: nil) }

  /// Generates and performs random actions, reporting every node event to `observer`.
  package func run(observer: ClusterObserver?) -> RunResult<ClusterAction> {
    var random = SplitMix64(seed: actionSeed)
    let cluster = Cluster(plan, seed: clusterSeed, observer: observer)
    var actions: [ClusterAction] = []
    while cluster.steps < steps, cluster.oracle.violation == nil, !cluster.needsOperator {
      let action = ClusterAction(plan, after: actions.last?.time ?? 0, &random)
      actions.append(action)
      cluster.advance(to: action.time, stepsMax: steps)
      cluster.perform(action)
    }
    return finish(cluster, actions)
  }

  package func replay(_ actions: [ClusterAction], log: ((String) -> Void)?) -> RunResult<
    ClusterAction
  > {
    let cluster = Cluster(plan, seed: clusterSeed)
    for action in actions where cluster.oracle.violation == nil && cluster.steps < steps {
      if cluster.needsOperator { break }
      cluster.advance(to: action.time, stepsMax: steps)
      let member = cluster.perform(action)
      let target = member.map { " node \($0.id)" } ?? ""
      log?("\(action.time / 1_000_000) ms: \(action.kind)\(target)")
    }
    return finish(cluster, actions)
  }

  private func finish(_ cluster: Cluster, _ actions: [ClusterAction]) -> RunResult<ClusterAction> {
    if cluster.oracle.violation == nil { cluster.converge() }
    var result = RunResult(actions: actions)
    result.violation = cluster.oracle.violation.map {
      "at \(cluster.time / 1_000_000) ms, step \(cluster.steps): \($0)"
    }
    result.traceHash = cluster.traceHash
    result.counts = cluster.report
    result.counts.tally(.steps, cluster.steps)
    result.counts.tally(.seconds, Int((cluster.time + 500_000_000) / 1_000_000_000))
    result.counts.tally(.acknowledgements, cluster.oracle.acknowledgements)
    return result
  }
}
