// ClusterSeedsTests: histories of groups of whole nodes, a few of the many that raftlog-sim runs.

import RaftSimulation
import TestSupport
import Testing

@Suite struct ClusterSeedsTests {
  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: 0..<8 as Range<UInt64>)
  func groupsKeepTheirPromisesAndServeAgain(_ part: UInt64) {
    for seed in part * 30 + 1...part * 30 + 30 {
      let history = ClusterExplorer(seed: seed, steps: 500).run()
      #expect(history.violation == nil, "seed \(seed)")
    }
  }

  /// Seed 301331157: a member lost an entry before it applied it. Others had it in snapshots alone, and two that might have had
  /// it never came back: it waited for them for ever.
  @Test func whoeverStaysAwayIsNotWaitedFor() {
    #expect(ClusterExplorer(seed: 301_331_157, steps: 5000).run().violation == nil)
  }

  /// Seed 659961202: a leader that was to leave the group lost an entry that the others needed to agree to that. Those that
  /// had it did not answer, for it was no member of theirs any more.
  @Test func aLeaderThatLeavesGetsItsEntriesBack() {
    #expect(ClusterExplorer(seed: 659_961_202, steps: 5000).run().violation == nil)
  }

  /// A seed says everything that happens; and what was recorded of a history is that history.
  @Test func theSameSeedIsTheSameHistory() {
    for seed in 1...10 as ClosedRange<UInt64> {
      let explorer = ClusterExplorer(seed: seed, steps: 500)
      let (first, second) = (explorer.run(), explorer.run())
      #expect(first.traceHash == second.traceHash && first.traceHash != 0)
      #expect(first.actions == second.actions)
      #expect(explorer.run(first.actions).traceHash == first.traceHash)
    }
  }

  @Test func otherSeedsAreOtherHistories() {
    let hashes = (1...10 as ClosedRange<UInt64>).map {
      ClusterExplorer(seed: $0, steps: 300).run().traceHash
    }
    #expect(Set(hashes).count == hashes.count)
  }
}
