import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests log compaction and snapshot transfer. Quotations are from the Raft paper, section 7.
///
/// Regression numbers refer to the table of known Raft bugs in `RaftTests/README.md`.
@Suite struct SnapshotTests {
  private var smallChunks: RaftOptions {
    var options = RaftOptions()
    options.chunkBytes = 100
    options.chunksMax = 4
    return options
  }

  /// Returns a cluster whose leader has compacted its entire log while node 3 is down.
  private func makeCluster(chunkBytes: Int = 100) throws -> CoreCluster {
    var options = smallChunks
    options.chunkBytes = chunkBytes
    let cluster = CoreCluster(voters: 3, options: options)
    cluster.entriesKept = 0
    cluster.crash(3)
    try cluster.elect(1)
    for _ in 0..<20 { _ = cluster.propose(1) }
    cluster.deliver()
    cluster.takeSnapshot(1, bytes: 730)
    try #require(cluster[1].compacted == 21 && cluster[1].snapshot?.index == 21)
    return cluster
  }

  /// "The leader must occasionally send snapshots to followers that lag behind", when "the leader
  /// has already discarded the next log entry that it needs to send".
  @Test func laggingFollowerReceivesSnapshot() throws {
    let cluster = try makeCluster()
    cluster.start(3)
    cluster.advanceTime(.seconds(1))
    #expect(cluster[3].applied == 21 && cluster[3].compacted == 21 && cluster[3].last.index == 21)
    _ = cluster.propose(1)
    cluster.deliver()
    #expect(cluster[3].commit == 22 && cluster.violation == nil)
  }

  @Test func snapshotTransferResumesAfterChunkLoss() throws {
    let cluster = try makeCluster()
    cluster.start(3)
    var arrived: [Int: Int] = [:]
    var sent = 0
    while cluster[3].applied < 21, cluster.now < .seconds(30) {
      while let i = cluster.inFlight.indices.first {
        let packet = cluster.inFlight.remove(at: i)
        if case .chunk(let chunk) = packet.envelope.message {
          sent += 1
          // Drop every third chunk.
          if sent % 3 == 0 { continue }
          arrived[chunk.offset, default: 0] += 1
        }
        cluster.deliver(packet)
      }
      cluster.fireTimer(1)
    }
    #expect(cluster[3].applied == 21 && cluster.violation == nil)
    #expect(arrived.count >= 4, "\(arrived.count) chunks are too few to test resumption")
    #expect(arrived[0] == 1, "the transfer restarted from the beginning")
  }

  /// The leader waits longer between retries while the follower is partitioned. Once the partition
  /// heals, the transfer must resume without waiting for that delay to expire.
  @Test func snapshotTransferResumesPromptlyAfterPartition() throws {
    let cluster = try makeCluster()
    cluster.start(3)
    cluster.deliver { $0.to != 3 || $0.append != nil }
    for _ in 0..<20 {
      cluster.advanceTime(.seconds(1)) { $0.from != 3 && $0.to != 3 }
      cluster.drop()
    }
    cluster.step(1, .unreachable(3))
    cluster.advanceTime(.milliseconds(400))
    #expect(cluster[3].applied == 21 && cluster.violation == nil)
  }

  /// Returns a cluster in which entries 2 to 11 are committed, but only node 1 has applied and
  /// compacted them.
  private func makeClusterWithUnappliedEntries() throws -> CoreCluster {
    let cluster = CoreCluster(voters: 3, options: smallChunks)
    cluster.entriesKept = 0
    try cluster.elect(1)
    cluster.autoCompletes = false
    _ = cluster.propose(1, count: 10)
    // The second pass delivers the commit index to the followers.
    for _ in 1...2 {
      cluster.advanceTime(.milliseconds(100))
      for id in 1...3 as ClosedRange<NodeID> { cluster.completeWrites(id) }
      cluster.advanceTime(.milliseconds(100))
    }
    cluster.apply(1)
    cluster.takeSnapshot(1, bytes: 730)
    try #require(cluster[1].compacted == 11 && cluster[3].commit == 11 && cluster[3].applied == 1)
    return cluster
  }

  /// The follower loses a committed entry before applying it, and the leader has compacted that
  /// entry. The follower needs a snapshot even though it has acknowledged the entire log.
  @Test func followerThatLostCommittedEntryReceivesSnapshot() throws {
    let cluster = try makeClusterWithUnappliedEntries()
    cluster.step(3, .entryLost(5))
    cluster.advanceTime(.seconds(1))
    try #require(cluster.node(3).hasInstall)
    cluster.completeInstall(3)
    #expect(cluster[3].applied == 11 && cluster[3].compacted == 11 && cluster.violation == nil)
    cluster.autoCompletes = true
    _ = cluster.propose(1)
    cluster.advanceTime(.seconds(1))
    #expect(cluster[3].applied == 12 && cluster.violation == nil)
  }

