// CoreSeedsTests: random histories of groups of bare cores, a few of the many that raftlog-sim runs.

import RaftSimulation
import TestSupport
import Testing

@Suite struct CoreSeedsTests {
  @Test(.enabled(if: isReleaseBuild, "needs -c release"), arguments: 0..<8 as Range<UInt64>)
  func groupsKeepTheirPromisesAndServeAgain(_ part: UInt64) {
    for seed in part * 50 + 1...part * 50 + 50 {
      let finding = CoreExplorer(seed: seed, steps: 500).run()
      #expect(finding == nil, "seed \(seed)")
    }
  }

  /// Elections had failed for so long, and without pre-votes, that the next ones took their time.
  @Test func aGroupThatWasLongWithoutALeaderFindsOne() {
    #expect(CoreExplorer(seed: 214_407_507, steps: 1000).run() == nil)
  }

  /// The last voter forgets its log: nobody else may decide what was in it.
  @Test(arguments: [14_292, 21_736])
  func whatTheOnlyVoterForgotIsForAnOperator(_ seed: UInt64) {
    #expect(CoreExplorer(seed: seed, steps: 1000).run() == nil)
  }

  /// A seed says everything that happens.
  @Test func theSameSeedIsTheSameHistory() {
    for seed in 1...20 as ClosedRange<UInt64> {
      let explorer = CoreExplorer(seed: seed, steps: 500)
      let (first, second) = (
        explorer.runTraced(explorer.actions), explorer.runTraced(explorer.actions)
      )
      #expect(first.traceHash == second.traceHash && first.traceHash != 0)
    }
  }
}
