import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests a snapshot at index 10 that retains the entries after index 4.
@Suite struct RetentionTests {
  private let boundary = LogPosition(term: 1, index: 4)
  private let position = LogPosition(term: 3, index: 10)
  private var snapshot: SnapshotInfo { makeSnapshot(at: position, boundary: boundary) }

  private func makeSnapshot(at position: LogPosition, boundary: LogPosition) -> SnapshotInfo {
    SnapshotInfo(
      position: position, configuration: LoneCore.configuration,
      uid: UID(high: position.index, low: boundary.index), bytes: 10, boundary: boundary)
  }

  /// Returns a node whose log ends at the boundary, either after an installation or a restart.
  private func makeNodeBehindSnapshot(isRestarted: Bool = false) -> LoneCore {
    guard !isRestarted else { return LoneCore(after: boundary, snapshot: snapshot) }
    let node = LoneCore(terms: [1])
    node.install(snapshot, term: 3)
    return node
  }

  // MARK: Compaction

  @Test(arguments: [true, false]) func compactionStopsAtBoundary(hasSpace: Bool) {
    let node = LoneCore(terms: [1, 1, 1, 1])
    node.append(after: boundary, through: 10, term: 3)
    node.step(.applied(10))
    node.step(.hasSpace(hasSpace))
    node.step(.snapshotTaken(snapshot, compactThrough: hasSpace ? 10 : 0))
    node.step(.hasSpace(hasSpace))
    #expect(node.status.snapshot == position && node.status.compacted == 4)
  }

  /// After a repair or a fallback to an older snapshot, the log can start after the boundary.
  @Test(arguments: [LogPosition(term: 1, index: 4), LogPosition(term: 3, index: 7)])
  func leaderSendsBoundaryFromWhichItsLogContinues(_ start: LogPosition) {
    let terms = [Term](repeating: 3, count: 10 - Int(start.index))
    let node = LoneCore(after: start, terms: terms, snapshot: snapshot)
    node.becomeLeader()
    for previous in [10, start.index] { node.reply(.rejected(previous: previous, hint: .init())) }
    let boundaries: [LogPosition] = node.sent.compactMap {
      guard case .chunk(let chunk) = $0.message, case .snapshot(let info) = chunk.file else {
        return nil
      }
      return info.boundary
    }
    #expect(boundaries == [start])
  }

  // MARK: Catching up

  @Test func installationAcknowledgesOnlyBoundary() {
    let node = makeNodeBehindSnapshot()
    #expect(node.status.compacted == 4 && node.status.last == boundary)
    #expect(node.status.commit == 4 && node.sent.compactMap(\.matched) == [4])
  }

  @Test(arguments: [true, false]) func followerReceivesRetainedEntries(isRestarted: Bool) {
    let node = makeNodeBehindSnapshot(isRestarted: isRestarted)
    node.append(after: boundary, through: 7, term: 3)
    #expect(node.status.applied == 7 && node.sent.last?.matched == 7)
    node.append(after: LogPosition(term: 3, index: 7), through: 12, term: 3)
    #expect(node.status.applied == 10 && node.status.commit == 12 && node.status.halt == nil)
  }

  /// The stale entries extend past the snapshot, but must not be mistaken for those it retains.
  @Test(arguments: [true, false]) func staleEntriesAfterBoundaryAreReplaced(isRestarted: Bool) {
    let stale = [Term](repeating: 2, count: 8)
    let node =
      isRestarted
      ? LoneCore(after: boundary, terms: stale, snapshot: snapshot)
      : LoneCore(terms: [1, 1, 1, 1] + stale)
    if !isRestarted { node.install(snapshot, term: 3) }
    node.expireElectionTimer()
    #expect(node.status.role == .follower && node.status.commit == 4)
    node.append(after: boundary, through: 10, term: 3)
    #expect(node.status.last == position && node.status.applied == 10)
  }

  @Test func snapshotIsSkippedIfBoundaryIsCommitted() {
    let node = LoneCore()
    node.append(after: LogPosition(), through: 4, term: 1)
    node.install(snapshot, term: 3)
    #expect(node.status.snapshot == nil && node.sent.last?.matched == 4)
  }

  /// A new leader has trimmed more entries, but its snapshot is older than the follower's.
  @Test func olderSnapshotMovesOnlyBoundary() {
    let node = makeNodeBehindSnapshot()
    let later = LogPosition(term: 3, index: 6)
    node.install(makeSnapshot(at: LogPosition(term: 3, index: 8), boundary: later), term: 4)
    #expect(node.status.snapshot == position && node.status.last == later)
    #expect(node.sent.last?.matched == 6)
  }

  @Test(arguments: [
    LogPosition(term: 3, index: 11), LogPosition(term: 2, index: 10),
    LogPosition(term: 4, index: 4), LogPosition(term: 1, index: 0), LogPosition(term: 0, index: 4),
  ])
  func impossibleBoundaryIsProtocolViolation(_ boundary: LogPosition) {
    let node = LoneCore()
    node.install(makeSnapshot(at: position, boundary: boundary), term: 4)
    #expect(node.effects.contains { if case .protocolViolation = $0 { true } else { false } })
    #expect(node.status.snapshot == nil)
  }

  // MARK: Elections

  @Test(arguments: [true, false]) func nodeCampaignsOnlyWithRetainedEntries(isRestarted: Bool) {
    let node = makeNodeBehindSnapshot(isRestarted: isRestarted)
    node.append(after: boundary, through: 9, term: 3)
    node.receive(.timeoutNow, term: 3)
    node.expireElectionTimer()
    #expect(node.status.role == .follower && node.status.term == 3)
    node.append(after: LogPosition(term: 3, index: 9), through: 10, term: 3)
    node.expireElectionTimer()
    #expect(node.status.role == .candidate)
  }

  @Test(arguments: [9, 10] as [LogIndex]) func candidateMustReachSnapshot(_ last: LogIndex) {
    let node = makeNodeBehindSnapshot()
    let request = VoteRequest(
      term: 4, last: LogPosition(term: 3, index: last),
      voterIncarnation: CoreCluster.member(1).incarnation, isTransfer: false)
    node.receive(.vote(request), from: 3, term: 4)
    #expect(node.sent.last?.voteReply?.isGranted == (last == 10))
  }
}
