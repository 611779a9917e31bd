import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

/// Tests a follower that receives a snapshot while its disk is slow or full.
@Suite struct IncomingSnapshotTests {
  private let leader = Member(id: 2, incarnation: UID(high: 1, low: 2))
  private let fixture: SingleNodeFixture
  private let epoch: ReplicationEpoch
  /// The metadata of the leader's snapshot, whose contents are in `file`.
  private let info: SnapshotInfo
  private let file: Bytes

  init() throws {
    fixture = try SingleNodeFixture(peers: [leader])
    epoch = ReplicationEpoch(boot: fixture.node.boot)
    var random = SplitMix64(seed: 5)
    let state = Bytes((0..<1000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
    (info, file) = try fixture.makeSnapshotFile(at: SnapshotName(index: 10, term: 1), state)
  }

  private func send(_ range: Range<Int>, of uid: UID? = nil) {
    var info = info
    info.uid = uid ?? info.uid
    let chunk = FileChunk(
      file: .snapshot(info), offset: range.lowerBound, bytes: range.count, epoch: epoch,
      firstContactIndex: 10)
    fixture.deliver(.chunk(chunk), from: leader, term: 1, chunk: file[range])
  }

  private var acknowledgedOffsets: [Int] {
    fixture.sent.compactMap { if case .chunkReply(let reply) = $0 { reply.received } else { nil } }
  }

  /// The follower acknowledges a chunk only after writing it. The leader's limit on unacknowledged
  /// chunks therefore also limits the follower's memory use.
  @Test func chunkIsAcknowledgedAfterItIsWritten() {
    fixture.deliver(heartbeat, from: leader, term: 1)
    fixture.autoCompletes = false
    send(0..<100)
    send(100..<200)
    #expect(acknowledgedOffsets.isEmpty)
    fixture.runPendingJobs()
    fixture.runPendingJobs()
    #expect(acknowledgedOffsets == [100, 200])
  }

  /// A halted node does not acknowledge a pending chunk, because a failure to write that chunk may
  /// have caused the halt.
  @Test func haltedNodeDoesNotAcknowledgeChunks() {
    fixture.deliver(heartbeat, from: leader, term: 1)
    fixture.autoCompletes = false
    send(0..<100)
    fixture.step(.stateMachineFailed("no such key"))
    fixture.runPendingJobs()
    #expect(acknowledgedOffsets.isEmpty)
  }

  /// If the disk is full, the node does not acknowledge the chunk, and deletes the partial snapshot
  /// file to free space for the log.
  @Test func chunkIsNotAcknowledgedWhenDiskIsFull() throws {
    fixture.deliver(heartbeat, from: leader, term: 1)
    fixture.autoCompletes = false
    send(0..<100)
    fixture.runPendingJobs()
    send(100..<200)
    send(200..<300)
    fixture.disk.capacity = 0
    fixture.runPendingJobs()
    #expect(acknowledgedOffsets == [100])
    fixture.runPendingJobs()
    #expect(try !fixture.disk.list().contains { $0.name.hasPrefix("snapshot.received") })
    // The follower reports offset 0, and the leader restarts the transfer.
    fixture.disk.capacity = nil
    send(100..<200)
    send(0..<100)
    fixture.runPendingJobs()
    #expect(acknowledgedOffsets == [100, 0, 100] && fixture.halt == nil)
  }

  /// The node holds its replies until its term is durable. It limits their number, because
  /// heartbeats keep arriving during a disk stall that may last for hours.
  @Test func heldRepliesAreBoundedDuringDiskStall() {
    fixture.autoCompletes = false
    for _ in 0..<10_000 { fixture.deliver(heartbeat, from: leader, term: 1) }
    #expect(fixture.sent.isEmpty)
    fixture.runPendingJobs()
    #expect((1...5000).contains(fixture.sent.count))
  }

  /// A new transfer discards the queued chunks of the previous transfer. Otherwise chunks would
  /// accumulate if the leader started many transfers during a disk stall.
  @Test func newSnapshotDiscardsQueuedChunksOfPreviousSnapshot() {
    fixture.deliver(heartbeat, from: leader, term: 1)
    fixture.autoCompletes = false
    let jobs = fixture.jobCount
    for number in 1...100 { send(0..<100, of: UID(high: 9, low: UInt64(number))) }
    for _ in 0..<200 { fixture.runPendingJobs() }
    #expect(fixture.jobCount == jobs + 2 && acknowledgedOffsets == [100])
  }

  /// A local snapshot at index 1 completes after the leader's snapshot at index 10. The leader's
  /// snapshot must remain the current snapshot.
  @Test func lateLocalSnapshotDoesNotSupersedeNewerSnapshot() throws {
    var builder = BatchBuilder(group: fixture.node.group, firstIndex: 1)
    builder.append(Bytes([1]).span, kind: .data, term: 1)
    let batch = try Batch(builder.finish(.none).body)
    fixture.deliver(
      .append(
        AppendRequest(
          previous: LogPosition(), entries: LogSlice(1...1, term: 1, bytes: 1), commit: 1,
          epoch: epoch, firstContactIndex: 10)), from: leader, term: 1, batches: [batch])
    fixture.autoCompletes = false
    send(0..<file.count)
    fixture.runPendingJobs()
    fixture.takeSnapshot(Bytes([1]), at: 1)
    let names = ["snapshot-10-1", "snapshot-1-1"]
    var order: [String] = []
    for _ in 0..<20 {
      fixture.runPendingJobs()
      let existing = Set(try fixture.disk.list().map(\.name))
      order += names.filter { existing.contains($0) && !order.contains($0) }
    }
    #expect(order == names && fixture.node.snapshotIndex == 10 && fixture.halt == nil)
  }

  private var heartbeat: Message {
    .append(
      AppendRequest(previous: LogPosition(), commit: 0, epoch: epoch, firstContactIndex: 10))
  }

  @Test func publishedSnapshotIsInstalledOnceSpaceReturns() throws {
    fixture.deliver(heartbeat, from: leader, term: 1)
    fixture.autoCompletes = false
    send(0..<file.count)
    while try !fixture.disk.list().contains(where: { $0.name == "snapshot-10-1" }) {
      fixture.runPendingJobs()
    }
    for (capacity, index) in [(0, 0), (nil, 10)] as [(Int?, LogIndex)] {
      fixture.disk.capacity = capacity
      for _ in 0..<50 {
        fixture.runPendingJobs()
        fixture.advanceTime(.milliseconds(20))
      }
      #expect(fixture.node.applied == index && fixture.halt == nil)
    }
    #expect(fixture.didReportDiskFull && !fixture.node.isOutOfSpace)
  }

  /// A log that has reached its quota can still install a snapshot, because resetting the log frees
  /// more space than the reset uses.
  @Test func logAtQuotaInstallsSnapshot() throws {
    var options = NodeOptions()
    options.engine.segmentBytes = 64 << 10
    options.engine.initialSegmentBytes = 16 << 10
    options.engine.reserveBytes = 16 << 10
    options.engine.bytesMax = 1 << 20
    options.engine.paddingBytesMax = .max
    options.snapshots = .onRequest
    let limited = try SingleNodeFixture(options, peers: [leader])
    let epoch = ReplicationEpoch(boot: limited.node.boot)
    for _ in 0..<1000 where !limited.node.isOutOfSpace {
      let previous = limited.node.lastPosition
      var builder = BatchBuilder(group: limited.node.group, firstIndex: previous.index + 1)
      builder.append(Bytes([1]).span, kind: .data, term: 1)
      let batch = try Batch(builder.finish(.none).body)
      let slice = LogSlice(previous.index + 1...previous.index + 1, term: 1, bytes: 1)
      limited.deliver(
        .append(
          AppendRequest(
            previous: previous, entries: slice, commit: previous.index, epoch: epoch,
            firstContactIndex: 10)), from: leader, term: 1, batches: [batch])
    }
    try #require(limited.didReportDiskFull && limited.node.isOutOfSpace == true)
    let index = limited.node.lastPosition.index + 10
    let (info, file) = try limited.makeSnapshotFile(
      at: SnapshotName(index: index, term: 1), Bytes([1]))
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: file.count, epoch: epoch, firstContactIndex: 10)
    limited.deliver(.chunk(chunk), from: leader, term: 1, chunk: file)
    #expect(limited.node.applied == index && limited.halt == nil)
    try limited.reopen()
    #expect(limited.node.lastPosition == LogPosition(term: 1, index: index))
  }

  /// Applying the first batches of a message may be the only way to free space for the others.
  @Test func batchesThatFitAreAppliedBeforeTheRestOfTheirMessage() throws {
    let batches = try (1...8).map { (index: LogIndex) in
      var builder = BatchBuilder(group: fixture.node.group, firstIndex: index)
      builder.append(Bytes([UInt8](repeating: 1, count: 900 << 10)).span, kind: .data, term: 1)
      return try Batch(builder.finish(.none).body)
    }
    fixture.step(.deadline)
    fixture.disk.capacity = 5 << 20
    let request = AppendRequest(
      previous: LogPosition(), entries: LogSlice(1...8, term: 1, bytes: 7 << 20), commit: 8,
      epoch: epoch)
    fixture.deliver(.append(request), from: leader, term: 1, batches: batches)
    let applied = fixture.node.applied
    #expect(fixture.didReportDiskFull && (1..<8).contains(applied))
    fixture.disk.capacity = nil
    try fixture.reopen()
    #expect(fixture.node.lastPosition.index == applied)
  }

  /// A log write that is waiting for disk space does not prevent the installation of a snapshot
  /// that covers the unwritten entry.
  @Test func snapshotSupersedesWriteBlockedByFullDisk() throws {
    var builder = BatchBuilder(group: fixture.node.group, firstIndex: 1)
    builder.append(Bytes([UInt8](repeating: 1, count: 3 << 20)).span, kind: .data, term: 1)
    let batch = try Batch(builder.finish(.none).body)
    // Let the node create its reserve first.
    fixture.step(.deadline)
    fixture.disk.capacity = 5 << 20
    fixture.deliver(
      .append(
        AppendRequest(
          previous: LogPosition(), entries: LogSlice(1...1, term: 1, bytes: 3 << 20), commit: 0,
          epoch: epoch, firstContactIndex: 10)), from: leader, term: 1, batches: [batch])
    try #require(fixture.didReportDiskFull, "the disk was never full")
    send(0..<file.count - 1)
    fixture.autoCompletes = false
    send(file.count - 1..<file.count)
    // Run the jobs step by step, with time for write retries in between. Lift the capacity limit
    // once the snapshot file has its final name.
    for _ in 0..<20 where fixture.node.lastPosition.index != 10 {
      fixture.runPendingJobs()
      if try fixture.disk.list().contains(where: { $0.name == "snapshot-10-1" }) {
        fixture.disk.capacity = nil
      }
      fixture.advanceTime(.milliseconds(250))
    }
    #expect(fixture.halt == nil && fixture.node.lastPosition == LogPosition(term: 1, index: 10))
  }
}
