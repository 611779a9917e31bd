import Synchronization

/// The outcome of one run of an `Explorer`.
package struct RunResult<Action> {
  /// The time and description of the first violation, or `nil` if the run passed.
  package var violation: String?
  /// A hash of the run's steps. The same seed and options produce the same hash in every build.
  package var traceHash: UInt64 = 0
  package var counts = EventCounts()
  /// The actions that `Explorer.replay` needs to repeat the run.
  package var actions: [Action]

  package init(actions: [Action]) { self.actions = actions }
}

extension RunResult: Sendable where Action: Sendable {}

/// One randomized run of a cluster, which a seed determines entirely.
///
/// Every action must be valid in every state, so that a failing run can be shrunk by removing
/// actions. `SeedSearch.explore` supplies the threads, shrinking, reports and coverage check.
package protocol Explorer: SendableMetatype {
  associatedtype Action

  /// The events that runs count, under their headings in the report.
  static var events: KeyValuePairs<String, [any SimulationEvent]> { get }

  /// A one-line description of the setup that the seed selected.
  var summary: String { get }

  /// Performs the seed's actions, and then the liveness phase.
  func run() -> RunResult<Action>

  /// Performs `actions` instead of the seed's actions, and describes each one to `log`.
  func replay(_ actions: [Action], log: ((String) -> Void)?) -> RunResult<Action>
}

extension Explorer {
  /// Shrinks a failing run by removing ever smaller ranges of actions for as long as it still
  /// fails. The result is not necessarily minimal, and may fail with a different violation.
  package func shrunk(_ actions: [Action]) -> [Action] {
    func fails(_ actions: [Action]) -> Bool { replay(actions, log: nil).violation != nil }
    guard fails(actions) else { return actions }
    var kept = actions
    var size = max(1, kept.count / 2)
    while size >= 1 {
      var start = 0
      while start < kept.count {
        var candidate = kept
        candidate.removeSubrange(start..<min(start + size, kept.count))
        if fails(candidate) { kept = candidate } else { start += size }
      }
      size /= 2
    }
    return kept
  }

  /// Shrinks a failing run, and describes the remaining actions and the violation that they cause.
  fileprivate func describeShrunk(_ actions: [Action]) -> [String] {
    let kept = shrunk(actions)
    var log: [String] = []
    let violation = replay(kept) { log.append("    \($0)") }.violation
    return [
      "  reduced from \(actions.count) to \(kept.count) actions:",
      "  \(violation ?? "the failure did not reproduce")",
    ] + log
  }
}

extension SeedSearch {
  /// Runs an explorer for each seed, and prints the failures, event counts and trace hash.
  ///
  /// - Throws: Exit status 1 if a run failed, or if `requiresCoverage` is set and an event never
  ///   occurred.
  package func explore<Run: Explorer>(
    shrinks: Bool, requiresCoverage: Bool, _ makeExplorer: @escaping @Sendable (UInt64) -> Run
  ) throws {
    let totals = Mutex((counts: EventCounts(), traceHash: UInt64(0)))
    try run { seed, _ in
      let explorer = makeExplorer(seed)
      let result = explorer.run()
      totals.withLock {
        $0.counts.add(result.counts)
        // Combine with XOR so that the hash does not depend on the order in which runs finish.
        $0.traceHash ^= result.traceHash &* (seed | 1)
      }
      guard let violation = result.violation else { return }
      var lines = ["seed \(seed): \(violation)", "  \(explorer.summary)"]
      if shrinks { lines += explorer.describeShrunk(result.actions) }
      self.report(failures: [lines.joined(separator: "\n")], of: seed)
    }
    let (counts, traceHash) = totals.withLock { $0 }
    var missing: [String] = []
    for (heading, events) in Run.events {
      printLine("\(heading):")
      for event in events {
        printRow("  \(event.rawValue)", counts[event])
        if counts[event] == 0, completedSeeds >= event.seedsMin ?? .max {
          missing.append(event.rawValue)
        }
      }
    }
    printRow("trace hash", String(traceHash, radix: 16))
    try finish()
    try require(
      !requiresCoverage || missing.isEmpty, "missing coverage: \(missing.joined(separator: "; "))")
  }
}
