// Raft section 7: logs that are compacted, and followers that need what is gone.

import LogFormat
import Raft
import RaftSimulation
import Testing

@Suite struct SnapshotTests {
  private var smallChunks: RaftOptions {
    var options = RaftOptions()
    options.chunkBytes = 100
    options.chunksMax = 4
    return options
  }

  /// A leader with a snapshot of everything, and a follower that was down.
  private func group(chunkBytes: Int = 100) throws -> CoreCluster {
    var options = smallChunks
    options.chunkBytes = chunkBytes
    let group = CoreCluster(voters: 3, options: options)
    group.entriesKept = 0
    group.crash(3)
    try group.elect(1)
    for _ in 0..<20 { _ = group.propose(1) }
    group.deliver()
    group.takeSnapshot(1, bytes: 730)
    try #require(group[1].compacted == 21 && group[1].snapshot?.index == 21)
    return group
  }

  /// "The leader must occasionally send snapshots to followers that lag behind", when "the leader has
  /// already discarded the next log entry that it needs to send".
  @Test func aFollowerThatLagsGetsASnapshot() throws {
    let group = try group()
    group.start(3)
    group.advanceTime(.seconds(1))
    #expect(group[3].applied == 21 && group[3].compacted == 21 && group[3].last.index == 21)
    _ = group.propose(1)
    group.deliver()
    #expect(group[3].commit == 22 && group.violation == nil)
  }

  /// Chunks that are lost are sent again, from where they are missing, and not from the beginning.
  @Test func aTransferGoesOnWhereItStopped() throws {
    let group = try group()
    group.start(3)
    var arrived: [Int: Int] = [:]
    var sent = 0
    while group[3].applied < 21, group.now < .seconds(30) {
      while let i = group.inFlight.indices.first {
        let parcel = group.inFlight.remove(at: i)
        if case .chunk(let chunk) = parcel.envelope.message {
          sent += 1
          // Every third one is lost.
          if sent % 3 == 0 { continue }
          arrived[chunk.offset, default: 0] += 1
        }
        group.deliver(parcel)
      }
      group.fireTimer(1)
    }
    #expect(group[3].applied == 21 && group.violation == nil)
    #expect(arrived.count >= 4, "a snapshot of \(arrived.count) chunks shows nothing")
    #expect(arrived[0] == 1, "begun again")
  }

  /// A follower that was cut off in the middle of a transfer does not wait for as long again once it is back.
  @Test func aTransferGoesOnAsSoonAsTheFollowerIsBack() throws {
    let group = try group()
    group.start(3)
    group.deliver { $0.to != 3 || $0.append != nil }
    for _ in 0..<20 {
      group.advanceTime(.seconds(1)) { $0.from != 3 && $0.to != 3 }
      group.drop()
    }
    group.step(1, .unreachable(3))
    group.advanceTime(.milliseconds(400))
    #expect(group[3].applied == 21 && group.violation == nil)
  }

  /// All have entries 2 to 11, and only node 1 has applied them, and keeps them in a snapshot alone.
  private func groupBeforeApplying() throws -> CoreCluster {
    let group = CoreCluster(voters: 3, options: smallChunks)
    group.entriesKept = 0
    try group.elect(1)
    group.autoCompletes = false
    _ = group.propose(1, count: 10)
    // The second time the others hear what is committed.
    for _ in 1...2 {
      group.advanceTime(.milliseconds(100))
      for id in 1...3 as ClosedRange<NodeID> { group.completeWrites(id) }
      group.advanceTime(.milliseconds(100))
    }
    group.apply(1)
    group.takeSnapshot(1, bytes: 730)
    try #require(group[1].compacted == 11 && group[3].commit == 11 && group[3].applied == 1)
    return group
  }

  /// Its disk has lost what its state machine is to have next, and nobody's log has it: a follower asks for a snapshot of
  /// what it has acknowledged long ago.
  @Test func aFollowerThatLostWhatIsCommittedGetsASnapshot() throws {
    let group = try groupBeforeApplying()
    group.step(3, .entryLost(5))
    group.advanceTime(.seconds(1))
    try #require(group.node(3).hasInstall)
    group.completeInstall(3)
    #expect(group[3].applied == 11 && group[3].compacted == 11 && group.violation == nil)
    group.autoCompletes = true
    _ = group.propose(1)
    group.advanceTime(.seconds(1))
    #expect(group[3].applied == 12 && group.violation == nil)
  }

