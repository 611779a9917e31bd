import RaftSimulation
import TestSupport
import Testing

/// Runs a sample of the randomized `RaftCore` simulations that `raftlog-sim` runs at scale.
@Suite struct CoreSeedsTests {
  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: 0..<8 as Range<UInt64>)
  func randomHistoriesSatisfySafetyAndLiveness(_ shard: UInt64) {
    for seed in shard * 50 + 1...shard * 50 + 50 {
      let violation = CoreExplorer(seed: seed, steps: 500).run().violation
      #expect(violation == nil, "seed \(seed)")
    }
  }

  /// With this seed, pre-vote is disabled and repeated failed elections cause a long backoff.
  @Test func clusterElectsLeaderAfterLongElectionBackoff() {
    #expect(CoreExplorer(seed: 214_407_507, steps: 1000).run().violation == nil)
  }

  /// With these seeds, the only voter loses its log. The cluster cannot become available without an
  /// operator, which must not count as a liveness violation.
  @Test(arguments: [14_292, 21_736])
  func soleVoterLosingItsLogIsNotAViolation(_ seed: UInt64) {
    #expect(CoreExplorer(seed: seed, steps: 1000).run().violation == nil)
  }

  @Test func sameSeedProducesSameHistory() {
    for seed in 1...20 as ClosedRange<UInt64> {
      let explorer = CoreExplorer(seed: seed, steps: 500)
      let (first, second) = (explorer.run(), explorer.run())
      #expect(first.traceHash == second.traceHash && first.traceHash != 0)
    }
  }
}
