import LogFormat
import LogStorage
import Raft
import RaftNode

/// The result of one simulation run.
package struct ClusterRunResult: Sendable {
  /// The time and description of the first violation, or `nil` if the run passed.
  package var violation: String?
  package var report: ClusterReport
  /// A hash of every step. The same seed and step count produce the same hash on every platform.
  package var traceHash: UInt64
  package var actions: [ClusterAction]
  /// One line of text per performed action. Only `ClusterExplorer.run(_:)` fills this in.
  package var actionLog: [String] = []
}

/// Runs random requests and faults on a `Cluster` and checks safety and liveness.
///
/// The seed determines the entire run.
package struct ClusterExplorer {
  package let seed: UInt64
  package let plan: ClusterPlan
  /// The number of node steps before the liveness phase starts.
  package let steps: Int
  // Actions have their own seed, so that the cluster draws the same random numbers whether the
  // actions are generated or replayed.
  private let actionSeed: UInt64
  private let clusterSeed: UInt64

  package init(seed: UInt64, steps: Int) {
    var random = SplitMix64(seed: seed)
    self.seed = seed
    self.steps = steps
    plan = ClusterPlan(&random)
    actionSeed = random.next()
    clusterSeed = random.next()
  }

  /// Generates and performs random actions, reporting every node event to `observer`.
  package func run(observer: ClusterObserver? = nil) -> ClusterRunResult {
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

  /// Replays the given actions on a new cluster with the same plan and seed.
  package func run(_ actions: [ClusterAction]) -> ClusterRunResult {
    let cluster = Cluster(plan, seed: clusterSeed)
    var actionLog: [String] = []
    for action in actions where cluster.oracle.violation == nil && cluster.steps < steps {
      if cluster.needsOperator { break }
      cluster.advance(to: action.time, stepsMax: steps)
      let member = cluster.perform(action)
      let target = member.map { " node \($0.id)" } ?? ""
      actionLog.append("\(action.time / 1_000_000) ms: \(action.kind)\(target)")
    }
    var result = finish(cluster, actions)
    result.actionLog = actionLog
    return result
  }

  private func finish(_ cluster: Cluster, _ actions: [ClusterAction]) -> ClusterRunResult {
    if cluster.oracle.violation == nil { cluster.converge() }
    var report = cluster.report
    report.seeds = 1
    report.steps = cluster.steps
    report.time = cluster.time
    report.acknowledgements = cluster.oracle.acknowledgements
    let violation = cluster.oracle.violation.map {
      "at \(cluster.time / 1_000_000) ms, step \(cluster.steps): \($0)"
    }
    return ClusterRunResult(
      violation: violation, report: report, traceHash: cluster.traceHash, actions: actions)
  }

  /// Shrinks a failing run by removing ever smaller ranges of actions for as long as it still
  /// fails. The result is not necessarily minimal.
  package func shrunk(_ actions: [ClusterAction]) -> [ClusterAction] {
    var kept = actions
    guard run(kept).violation != nil else { return kept }
    var size = max(1, kept.count / 2)
    while size >= 1 {
      var start = 0
      while start < kept.count {
        var candidate = kept
        candidate.removeSubrange(start..<min(start + size, kept.count))
        if run(candidate).violation != nil { kept = candidate } else { start += size }
      }
      size /= 2
    }
    return kept
  }
}
