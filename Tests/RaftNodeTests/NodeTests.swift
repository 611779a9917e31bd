// NodeTests: what a node does with its log, beyond what histories of whole groups show.

import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

@Suite struct NodeTests {
  /// Several could be cut apart by a power cut, and the proposal is all or nothing.
  @Test func aProposalIsOneBatch() throws {
    var options = NodeOptions()
    options.engine.batchBytesMax = 4096
    let lone = try SingleNodeFixture(options)
    let payloads = (0..<4).map { Bytes([UInt8](repeating: $0, count: 3000)) }
    #expect(lone.propose(payloads) == .done(LogPosition(term: 1, index: 5)))
    let batches = try lone.batches(from: 2, through: 5)
    #expect(batches.map(\.indices) == [2...5])
    #expect(try batches[0].batch.entries().map(\.payload) == payloads)
  }

  @Test func whatOneBatchCannotHoldIsRefused() throws {
    let lone = try SingleNodeFixture()
    let many = [Bytes](repeating: Bytes(), count: Layout.batchEntriesMax + 1)
    #expect(
      lone.propose(many)
        == .rejected(.tooManyEntries(entries: many.count, limit: Layout.batchEntriesMax)))
    let large = Bytes([UInt8](repeating: 0, count: (4 << 20) + 1))
    #expect(
      lone.propose([large]) == .rejected(.tooLarge(bytes: large.count, limit: large.count - 1)))
    let half = Bytes([UInt8](repeating: 0, count: 4 << 20))
    guard
      case .rejected(.tooLarge(_, Layout.entryBytesMax))? = lone.propose(
        [Bytes](repeating: half, count: 17))
    else {
      Issue.record("more was taken than one batch holds")
      return
    }
    #expect(lone.propose([]) == .rejected(.malformed))
    #expect(lone.node.lastPosition.index == 1)
  }

  /// A sync has failed: the kernel may have dropped what it was for, and the next sync would say nothing of
  /// it. The log is not closed as if all were well.
  @Test func nothingIsWrittenAfterASyncOfASnapshotFailed() throws {
    let lone = try SingleNodeFixture()
    _ = lone.propose([Bytes("an entry")])
    lone.disk.failNextSync()
    lone.capture(Bytes("a state"), at: 2)
    guard case .storage? = lone.halt else {
      Issue.record("it went on: \(String(describing: lone.halt))")
      return
    }
    let jobs = lone.jobs
    lone.step(.close)
    #expect(lone.isClosed && lone.jobs == jobs)
    let evidence = try DirectoryEvidence.collect(lone.disk)
    #expect(evidence.manifest?.state.isClosed == false)
  }

  @Test func aStateMachineThatFailsStopsItsNode() throws {
    let lone = try SingleNodeFixture()
    lone.step(.stateMachineFailed("no such key"))
    #expect(lone.halt == .stateMachine("no such key"))
    #expect(lone.propose([Bytes("late")]) == .rejected(.halted(.stateMachine("no such key"))))
    // Nothing is wrong with the log.
    lone.step(.close)
    #expect(lone.isClosed)
    #expect(try DirectoryEvidence.collect(lone.disk).manifest?.state.isClosed == true)
  }

  /// It may have voted in that term, and would again.
  @Test func aNodeThatForgotItsTermStops() throws {
    let lone = try SingleNodeFixture()
    lone.step(.peerObservedTerm(1))
    #expect(lone.halt == nil)
    lone.step(.peerObservedTerm(2))
    #expect(lone.halt == .voteLost(observed: 2, stored: 1))
  }

  /// Whom it voted for nobody can say, nor whether its log is all that it had: that is noted with the vote.
  @Test func whoLostItsVoteIsNotOpened() throws {
    let lone = try SingleNodeFixture()
    _ = lone.propose([Bytes("an entry")])
    lone.step(.close)
    for name in VoteFile.names { try lone.flip(name, at: 20) }
    let error = #expect(throws: LogError.self) { try lone.reopen() }
    #expect(error?.message.contains("recover-quorum") ?? false)
    // Another group has all of it.
    #expect(try QuorumRecovery(from: lone.disk).last == LogPosition(term: 1, index: 2))
  }

  @Test func aProposalForAnotherTermIsRefused() throws {
    let lone = try SingleNodeFixture()
    #expect(lone.propose([Bytes("late")], fence: 7) == .rejected(.fenced(current: 1)))
    #expect(lone.propose([Bytes("in time")], fence: 1) == .done(LogPosition(term: 1, index: 2)))
  }

  /// What is acknowledged is on the disk: others count on it.
  @Test func aMemberSyncs() {
    var options = NodeOptions()
    options.engine.syncMode = .interval(.seconds(1))
    let error = #expect(throws: LogError.self) { _ = try SingleNodeFixture(options) }
    #expect(error?.code == .invalidOptions)
  }

  /// Wherever they stand in the log: who counted other majorities would lose entries.
  @Test func theMembersAreFoundAmongManyEntries() throws {
    var options = NodeOptions()
    options.engine.compression = .none
    let lone = try SingleNodeFixture(options)
    let megabyte = Bytes([UInt8](repeating: 7, count: 1 << 20))
    for _ in 0..<5 { _ = lone.propose([megabyte]) }
    let learner = Member(id: 2, incarnation: UID(high: 1, low: 2))
    lone.step(.changeMembers(RequestID(rawValue: 100), .change([.learner(learner)])))
    #expect(lone.outcomes[RequestID(rawValue: 100)] == .done(LogPosition(term: 1, index: 7)))
    _ = lone.propose([megabyte])
    lone.step(.close)
    try lone.reopen()
    #expect(lone.node.status.configuration.index == 7)
    #expect(lone.node.status.configuration.configuration.members.map(\.id) == [1, 2])
  }

  /// A log of segments that hold five entries like this one.
  private static func smallSegments() throws -> (SingleNodeFixture, payload: Bytes) {
    var options = NodeOptions()
    options.engine.compression = .none
    options.engine.segmentBytes = 1 << 20
    options.engine.initialSegmentBytes = 1 << 20
    return (try SingleNodeFixture(options), Bytes([UInt8](repeating: 7, count: 200 << 10)))
  }

  /// Entries are kept for followers that are a little behind; not where nothing new can be written for them.
  @Test func aFullDiskLetsGoOfWhatTheSnapshotHolds() throws {
    let (lone, payload) = try Self.smallSegments()
    for _ in 0..<20 { _ = lone.propose([payload]) }
    lone.capture(Bytes("a state"), at: lone.node.commitIndex)
    #expect(lone.node.firstIndex == 1, "entries are not kept")
    lone.disk.capacity = 6 << 20
    var refused = 0
    for _ in 0..<40 {
      if lone.propose([payload]) != nil { continue }
      refused += 1
      lone.pass(.seconds(1))
    }
    try #require(lone.isFull && refused > 0, "the disk was never full")
    #expect(lone.halt == nil && lone.node.firstIndex > 1)
  }

  /// Followers need it. (They got nothing, and asked no more; found by the simulation of clusters.)
  @Test func whatAFullDiskRefusedIsReadFromMemory() throws {
    let (lone, payload) = try Self.smallSegments()
    lone.disk.capacity = 4 << 20
    for _ in 0..<40 where !lone.isFull { _ = lone.propose([payload]) }
    let last = lone.node.lastPosition.index
    try #require(lone.isFull && lone.node.durableIndex < last, "the disk was never full")
    #expect(try lone.batches(from: last, through: last).map(\.indices) == [last...last])
  }

  /// A leader took a proposal, lost its disk, and its new directory says that it never had it: the entry may be committed
  /// all the same. But one that leads, and that this node has not heard of as a member yet, may say that it is.
  @Test func aWipedMemberCannotRefuseWhatItTook() throws {
    let leader = Member(id: 2, incarnation: UID(high: 1, low: 2))
    let lone = try SingleNodeFixture(peers: [leader])
    let session = ReplicationEpoch(boot: lone.node.boot)
    let heartbeat = AppendRequest(previous: LogPosition(), commit: 0, epoch: session)
    lone.hear(.append(heartbeat), from: leader, term: 1)
    #expect(lone.propose([Bytes("an entry")]) == nil)
    guard case .propose(let request)? = lone.sent.last else {
      Issue.record("it was not passed on")
      return
    }
    func answer(_ outcome: RequestOutcome, from member: Member) -> RequestOutcome? {
      let id = request.proposal.id
      let reply = ProposeReply(id: id, boot: request.boot, outcome: outcome)
      lone.hear(.proposeReply(reply), from: member, term: 1)
      return lone.outcomes[id]
    }
    let wiped = Member(id: 2, incarnation: UID(high: 1, low: 3))
    #expect(answer(.rejected(.notLeader(hint: nil)), from: wiped) == nil)
    let position = LogPosition(term: 1, index: 7)
    #expect(answer(.done(position), from: wiped) == .done(position))
  }

  /// A snapshot that went bad is passed over, and kept: the one before it stands in, with the log behind that.
  @Test(arguments: [true, false])
  func anOlderSnapshotStandsInForADamagedOne(_ isReadable: Bool) throws {
    var options = NodeOptions()
    options.snapshots = SnapshotPolicy()
    options.snapshots?.entriesKept = 0
    let lone = try SingleNodeFixture(options)
    for index in 2...4 as ClosedRange<LogIndex> {
      _ = lone.propose([Bytes("entry \(index)")])
      lone.capture(Bytes("a state"), at: index)
    }
    let names = try lone.disk.list().map(\.name).filter { $0.hasPrefix("snapshot-") }
    #expect(names.sorted() == ["snapshot-3-1", "snapshot-4-1"])
    #expect(lone.node.firstIndex == 4, "the log does not go on from the older one")
    lone.step(.close)
    if isReadable {
      try lone.disk.open("snapshot-4-1", .update).write(Bytes([0xFF]), at: 30)
    } else {
      lone.disk.faults = [.failRead(call: lone.disk.readCount + 1, errno: 5)]
    }
    try lone.reopen()
    #expect(lone.node.lastPosition.index == 4 && lone.node.status.halt == nil)
    #expect(lone.node.snapshotIndex == 3)
    #expect((try? lone.disk.open("quarantine/snapshot-4-1", .read)) != nil, "it is not kept")
  }

  /// As much of the log as the last snapshot has bytes, and not before it is answered.
  @Test func aSnapshotIsDueWhenTheLogHasGrown() throws {
    var options = NodeOptions()
    options.engine.compression = .none
    options.snapshots = SnapshotPolicy()
    options.snapshots?.logBytes = 1 << 20
    let lone = try SingleNodeFixture(options)
    let payload = Bytes([UInt8](repeating: 7, count: 100 << 10))
    func grow(_ count: Int) { for _ in 0..<count { _ = lone.propose([payload]) } }
    grow(9)
    #expect(lone.captures == 0)
    grow(9)
    #expect(lone.captures == 1)
    // It came to nothing.
    lone.pass(.seconds(11))
    grow(1)
    #expect(lone.captures == 2)
    var random = SplitMix64(seed: 1)
    let state = (0..<3 << 20 / 8).map { _ in random.next() }
    lone.capture(
      Bytes(
        state.flatMap { number in (0..<8).map { UInt8(truncatingIfNeeded: number >> ($0 * 8)) } }),
      at: lone.node.commitIndex)
    grow(20)
    #expect(lone.captures == 2)
    grow(20)
    #expect(lone.captures == 3)
  }

  private func capped() -> NodeOptions {
    var options = NodeOptions()
    options.engine.segmentBytes = 64 << 10
    options.engine.initialSegmentBytes = 16 << 10
    options.engine.reserveBytes = 16 << 10
    options.engine.bytesMax = 2 << 20
    options.snapshots = SnapshotPolicy()
    return options
  }

  /// Each takes a page of the log, however small it is.
  @Test func smallWritesDoNotFillALogWithACap() throws {
    let lone = try SingleNodeFixture(capped())
    for i in 0..<2000 {
      let captures = lone.captures
      let outcome = lone.propose([Bytes("small")])
      guard case .done? = outcome else {
        Issue.record("write \(i) was not taken: \(String(describing: outcome))")
        return
      }
      if lone.captures > captures { lone.capture(Bytes("state"), at: lone.node.commitIndex) }
    }
    #expect(lone.captures > 1 && !lone.isFull)
  }

  /// No snapshot could be taken in time: nothing more comes in, and one is asked for all the same.
  @Test func aLogThatReachedItsCapAsksForASnapshot() throws {
    let lone = try SingleNodeFixture(capped())
    for _ in 0..<2000 where !lone.isFull { _ = lone.propose([Bytes("small")]) }
    try #require(lone.isFull, "the log never reached its cap")
    let captures = lone.captures
    for _ in 0..<4 { lone.pass(.seconds(6)) }
    try #require(lone.captures > captures)
    lone.capture(Bytes("state"), at: lone.node.commitIndex)
    lone.pass(.seconds(1))
    guard case .done? = lone.propose([Bytes("small")]) else {
      Issue.record("it does not go on")
      return
    }
  }

  /// What lies behind the last entry that was asked for may not be committed, and a state machine must not see it:
  /// in memory as on the disk.
  @Test func noMoreIsReadThanWasAskedFor() throws {
    let lone = try SingleNodeFixture()
    for count in [1, 7, 3] { _ = lone.propose((0..<count).map { Bytes("entry \($0)") }) }
    let last = lone.node.lastPosition.index
    for _ in 0..<2 {
      for first in 1...last {
        for end in first...last {
          let found = try lone.batches(from: first, through: end)
          #expect(found.first?.indices.lowerBound == first && found.last?.indices.upperBound == end)
        }
      }
      try lone.reopen()
    }
  }
}
