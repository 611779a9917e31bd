import LogFormat
import Raft
import Testing

/// Tests `Proposal.expectedLastIndex` on a leader that inherits entries 1 to 3. Entry 2 is the last
/// application entry, and the leader's no-op has index 4.
@Suite struct ConditionalProposalTests {
  private let node = LoneCore(terms: [1, 1, 1])

  init() { node.becomeLeader() }

  private func applyNoop() {
    node.reply(.matched(4))
    node.step(.applied(4, lastDataIndex: 2))
  }

  @Test func conditionWaitsUntilEarlierTermsAreApplied() {
    node.reply(.matched(4))
    node.step(.applied(1, lastDataIndex: 1))
    #expect(node.propose(ifLastIndexIs: 1) == .leaderNotReady)
    applyNoop()
    #expect(node.propose(ifLastIndexIs: 2) == nil)
  }

  @Test(arguments: [0, 1, 3, 4, .max] as [LogIndex])
  func failedConditionReportsLastIndexAndAppendsNothing(_ expected: LogIndex) {
    applyNoop()
    #expect(node.propose(ifLastIndexIs: expected) == .unexpectedIndex(last: 2))
    #expect(node.status.last.index == 4)
  }

  @Test func conditionIncludesUncommittedEntries() {
    applyNoop()
    #expect(node.propose(ifLastIndexIs: 2) == nil)
    #expect(node.propose(ifLastIndexIs: 2) == .unexpectedIndex(last: 6))
    #expect(node.propose(ifLastIndexIs: 6) == nil && node.status.commit == 4)
  }

  @Test func entryOfCurrentTermMakesLastIndexKnown() {
    #expect(node.propose(ifLastIndexIs: nil) == nil)
    #expect(node.propose(ifLastIndexIs: 6) == nil)
  }

  @Test func conditionIgnoresRetentionEntries() {
    applyNoop()
    #expect(node.propose(ifLastIndexIs: nil, kind: .control) == nil)
    #expect(node.propose(ifLastIndexIs: 2) == nil)
  }
}
