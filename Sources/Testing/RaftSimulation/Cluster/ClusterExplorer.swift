// ClusterExplorer: one history of a simulated group, from its seed: a while of faults and requests, and then
// peace, in which the group has to serve again.
//
// What must always hold: a seed alone says what happens; a history without some of its actions is a history
// as well, so that a finding can be shrunk.

import LogFormat
import LogStorage
import Raft
import RaftNode

/// What became of a history.
package struct ClusterHistory: Sendable {
  /// What was wrong, and when; nil if nothing was.
  package var finding: String?
  package var report: ClusterReport
  /// A number of everything that happened: the same for the same seed, on every machine.
  package var traceHash: UInt64
  /// What was done to the group.
  package var actions: [ClusterAction]
  /// The same in words, where a history is told: a line each.
  package var story: [String] = []
}

package struct ClusterExplorer {
  package let seed: UInt64
  package let plan: ClusterPlan
  /// Protocol steps before peace comes.
  package let steps: Int
  /// The seeds of what is done, and of what the world does.
  private let actionSeed: UInt64
  private let worldSeed: UInt64

  package init(seed: UInt64, steps: Int) {
    var random = SplitMix64(seed: seed)
    self.seed = seed
    self.steps = steps
    plan = ClusterPlan(&random)
    actionSeed = random.next()
    worldSeed = random.next()
  }

  /// - Parameter observer: is told of all that happens to nodes.
  package func run(observer: ClusterObserver? = nil) -> ClusterHistory {
    var random = SplitMix64(seed: actionSeed)
    let cluster = Cluster(plan, seed: worldSeed, observer: observer)
    var actions: [ClusterAction] = []
    while cluster.steps < steps, cluster.oracle.finding == nil {
      let action = ClusterAction(plan, after: actions.last?.at ?? 0, &random)
      actions.append(action)
      cluster.advance(to: action.at, stepsMax: steps)
      cluster.perform(action)
    }
    return finish(cluster, actions)
  }

  /// The same world, and only these actions, which are told.
  package func run(_ actions: [ClusterAction]) -> ClusterHistory {
    let cluster = Cluster(plan, seed: worldSeed)
    var story: [String] = []
    for action in actions where cluster.oracle.finding == nil && cluster.steps < steps {
      cluster.advance(to: action.at, stepsMax: steps)
      let member = cluster.perform(action)
      let place = member.map { " node \($0.id)" } ?? ""
      story.append("\(action.at / 1_000_000) ms: \(action.kind)\(place)")
    }
    var history = finish(cluster, actions)
    history.story = story
    return history
  }

  private func finish(_ cluster: Cluster, _ actions: [ClusterAction]) -> ClusterHistory {
    if cluster.oracle.finding == nil { cluster.converge() }
    var report = cluster.report
    report.seeds = 1
    report.steps = cluster.steps
    report.time = cluster.time
    report.acknowledgements = cluster.oracle.acknowledgements
    let finding = cluster.oracle.finding.map {
      "at \(cluster.time / 1_000_000) ms, step \(cluster.steps): \($0)"
    }
    return ClusterHistory(
      finding: finding, report: report, traceHash: cluster.traceHash, actions: actions)
  }

  /// The fewest actions that this way of removing them finds to fail still.
  package func shrunk(_ actions: [ClusterAction]) -> [ClusterAction] {
    var kept = actions
    guard run(kept).finding != nil else { return kept }
    var size = max(1, kept.count / 2)
    while size >= 1 {
      var start = 0
      while start < kept.count {
        var fewer = kept
        fewer.removeSubrange(start..<min(start + size, kept.count))
        if run(fewer).finding != nil { kept = fewer } else { start += size }
      }
      size /= 2
    }
    return kept
  }
}
