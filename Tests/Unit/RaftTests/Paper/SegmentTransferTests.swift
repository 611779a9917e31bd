import LogFormat
import Raft
import RaftSimulation
import Testing

/// Tests catching up a follower by transferring sealed segment files instead of entries.
@Suite struct SegmentTransferTests {
  /// Returns a cluster in which node 3 is missing entries that the leader has evicted from memory.
  private func makeCluster() throws -> CoreCluster {
    var options = RaftOptions()
    options.chunkBytes = 100
    options.chunksMax = 4
    options.tailBytesMax = 1
    let cluster = CoreCluster(voters: 3, options: options)
    cluster.crash(3)
    try cluster.elect(1)
    for _ in 0..<20 { _ = cluster.propose(1) }
    cluster.deliver()
    try #require(cluster[1].commit == 21)
    cluster.start(3)
    return cluster
  }

  /// Runs until node 3 catches up or `time` elapses, and returns the offsets of the delivered
  /// chunks.
  private func catchUp(
    _ cluster: CoreCluster, _ time: Duration, dropping isLost: (FileChunk) -> Bool = { _ in false }
  ) -> [Int] {
    var offsets: [Int] = []
    let end = cluster.now + time
    while cluster.now < end, cluster[3].applied < cluster[1].last.index {
      while let i = cluster.inFlight.indices.first {
        let packet = cluster.inFlight.remove(at: i)
        if case .chunk(let chunk) = packet.envelope.message {
          if isLost(chunk) { continue }
          offsets.append(chunk.offset)
        }
        cluster.deliver(packet)
      }
      cluster.fireTimer(1)
    }
    return offsets
  }

  @Test func laggingFollowerReceivesSegments() throws {
    let cluster = try makeCluster()
    let offsets = catchUp(cluster, .seconds(2))
    #expect(offsets.count > 10 && cluster[3].applied == 21 && cluster.violation == nil)
    #expect(cluster.node(3).terms == cluster.node(1).terms && cluster[3].compacted == 0)
    _ = cluster.propose(1)
    cluster.deliver()
    #expect(cluster[3].commit == 22 && cluster.violation == nil)
  }

  @Test func segmentTransferResumesAfterChunkLoss() throws {
    let cluster = try makeCluster()
    var sent = 0
    let offsets = catchUp(cluster, .seconds(60)) { _ in
      sent += 1
      return sent % 5 == 0
    }
    #expect(cluster[3].applied == 21 && cluster.violation == nil)
    // The entries may span two segments, each of which starts at offset 0.
    #expect(offsets.count { $0 == 0 } <= 2, "the transfer restarted from the beginning")
  }

  /// If the follower fails to install a segment, the leader sends the entries in appends instead.
  /// Resending the file would not help if the leader's copy is corrupt.
  @Test func failedSegmentTransferFallsBackToEntries() throws {
    let cluster = try makeCluster()
    cluster.autoCompletes = false
    var failures = 0
    for _ in 0..<300 where cluster[3].applied < 21 {
      cluster.deliver()
      if cluster.node(3).hasInstall {
        failures += 1
        cluster.failInstall(3)
      }
      for id in 1...3 as ClosedRange<NodeID> {
        cluster.completeFetch(id)
        cluster.completeWrites(id)
        cluster.apply(id)
      }
      cluster.fireTimer(1)
    }
    #expect(failures > 0 && cluster[3].applied == 21 && cluster.violation == nil)
  }

  /// The leader transfers only fully committed segments, because the follower treats every entry in
  /// a received segment as committed.
  @Test func segmentWithUncommittedEntriesIsNotTransferred() throws {
    let cluster = try makeCluster()
    cluster.autoCompletes = false
    cluster.crash(2)
    _ = cluster.propose(1)
    cluster.completeWrites(1)
    var transferred: [LogIndex] = []
    for _ in 0..<100 {
      while let i = cluster.inFlight.indices.first {
        let packet = cluster.inFlight.remove(at: i)
        if case .chunk(let chunk) = packet.envelope.message {
          transferred.append(chunk.file.last.index)
        }
        cluster.deliver(packet)
      }
      // Fetch the entire log, including the uncommitted entry 22.
      for id in [1, 3] as [NodeID] {
        cluster.completeFetch(id, 22)
        cluster.completeWrites(id)
        cluster.completeInstall(id)
      }
      cluster.fireTimer(1)
    }
    #expect(
      transferred.allSatisfy { $0 <= 21 } && cluster[3].last.index == 22 && cluster.violation == nil
    )
  }

  private func makeChunk(
    _ cluster: CoreCluster, after previous: LogPosition, through last: LogPosition, offset: Int = 0
  ) -> CorePacket {
    let info = SegmentInfo(
      uid: UID(high: 1, low: 1), previous: previous, last: last, bytes: 20, digest: 0)
    let chunk = FileChunk(
      file: .segment(info), offset: offset, bytes: 20 - offset,
      epoch: ReplicationEpoch(boot: cluster.node(1).boot), firstContactIndex: 0)
    return CorePacket(scripted: Envelope(from: 2, to: 1, term: 9, .chunk(chunk)))
  }

  /// A follower applies the same consistency check to a segment as to an append: its log must
  /// contain the entry that precedes the segment. If the check passes, the segment replaces the
  /// follower's conflicting uncommitted entries.
  @Test func segmentReplacesConflictingUncommittedEntries() throws {
    let cluster = CoreCluster(voters: 3)
    cluster.crash(1)
    cluster.node(1).replaceState(terms: [1, 1, 2, 2, 2], hardState: HardState(term: 2))
    cluster.start(1)
    cluster.deliver(
      makeChunk(
        cluster, after: LogPosition(term: 4, index: 2), through: LogPosition(term: 5, index: 4)))
    guard case .appendReply(let rejection)? = cluster.messages(from: 1, to: 2).last?.message else {
      Issue.record("expected an append reply")
      return
    }
    #expect(
      rejection.result == .rejected(previous: 2, hint: LogPosition(term: 1, index: 2)))
    cluster.deliver(
      makeChunk(
        cluster, after: LogPosition(term: 1, index: 2), through: LogPosition(term: 5, index: 4)))
    #expect(
      cluster.node(1).terms == [1, 1, 1, 5] && cluster[1].commit == 4 && cluster.violation == nil)
  }
}
