// Sealed segments for followers that lag, as files: what the paper sends as entries, and no more often than that.

import LogFormat
import Raft
import RaftSimulation
import Testing

@Suite struct SegmentTests {
  /// A leader that has its entries on the disk alone, and a follower that was down.
  private func group() throws -> CoreCluster {
    var options = RaftOptions()
    options.chunkBytes = 100
    options.chunksMax = 4
    options.tailBytesMax = 1
    let group = CoreCluster(voters: 3, options: options)
    group.crash(3)
    try group.elect(1)
    for _ in 0..<20 { _ = group.propose(1) }
    group.deliver()
    try #require(group[1].commit == 21)
    group.start(3)
    return group
  }

  /// Time passes; what arrives at the follower of files is counted.
  private func pass(
    _ group: CoreCluster, _ time: Duration, losing isLost: (FileChunk) -> Bool = { _ in false }
  ) -> [Int] {
    var offsets: [Int] = []
    let end = group.now + time
    while group.now < end, group[3].applied < group[1].last.index {
      while let i = group.inFlight.indices.first {
        let parcel = group.inFlight.remove(at: i)
        if case .chunk(let chunk) = parcel.envelope.message {
          if isLost(chunk) { continue }
          offsets.append(chunk.offset)
        }
        group.deliver(parcel)
      }
      group.fireTimer(1)
    }
    return offsets
  }

  @Test func aFollowerThatLagsIsSentSegments() throws {
    let group = try group()
    let offsets = pass(group, .seconds(2))
    #expect(offsets.count > 10 && group[3].applied == 21 && group.violation == nil)
    #expect(group.node(3).terms == group.node(1).terms && group[3].compacted == 0)
    _ = group.propose(1)
    group.deliver()
    #expect(group[3].commit == 22 && group.violation == nil)
  }

  @Test func whatIsLostIsSentAgainFromThere() throws {
    let group = try group()
    var sent = 0
    let offsets = pass(group, .seconds(60)) { _ in
      sent += 1
      return sent % 5 == 0
    }
    #expect(group[3].applied == 21 && group.violation == nil)
    // There may have been two of them.
    #expect(offsets.count { $0 == 0 } <= 2, "begun again")
  }

  /// A file that turns out to be rotten is not asked for again: its entries come one by one.
  @Test func aSegmentOfNoUseGivesWayToEntries() throws {
    let group = try group()
    group.autoCompletes = false
    var failures = 0
    for _ in 0..<300 where group[3].applied < 21 {
      group.deliver()
      if group.node(3).hasInstall {
        failures += 1
        group.failInstall(3)
      }
      for id in 1...3 as ClosedRange<NodeID> {
        group.completeFetch(id)
        group.completeWrites(id)
        group.apply(id)
      }
      group.fireTimer(1)
    }
    #expect(failures > 0 && group[3].applied == 21 && group.violation == nil)
  }

  /// What may have to give way to other entries is no part of a file that nobody takes apart.
  @Test func whatIsNotCommittedIsNotShipped() throws {
    let group = try group()
    group.autoCompletes = false
    group.crash(2)
    _ = group.propose(1)
    group.completeWrites(1)
    var shipped: [LogIndex] = []
    for _ in 0..<100 {
      while let i = group.inFlight.indices.first {
        let parcel = group.inFlight.remove(at: i)
        if case .chunk(let chunk) = parcel.envelope.message {
          shipped.append(chunk.file.last.index)
        }
        group.deliver(parcel)
      }
      // All that there is, the last entry among it.
      for id in [1, 3] as [NodeID] {
        group.completeFetch(id, 22)
        group.completeWrites(id)
        group.completeInstall(id)
      }
      group.fireTimer(1)
    }
    #expect(shipped.allSatisfy { $0 <= 21 } && group[3].last.index == 22 && group.violation == nil)
  }

  private func chunk(
    _ group: CoreCluster, behind previous: LogPosition, through last: LogPosition, offset: Int = 0
  ) -> CorePacket {
    let info = SegmentInfo(
      uid: UID(high: 1, low: 1), previous: previous, last: last, bytes: 20, digest: 0)
    let chunk = FileChunk(
      file: .segment(info), offset: offset, bytes: 20 - offset,
      epoch: ReplicationEpoch(boot: group.node(1).boot), firstContactIndex: 0)
    return CorePacket(scripted: Envelope(from: 2, to: 1, term: 9, .chunk(chunk)))
  }

  /// A follower whose log has other entries there, which nobody has committed, or lacks what comes before.
  @Test func aSegmentTakesThePlaceOfWhatWasNeverCommitted() throws {
    let group = CoreCluster(voters: 3)
    group.crash(1)
    group.node(1).replaceState(terms: [1, 1, 2, 2, 2], hardState: HardState(term: 2))
    group.start(1)
    group.deliver(
      chunk(group, behind: LogPosition(term: 4, index: 2), through: LogPosition(term: 5, index: 4)))
    guard case .appendReply(let refusal)? = group.said(from: 1, to: 2).last?.message else {
      Issue.record("nothing was said")
      return
    }
    #expect(
      refusal.result == .rejected(previous: 2, hint: LogPosition(term: 1, index: 2)))
    group.deliver(
      chunk(group, behind: LogPosition(term: 1, index: 2), through: LogPosition(term: 5, index: 4)))
    #expect(group.node(1).terms == [1, 1, 1, 5] && group[1].commit == 4 && group.violation == nil)
  }
}