  /// A leader that has lost a committed entry needs a snapshot. It steps down, because only a
  /// follower can receive a snapshot.
  @Test(arguments: [1, 3]) func leaderThatLostCommittedEntryStepsDown(for peer: NodeID) throws {
    let cluster = try makeClusterWithUnappliedEntries()
    cluster.step(1, .transferLeadership(RequestID(rawValue: 99), to: 2))
    for _ in 1...10 where cluster.leader != 2 {
      cluster.advanceTime(.milliseconds(20))
      for id in 1...3 as ClosedRange<NodeID> { cluster.completeWrites(id) }
    }
    try #require(cluster.leader == 2 && cluster[2].applied == 1)
    for id in [2, 1, 3] as [NodeID] { cluster.completeWrites(id) }
    cluster.advanceTime(.milliseconds(20))
    cluster.step(2, .entryLost(5, compactedBy: [peer]))
    #expect(cluster[2].role == .follower)
    cluster.autoCompletes = true
    cluster.advanceTime(.seconds(2))
    #expect(cluster.leader == peer && cluster.violation == nil)
  }

  /// Transfers the complete snapshot to node 3, then fails the installation.
  private func failToInstall(_ cluster: CoreCluster) throws {
    cluster.autoCompletes = false
    for _ in 0..<20 where !cluster.node(3).hasInstall {
      cluster.advanceTime(.milliseconds(30))
      for id in 1...3 as ClosedRange<NodeID> { cluster.completeWrites(id) }
    }
    try #require(cluster.node(3).hasInstall)
    cluster.failInstall(3)
    cluster.autoCompletes = true
  }

  /// The first transfer runs on an idle cluster, and its installation fails. The retry runs under
  /// write load and must complete despite being throttled.
  @Test func failedInstallIsRetriedUnderWriteLoad() throws {
    let cluster = try makeCluster()
    cluster.advanceTime(.seconds(1))
    cluster.start(3)
    try failToInstall(cluster)
    for _ in 0..<200 where cluster[3].applied < 21 {
      _ = cluster.propose(1)
      cluster.advanceTime(.milliseconds(10))
    }
    #expect(cluster[3].applied >= 21 && cluster.violation == nil)
  }

  /// Under write load, the leader throttles a snapshot transfer by pausing it, so that chunks are
  /// in flight about one sixth of the time. The leader does not pause if the log grows so fast that
  /// a throttled follower could not catch up.
  ///
  /// - Parameters:
  ///   - bytes: The size of the proposal made every 10 ms, or `nil` for no load.
  ///   - dutyCycle: The expected percentage of 10 ms ticks in which chunks are in flight.
  @Test(
    arguments: [(nil, 90...100), (1, 90...100), (2, 12...20), (50_000, 90...100)]
      as [(Int?, ClosedRange<Int>)])
  func snapshotTransferIsThrottledUnderWriteLoad(_ bytes: Int?, _ dutyCycle: ClosedRange<Int>)
    throws
  {
    let cluster = try makeCluster(chunkBytes: 20_000)
    _ = cluster.propose(1)
    cluster.deliver()
    cluster.takeSnapshot(1, bytes: 4_000_000)
    cluster.start(3)
    var (ticks, busy) = (0, 0)
    while cluster[3].applied < 22, ticks < 2000 {
      if let bytes { _ = cluster.propose(1, bytes: bytes) }
      // A write of one byte commits at once, and the others take a tick.
      func isFast(_ message: Envelope) -> Bool {
        message.chunkReply == nil && (message.from != 2 || bytes == 1)
      }
      cluster.deliver { isFast($0) }
      let replies = cluster.messages(from: 3, to: 1).count
      if busy > 0 || replies > 0 { ticks += 1 }
      if replies > 0 { busy += 1 }
      // Chunks are acknowledged after 10 ms.
      cluster.advanceTime(.milliseconds(10)) { isFast($0) }
      cluster.deliver { $0.from == 2 }
      for _ in 0..<replies { cluster.deliverOne { $0.chunkReply != nil } }
    }
    #expect(cluster[3].applied >= 22 && cluster.violation == nil)
    #expect(dutyCycle.contains(busy * 100 / ticks), "busy for \(busy) of \(ticks) ticks")
  }

  @Test func failedInstallIsRetried() throws {
    let cluster = try makeCluster()
    cluster.start(3)
    try failToInstall(cluster)
    cluster.advanceTime(.seconds(1))
    #expect(cluster[3].applied == 21 && cluster.violation == nil)
  }

