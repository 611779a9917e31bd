import RaftSimulation
import TestSupport
import Testing

/// Runs a sample of the randomized `Node` simulations that `raftlog-sim` runs at scale.
@Suite struct ClusterSeedsTests {
  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: 0..<8 as Range<UInt64>)
  func randomHistoriesSatisfySafetyAndLiveness(_ shard: UInt64) {
    for seed in shard * 30 + 1...shard * 30 + 30 {
      let history = ClusterExplorer(seed: seed, steps: 500).run()
      #expect(history.violation == nil, "seed \(seed)")
    }
  }

  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: [8_207_805, 8_213_912])
  func leaderForwardsTheEndOfABatchThatAPeerRepacked(seed: UInt64) {
    #expect(ClusterExplorer(seed: seed, steps: 5000).run().violation == nil)
  }

  @Test(.enabled(if: isReleaseBuild, "needs -c release"))
  func soleMemberStartsIfOnlyACompactedEntryOfABatchIsCorrupt() {
    #expect(ClusterExplorer(seed: 62_007_980, steps: 5000).run().violation == nil)
  }

  @Test(.enabled(if: isReleaseBuild, "needs -c release"))
  func clusterConvergesIfAMessageOfACrashedLeaderChangesTheQuorum() {
    #expect(ClusterExplorer(seed: 589_922_810, steps: 5000).run().violation == nil)
  }

  @Test func sameSeedOrReplayProducesSameHistory() {
    for seed in 1...10 as ClosedRange<UInt64> {
      let explorer = ClusterExplorer(seed: seed, steps: 500)
      let (first, second) = (explorer.run(), explorer.run())
      #expect(first.traceHash == second.traceHash && first.traceHash != 0)
      #expect(first.actions == second.actions)
      #expect(explorer.replay(first.actions, log: nil).traceHash == first.traceHash)
    }
  }

  @Test func differentSeedsProduceDifferentHistories() {
    let hashes = (1...10 as ClosedRange<UInt64>).map {
      ClusterExplorer(seed: $0, steps: 300).run().traceHash
    }
    #expect(Set(hashes).count == hashes.count)
  }
}
