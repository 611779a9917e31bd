import RaftLogToolSupport
import RaftSimulation
import RuntimeSimulation
import Synchronization
import Testing

@Suite struct RuntimeExplorerTests {
  /// Runs the simulation on a separate thread. The simulation acts as an executor for Swift tasks,
  /// so it should not run inside the test's task.
  private func run(seed: UInt64, clients: RuntimePlan.ClientKind? = nil) throws -> RunResult<
    RuntimeAction
  > {
    let result = Mutex<RunResult<RuntimeAction>?>(nil)
    try runThreads(1) { _ in
      result.withLock { $0 = RuntimeExplorer(seed: seed, clientKind: clients).run() }
    }
    return result.withLock { $0! }
  }

  @Test func randomSeedsFindNoViolation() throws {
    let first = UInt64.random(in: 1...1_000_000_000)
    let seeds = first...first + 9
    // Print the seeds first, because a trap would end the process without a report.
    StandardError.line("raftlog-sim runtime --seeds \(first)-\(seeds.upperBound)")
    for seed in seeds {
      let result = try run(seed: seed)
      #expect(result.violation == nil, "raftlog-sim runtime --seed \(seed)")
    }
  }

  /// In these runs, a follower's link is too slow for the leader's segments, but not for the
  /// entries.
  @Test(arguments: [474, 670] as [UInt64])
  func followerCatchesUpAlthoughSegmentsAreMostlyPadding(_ seed: UInt64) throws {
    #expect(try run(seed: seed).violation == nil)
  }

  /// In this run, the disk of a joining node is too slow for the writes of the convergence check.
  @Test func clusterConvergesWhileASlowNodeIsJoining() throws {
    #expect(try run(seed: 7156, clients: .redis).violation == nil)
  }

  /// A sole member first applies an entry while it starts with a newer program.
  @Test func archiveIsComparedWithTheEntriesReplayedBeforeAnUpgrade() throws {
    #expect(try run(seed: 200_963).violation == nil)
  }

  @Test func leaderThatIsBeingRemovedFollowsTheClocksOfTheVoters() throws {
    #expect(try run(seed: 79_044_919).violation == nil)
  }

  @Test func comparisonEndsIfItsCoordinatorIsRemoved() throws {
    #expect(try run(seed: 691_989_123).violation == nil)
  }

  @Test func replayRepeatsTheRunAndLogsItsActions() throws {
    let first = try run(seed: 2)
    let replayed = Mutex<(UInt64, Int)>((0, 0))
    try runThreads(1) { _ in
      var lines = 0
      let result = RuntimeExplorer(seed: 2).replay(first.actions) { _ in lines += 1 }
      replayed.withLock { $0 = (result.traceHash, lines) }
    }
    let (traceHash, lines) = replayed.withLock { $0 }
    #expect(traceHash == first.traceHash)
    #expect(lines >= RuntimeExplorer.defaultSteps)
  }

  @Test func seedDeterminesTheRun() throws {
    func hashes() throws -> [UInt64] { try (1...5).map { try run(seed: $0).traceHash } }
    let (first, second) = (try hashes(), try hashes())
    #expect(first == second)
    #expect(Set(first).count == first.count)
  }
}