  /// Nobody sends a leader anything: another one has to lead.
  @Test func aLeaderThatLostWhatIsCommittedGivesWay() throws {
    let group = try groupBeforeApplying()
    group.step(1, .transferLeadership(RequestID(rawValue: 99), to: 2))
    for _ in 1...10 where group.leader != 2 {
      group.advanceTime(.milliseconds(20))
      for id in 1...3 as ClosedRange<NodeID> { group.completeWrites(id) }
    }
    try #require(group.leader == 2 && group[2].applied == 1)
    group.step(2, .entryLost(5))
    #expect(group[2].role == .follower)
    group.autoCompletes = true
    group.advanceTime(.seconds(2))
    #expect(group.leader != nil && group.leader != 2 && group.violation == nil)
  }

  /// Node 3 gets all of a snapshot, and cannot install it.
  private func failToInstall(_ group: CoreCluster) throws {
    group.autoCompletes = false
    for _ in 0..<20 where !group.node(3).hasInstall {
      group.advanceTime(.milliseconds(30))
      for id in 1...3 as ClosedRange<NodeID> { group.completeWrites(id) }
    }
    try #require(group.node(3).hasInstall)
    group.failInstall(3)
    group.autoCompletes = true
  }

  /// It came while nobody wrote, could not be installed, and is sent again although somebody does.
  @Test func anInstallThatFailsIsTriedAgainBesideUsers() throws {
    let group = try group()
    group.advanceTime(.seconds(1))
    group.start(3)
    try failToInstall(group)
    for _ in 0..<200 where group[3].applied < 21 {
      _ = group.propose(1)
      group.advanceTime(.milliseconds(10))
    }
    #expect(group[3].applied >= 21 && group.violation == nil)
  }

  /// While users write a file takes a sixth of the time, unless they write so much that it would never arrive.
  ///
  /// - Parameters:
  ///   - bytes: of a proposal every 10 ms; nil for none.
  ///   - share: how many of a hundred moments belong to the file.
  @Test(
    arguments: [(nil, 90...100), (1, 12...20), (50_000, 90...100)] as [(Int?, ClosedRange<Int>)])
  func usersComeFirst(_ bytes: Int?, _ share: ClosedRange<Int>) throws {
    let group = try group(chunkBytes: 20_000)
    _ = group.propose(1)
    group.deliver()
    group.takeSnapshot(1, bytes: 4_000_000)
    group.start(3)
    var (moments, busy) = (0, 0)
    while group[3].applied < 22, moments < 2000 {
      if let bytes { _ = group.propose(1, bytes: bytes) }
      group.deliver { $0.chunkReply == nil }
      let replies = group.inFlight.count
      if busy > 0 || replies > 0 { moments += 1 }
      if replies > 0 { busy += 1 }
      // Chunks are acknowledged after 10 ms.
      group.advanceTime(.milliseconds(10)) { $0.chunkReply == nil }
      for _ in 0..<replies { group.deliverOne { $0.chunkReply != nil } }
    }
    #expect(group[3].applied >= 22 && group.violation == nil)
    #expect(share.contains(busy * 100 / moments), "\(busy) of \(moments)")
  }

  /// A snapshot that could not be installed is asked for again, from its beginning.
  @Test func anInstallThatFailsIsTriedAgain() throws {
    let group = try group()
    group.start(3)
    try failToInstall(group)
    group.advanceTime(.seconds(1))
    #expect(group[3].applied == 21 && group.violation == nil)
  }

  /// What the log has forgotten it still knows the term of, at the boundary (regressions 6 and 9).
  @Test func theBoundaryHasATerm() throws {
    let group = try group()
    group.deliver()
    let proposal = group.propose(1)
    let request = group.said(from: 1, to: 2).first?.append
    #expect(request?.previous == LogPosition(term: 1, index: 21))
    group.deliver()
    #expect(group.outcome(1, proposal) == .done(LogPosition(term: 1, index: 22)))
  }

