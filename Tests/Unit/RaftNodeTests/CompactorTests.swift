import LogFormat
import RaftNode
import Testing

@Suite struct CompactorTests {
  /// The limits of a snapshot with the boundary 35. The log has four ended segments of 10 entries
  /// and 1,000 bytes each.
  private let limits: Compactor.Limits

  init() {
    let segments = (0..<5 as Range<UInt64>).map { i in
      let header = SegmentHeader(
        purpose: .roll, group: UID(high: 1, low: 1), uid: UID(high: 2, low: i), salt: i,
        sequence: i, firstIndex: 10 * i + 1, previousTerm: 1)
      var segment = SegmentRecord(header: header, capacity: 1 << 16)
      guard i < 4 else { return segment }
      segment.end = SegmentEnd(
        ordinal: 1, offset: 1000, index: 10 * i + 10, term: 1, checksum: 0, termRuns: [])
      return segment
    }
    var limits = Compactor.Limits(firstIndex: 1, segments: segments)
    limits.retention = 35
    self.limits = limits
  }

  enum Party: CaseIterable { case retention, policy, pins, catchUp, archive }

  /// Returns `limits` with one of them replaced.
  private func limits(_ party: Party, _ index: LogIndex) -> Compactor.Limits {
    var result = limits
    switch party {
    case .retention: result.retention = index
    case .policy: result.policy = index
    case .pins: result.pins = index
    case .catchUp: result.catchUp = index
    case .archive: result.archive = index
    }
    return result
  }

  /// Returns the decisions of a new compactor on a series of occasions.
  private func decisions(_ steps: (Compactor.Occasion, Compactor.Limits)...) -> [LogIndex?] {
    var compactor = Compactor()
    return steps.map { compactor.decide(on: $0.0, $0.1) }
  }

  @Test(arguments: Party.allCases)
  func snapshotCompactsThroughLowestLimit(party: Party) {
    #expect(decisions((.snapshot(fallback: 30), limits(party, 12))) == [12])
    #expect(decisions((.snapshot(fallback: 11), limits(party, 12))) == [11])
  }

  @Test func reserveIsKeptUntilDiskIsNearlyFull() {
    let result = decisions(
      (.snapshot(fallback: 20), limits(.policy, 15)), (.spaceCheck(isNearlyFull: false), limits),
      (.spaceCheck(isNearlyFull: true), limits(.policy, 15)))
    #expect(result == [15, 15, 35])
  }

  @Test(arguments: [Party.retention, .pins, .catchUp, .archive])
  func nearlyFullDiskRespectsOtherLimits(party: Party) {
    #expect(decisions((.spaceCheck(isNearlyFull: true), limits(party, 12))) == [12])
  }

  @Test func spaceCheckFollowsFollowerInWholeSegments() {
    let check = Compactor.Occasion.spaceCheck(isNearlyFull: true)
    #expect(decisions((check, limits(.catchUp, 9)), (check, limits(.catchUp, 10))) == [nil, 10])
    #expect(decisions((check, limits(.retention, 9))) == [9])
  }

  @Test func spaceCheckDoesNotRepeatCompaction() {
    var compacted = limits
    compacted.firstIndex = 36
    #expect(decisions((.spaceCheck(isNearlyFull: true), compacted)) == [nil])
  }

  @Test(arguments: [Party.pins, .archive])
  func delayedCompactionResumesOnce(party: Party) {
    let result = decisions(
      (.snapshot(fallback: 30), limits(party, 5)), (.unpinned, limits(party, 20)),
      (.unpinned, limits), (.unpinned, limits))
    #expect(result == [5, 20, 30, nil])
  }

  @Test func delayedCompactionWaitsForFollower() {
    let result = decisions(
      (.snapshot(fallback: 30), limits(.pins, 5)), (.unpinned, limits(.catchUp, 20)),
      (.spaceCheck(isNearlyFull: false), limits))
    #expect(result == [5, 20, 30])
  }

  @Test func idleNodeGivesUpFallbackButNotRetainedEntries() {
    let result = decisions(
      (.snapshot(fallback: 5), limits), (.idle(reclaimable: 30), limits),
      (.idle(reclaimable: 40), limits))
    #expect(result == [5, 30, 35])
  }

  @Test(arguments: Party.allCases)
  func corruptEntriesWaitOnlyForReaders(party: Party) {
    let expected: LogIndex = party == .pins ? 12 : 38
    #expect(decisions((.corruption(through: 38), limits(party, 12))) == [expected])
  }

  @Test(arguments: Party.allCases)
  func onlyWholeSegmentsBelowEveryLimitAreReclaimable(party: Party) {
    #expect(Compactor.reclaimableIndex(limits(party, 29), bytesMin: 0) == 20)
  }

  @Test func reclaimableSegmentsMustReachMinimumSize() {
    #expect(Compactor.reclaimableIndex(limits, bytesMin: 3000) == 30)
    #expect(Compactor.reclaimableIndex(limits, bytesMin: 3001) == nil)
    var pending = limits
    pending.firstIndex = 11
    #expect(Compactor.reclaimableIndex(pending, bytesMin: 3000) == nil)
  }

  @Test func deadlineExpiresOnceOrIsClearedBySnapshot() {
    var compactor = Compactor()
    compactor.didFindReclaimableSegments(at: .seconds(1))
    compactor.didFindReclaimableSegments(at: .milliseconds(1500))
    let expirations = [1999, 2000, 2001].map { compactor.expireDeadline(at: .milliseconds($0)) }
    #expect(expirations == [false, true, false])
    compactor.didFindReclaimableSegments(at: .seconds(3))
    _ = compactor.decide(on: .snapshot(fallback: 0), limits)
    let deadline = compactor.deadline
    #expect(deadline == nil)
  }
}