  /// The leader remembers the term of the last compacted entry, which the next append needs for its
  /// consistency check (regressions 6 and 9).
  @Test func compactionKeepsTermOfLastCompactedEntry() throws {
    let cluster = try makeCluster()
    cluster.deliver()
    let proposal = cluster.propose(1)
    let request = cluster.messages(from: 1, to: 2).first?.append
    #expect(request?.previous == LogPosition(term: 1, index: 21))
    cluster.deliver()
    #expect(cluster.outcome(1, proposal) == .done(LogPosition(term: 1, index: 22)))
  }

  private func makeChunk(
    _ cluster: CoreCluster, to id: NodeID, at position: LogPosition, members: [NodeID],
    uid: UInt64 = 5
  ) throws -> CorePacket {
    let configuration = try Configuration(members.map { CoreCluster.member($0) })
    let info = SnapshotInfo(
      position: position,
      configuration: ConfigurationEntry(index: 0, configuration: configuration),
      uid: UID(high: 1, low: uid), bytes: 10)
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: 10,
      epoch: ReplicationEpoch(boot: cluster.node(id).boot),
      firstContactIndex: 0)
    var packet = CorePacket(
      envelope: Envelope(from: 2, to: id, term: 9, .chunk(chunk)))
    packet.state = CoreState(applied: position.index, chainHash: 1)
    return packet
  }

  /// "If instead the follower receives a snapshot that describes a prefix of its log [...], then
  /// log entries covered by the snapshot are deleted but entries following the snapshot are still
  /// valid and must be retained." If the terms differ at the snapshot's index, the follower
  /// discards its entire log and adopts the configuration in the snapshot (regression 23).
  @Test(
    arguments: [(LogPosition(term: 2, index: 2), [3, 3]), (LogPosition(term: 4, index: 2), [])]
      as [(LogPosition, [Term])])
  func entriesAfterSnapshotAreKeptOnlyIfTermMatches(
    _ position: LogPosition, _ remainingTerms: [Term]
  ) throws {
    let cluster = CoreCluster(logs: [[1, 2, 3, 3], [1]])
    cluster.deliver(try makeChunk(cluster, to: 1, at: position, members: [1, 2, 3]))
    #expect(cluster.node(1).terms == remainingTerms)
    #expect(cluster[1].compacted == 2 && cluster[1].commit == 2 && cluster[1].applied == 2)
    #expect(cluster[1].last.index == 2 + LogIndex(remainingTerms.count))
    let members = cluster[1].configuration.configuration.members.map(\.id)
    #expect(members == (remainingTerms.isEmpty ? [1, 2, 3] : [1, 2]))
    #expect(cluster.messages(from: 1, to: 2).contains { $0.matched == 2 })
  }

  /// A follower whose commit index is past the snapshot ignores the snapshot and replies with that
  /// commit index.
  @Test func staleSnapshotIsIgnored() throws {
    let cluster = CoreCluster(logs: [[1, 2, 3, 3], [1]])
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 3, index: 3), commit: 3), from: 2, to: 1,
      term: 9
    )
    cluster.drop()
    cluster.deliver(try makeChunk(cluster, to: 1, at: LogPosition(term: 2, index: 2), members: [1]))
    #expect(cluster[1].compacted == 0 && cluster[1].configuration.configuration.members.count == 2)
    #expect(cluster.messages(from: 1).first?.matched == 3)
  }

  @Test func followerDoesNotAppendOrCampaignDuringInstall() throws {
    let cluster = CoreCluster(logs: [[1], [1]])
    cluster.autoCompletes = false
    cluster.deliver(
      try makeChunk(cluster, to: 1, at: LogPosition(term: 2, index: 5), members: [1, 2]))
    cluster.completeWrites(1)
    cluster.drop()
    cluster.inject(
      cluster.makeAppend(to: 1, after: LogPosition(term: 1, index: 1), terms: [9]), from: 2, to: 1,
      term: 9)
    #expect(cluster.messages(from: 1).first?.appendReply?.result == .busy)
    #expect(cluster.node(1).terms == [1])
    cluster.fireTimer(1)
    #expect(cluster[1].role == .follower)
    cluster.completeInstall(1)
    #expect(cluster[1].commit == 5 && cluster.node(1).terms == [])
  }

  /// Entries covered by the snapshot must not be applied again (regression 35).
  @Test func restartResumesApplyingAfterSnapshot() throws {
    let cluster = try makeCluster()
    _ = cluster.propose(1, count: 5)
    cluster.deliver()
    cluster.crash(1)
    cluster.start(1)
    #expect(cluster[1].applied == 21 && cluster[1].last.index == 26)
    cluster.start(3)
    cluster.advanceTime(.seconds(4))
    #expect((1...3).allSatisfy { cluster[$0].applied == cluster[1].last.index })
    #expect(cluster[1].last.index >= 26 && cluster.violation == nil)
  }
}
