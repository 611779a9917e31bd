import ArgumentParser
import RaftSimulation
import Synchronization
import Testing

private enum ToyEvent: String, SimulationEvent, CaseIterable {
  case evenSeed, neverButRare, neverAndOptional

  var seedsMin: Int? {
    switch self {
    case .evenSeed: 1
    case .neverButRare: 4
    case .neverAndOptional: nil
    }
  }
}

/// Performs the actions 0 through 99. A seed above 100 fails if it performs all of `culprits`.
private struct ToyExplorer: Explorer {
  static var events: KeyValuePairs<String, [any SimulationEvent]> { ["toys": ToyEvent.allCases] }

  let seed: UInt64
  var culprits = [17, 62]
  let summary = "a toy"

  func run() -> RunResult<Int> { replay(Array(0..<100), log: nil) }

  func replay(_ actions: [Int], log: ((String) -> Void)?) -> RunResult<Int> {
    var result = RunResult(actions: actions)
    for action in actions { log?("action \(action)") }
    if seed > 100, culprits.allSatisfy(actions.contains) {
      result.violation = "broken by \(actions.count) actions"
    }
    if seed.isMultiple(of: 2) { result.counts[ToyEvent.evenSeed] += 3 }
    result.traceHash = seed << 8
    return result
  }
}

@Suite struct SeedSearchTests {
  /// Returns the exit status and the lines of a search, with the padding of each row removed.
  private func search(
    _ seeds: ClosedRange<UInt64>, threads: Int = 1, shrinks: Bool = true,
    requiresCoverage: Bool = false
  ) throws -> (status: Int32, lines: [String]) {
    let output = Mutex("")
    let search = SeedSearch(seeds: seeds, threads: threads) { text in
      output.withLock { $0 += text + "\n" }
    }
    var status: Int32 = 0
    do {
      try search.explore(shrinks: shrinks, requiresCoverage: requiresCoverage) {
        ToyExplorer(seed: $0)
      }
    } catch let code as ExitCode {
      status = code.rawValue
    }
    let lines = output.withLock { $0 }.split(separator: "\n")
    return (status, lines.map { $0.split(separator: " ").joined(separator: " ") })
  }

  @Test(arguments: [[], [0], [99], [17, 62], [3, 4, 5, 50, 98]] as [[Int]])
  func shrinkerKeepsOnlyTheActionsThatTheFailureNeeds(_ culprits: [Int]) {
    #expect(ToyExplorer(seed: 101, culprits: culprits).shrunk(Array(0..<100)) == culprits)
  }

  @Test func shrinkerKeepsARunThatDoesNotFail() {
    #expect(ToyExplorer(seed: 1).shrunk([17, 62, 63]) == [17, 62, 63])
  }

  @Test func failureIsReportedWithItsSeedAndShrunkActions() throws {
    let (status, lines) = try search(100...101)
    #expect(status == 1)
    let expected = [
      "FOUND seed 101: broken by 100 actions", "a toy", "reduced from 100 to 2 actions:",
      "broken by 2 actions", "action 17", "action 62", "seeds 2",
    ]
    #expect(Array(lines.prefix(7)) == expected)
    #expect(lines.suffix(2) == ["failures 1", "failed seeds 101"])
  }

  @Test func searchStopsAfterFiveFailures() throws {
    let (status, lines) = try search(99...200, shrinks: false)
    #expect(status == 1)
    #expect(lines.last == "failed seeds 101 102 103 104 105")
    #expect(!lines.contains { $0.hasPrefix("reduced") })
  }

  @Test(arguments: [1, 3])
  func countsAndTraceHashCoverAllSeedsOnAnyNumberOfThreads(_ threads: Int) throws {
    let (status, lines) = try search(1...4, threads: threads)
    #expect(status == 0)
    #expect(lines.contains("evenSeed 6"))
    // 0x100 * 1 ^ 0x200 * 3 ^ 0x300 * 3 ^ 0x400 * 5
    #expect(lines.suffix(2) == ["trace hash 1a00", "failures 0"])
  }

  @Test func coverageIsRequiredOnlyFromEnoughSeeds() throws {
    let cases: [(ClosedRange<UInt64>, Int32, String)] = [
      (1...1, 1, "missing coverage: evenSeed"), (1...3, 0, "failures 0"),
      (1...4, 1, "missing coverage: neverButRare"),
    ]
    for (seeds, expectedStatus, lastLine) in cases {
      let (status, lines) = try search(seeds, requiresCoverage: true)
      #expect(status == expectedStatus)
      #expect(lines.last == lastLine)
    }
  }

  @Test func limitEndsTheSearchOnlyBetweenSeeds() throws {
    let visited = Mutex<[String]>([])
    let search = SeedSearch(seeds: 1...9, threads: 1, partsPerSeed: 2) { _ in }
    try search.run(until: { visited.withLock { $0.count >= 3 } }) { seed, part in
      visited.withLock { $0.append("\(seed).\(part)") }
    }
    #expect(visited.withLock { $0 } == ["1.0", "1.1", "2.0", "2.1"])
  }

  @Test func errorOfASimulationEndsTheSearch() {
    let search = SeedSearch(seeds: 1...UInt64.max, threads: 2) { _ in }
    #expect(throws: ExitCode(7)) {
      try search.run { seed, _ in if seed == 3 { throw ExitCode(7) } }
    }
  }

  /// Events with the same label would share a count, so that one could hide the other's absence.
  @Test func clusterEventsHaveDistinctLabels() {
    let labels = ClusterExplorer.events.flatMap { $0.value.map(\.rawValue) }
    #expect(Set(labels).count == labels.count)
  }
}