  private func chunk(
    _ group: CoreCluster, to id: NodeID, at position: LogPosition, members: [NodeID],
    uid: UInt64 = 5
  ) throws -> CorePacket {
    let configuration = try Configuration(members.map { CoreCluster.member($0) })
    let info = SnapshotInfo(
      position: position,
      configuration: ConfigurationEntry(index: 0, configuration: configuration),
      uid: UID(high: 1, low: uid), bytes: 10)
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: 10,
      epoch: ReplicationEpoch(boot: group.node(id).boot),
      firstContactIndex: 0)
    var parcel = CorePacket(
      envelope: Envelope(from: 2, to: id, term: 9, .chunk(chunk)))
    parcel.state = CoreState(applied: position.index, chainHash: 1)
    return parcel
  }

  /// "If instead the follower receives a snapshot that describes a prefix of its log, then log entries
  /// covered by the snapshot are deleted but entries following the snapshot are still valid and must be
  /// retained"; where the entry at its end has another term, everything goes (regression 23), the
  /// configuration with it.
  @Test(
    arguments: [(LogPosition(term: 2, index: 2), [3, 3]), (LogPosition(term: 4, index: 2), [])]
      as [(LogPosition, [Term])])
  func entriesBehindASnapshotStayIfItsEndAgrees(
    _ position: LogPosition, _ rest: [Term]
  ) throws {
    let group = CoreCluster(logs: [[1, 2, 3, 3], [1]])
    group.deliver(try chunk(group, to: 1, at: position, members: [1, 2, 3]))
    #expect(group.node(1).terms == rest)
    #expect(group[1].compacted == 2 && group[1].commit == 2 && group[1].applied == 2)
    #expect(group[1].last.index == 2 + LogIndex(rest.count))
    let members = group[1].configuration.configuration.members.map(\.id)
    #expect(members == (rest.isEmpty ? [1, 2, 3] : [1, 2]))
    #expect(group.said(from: 1, to: 2).contains { $0.matched == 2 })
  }

  /// A snapshot of what is committed already changes nothing, and says what is.
  @Test func aStaleSnapshotChangesNothing() throws {
    let group = CoreCluster(logs: [[1, 2, 3, 3], [1]])
    group.say(
      group.append(to: 1, after: LogPosition(term: 3, index: 3), commit: 3), from: 2, to: 1, term: 9
    )
    group.drop()
    group.deliver(try chunk(group, to: 1, at: LogPosition(term: 2, index: 2), members: [1]))
    #expect(group[1].compacted == 0 && group[1].configuration.configuration.members.count == 2)
    #expect(group.said(from: 1).first?.matched == 3)
  }

  /// Nothing is taken, nor is there a campaign, while a snapshot is being installed.
  @Test func nothingIsTakenWhileASnapshotIsInstalled() throws {
    let group = CoreCluster(logs: [[1], [1]])
    group.autoCompletes = false
    group.deliver(try chunk(group, to: 1, at: LogPosition(term: 2, index: 5), members: [1, 2]))
    group.completeWrites(1)
    group.drop()
    group.say(
      group.append(to: 1, after: LogPosition(term: 1, index: 1), terms: [9]), from: 2, to: 1,
      term: 9)
    #expect(group.said(from: 1).first?.appendReply?.result == .busy)
    #expect(group.node(1).terms == [1])
    group.fireTimer(1)
    #expect(group[1].role == .follower)
    group.completeInstall(1)
    #expect(group[1].commit == 5 && group.node(1).terms == [])
  }

  /// A node that restarts in the middle of a log goes on from its snapshot, and applies nothing twice
  /// (regression 35).
  @Test func aRestartGoesOnFromTheSnapshot() throws {
    let group = try group()
    _ = group.propose(1, count: 5)
    group.deliver()
    group.crash(1)
    group.start(1)
    #expect(group[1].applied == 21 && group[1].last.index == 26)
    group.start(3)
    group.advanceTime(.seconds(4))
    #expect((1...3).allSatisfy { group[$0].applied == group[1].last.index })
    #expect(group[1].last.index >= 26 && group.violation == nil)
  }
}
