import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

/// Tests a follower that receives a snapshot while its disk is slow or full.
@Suite struct SnapshotArrivalTests {
  private let leader = Member(id: 2, incarnation: UID(high: 1, low: 2))
  private let lone: SingleNodeFixture
  private let session: ReplicationEpoch
  /// The metadata of the leader's snapshot, whose contents are in `file`.
  private let info: SnapshotInfo
  private let file: Bytes

  init() throws {
    lone = try SingleNodeFixture(peers: [leader])
    session = ReplicationEpoch(boot: lone.node.boot)
    var random = SplitMix64(seed: 5)
    let state = Bytes((0..<1000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
    (info, file) = try lone.snapshot(at: SnapshotName(index: 10, term: 1), state)
  }

  private func send(_ range: Range<Int>, of uid: UID? = nil) {
    var info = info
    info.uid = uid ?? info.uid
    let chunk = FileChunk(
      file: .snapshot(info), offset: range.lowerBound, bytes: range.count, epoch: session,
      firstContactIndex: 10)
    lone.hear(.chunk(chunk), from: leader, term: 1, chunk: file[range])
  }

  private var received: [Int] {
    lone.sent.compactMap { if case .chunkReply(let reply) = $0 { reply.received } else { nil } }
  }

  /// Acknowledging after the write lets the leader's window bound the chunks in the follower's
  /// memory.
  @Test func chunkIsAcknowledgedAfterItIsWritten() {
    lone.hear(heartbeat, from: leader, term: 1)
    lone.isPrompt = false
    send(0..<100)
    send(100..<200)
    #expect(received.isEmpty)
    lone.work()
    lone.work()
    #expect(received == [100, 200])
  }

  /// The node may have halted because the write of that chunk failed.
  @Test func haltedNodeDoesNotAcknowledgeChunks() {
    lone.hear(heartbeat, from: leader, term: 1)
    lone.isPrompt = false
    send(0..<100)
    lone.step(.stateMachineFailed("no such key"))
    lone.work()
    #expect(received.isEmpty)
  }

  /// The node also deletes the partial file to free space for the log.
  @Test func chunkIsNotAcknowledgedWhenDiskIsFull() throws {
    lone.hear(heartbeat, from: leader, term: 1)
    lone.isPrompt = false
    send(0..<100)
    lone.work()
    send(100..<200)
    send(200..<300)
    lone.disk.capacity = 0
    lone.work()
    #expect(received == [100])
    lone.work()
    #expect(try !lone.disk.list().contains { $0.name.hasPrefix("snapshot.received") })
    // The follower reports offset 0, and the leader restarts the transfer.
    lone.disk.capacity = nil
    send(100..<200)
    send(0..<100)
    lone.work()
    #expect(received == [100, 0, 100] && lone.halt == nil)
  }

  /// Replies are held until the term is durable, while heartbeats may keep arriving for hours.
  @Test func heldRepliesAreBoundedDuringDiskStall() {
    lone.isPrompt = false
    for _ in 0..<10_000 { lone.hear(heartbeat, from: leader, term: 1) }
    #expect(lone.sent.isEmpty)
    lone.work()
    #expect((1...5000).contains(lone.sent.count))
  }

  /// The leader may start many transfers during a disk stall. Their chunks must not accumulate.
  @Test func newSnapshotDiscardsQueuedChunksOfPreviousSnapshot() {
    lone.hear(heartbeat, from: leader, term: 1)
    lone.isPrompt = false
    let jobs = lone.jobs
    for number in 1...100 { send(0..<100, of: UID(high: 9, low: UInt64(number))) }
    for _ in 0..<200 { lone.work() }
    #expect(lone.jobs == jobs + 2 && received == [100])
  }

  /// The local snapshot at index 1 is published after the leader's snapshot at index 10.
  @Test func lateLocalSnapshotDoesNotSupersedeNewerSnapshot() throws {
    var builder = BatchBuilder(group: lone.node.group, firstIndex: 1)
    builder.append(Bytes([1]).span, kind: .data, term: 1)
    let batch = try Batch(builder.finish(.none).body)
    lone.hear(
      .append(
        AppendRequest(
          previous: LogPosition(), entries: LogSlice(1...1, term: 1, bytes: 1), commit: 1,
          epoch: session, firstContactIndex: 10)), from: leader, term: 1, batches: [batch])
    lone.isPrompt = false
    send(0..<file.count)
    lone.work()
    lone.capture(Bytes([1]), at: 1)
    let names = ["snapshot-10-1", "snapshot-1-1"]
    var order: [String] = []
    for _ in 0..<20 {
      lone.work()
      let existing = Set(try lone.disk.list().map(\.name))
      order += names.filter { existing.contains($0) && !order.contains($0) }
    }
    #expect(order == names && lone.node.snapshotIndex == 10 && lone.halt == nil)
  }

  private var heartbeat: Message {
    .append(
      AppendRequest(previous: LogPosition(), commit: 0, epoch: session, firstContactIndex: 10))
  }

  /// Resetting the log to the snapshot frees more space than it needs.
  @Test func logAtQuotaInstallsSnapshot() throws {
    var options = NodeOptions()
    options.engine.segmentBytes = 64 << 10
    options.engine.initialSegmentBytes = 16 << 10
    options.engine.reserveBytes = 16 << 10
    options.engine.bytesMax = 1 << 20
    options.snapshots = .onRequest
    let limited = try SingleNodeFixture(options, peers: [leader])
    let epoch = ReplicationEpoch(boot: limited.node.boot)
    for _ in 0..<1000 where !limited.isFull {
      let previous = limited.node.lastPosition
      var builder = BatchBuilder(group: limited.node.group, firstIndex: previous.index + 1)
      builder.append(Bytes([1]).span, kind: .data, term: 1)
      let batch = try Batch(builder.finish(.none).body)
      let slice = LogSlice(previous.index + 1...previous.index + 1, term: 1, bytes: 1)
      limited.hear(
        .append(
          AppendRequest(
            previous: previous, entries: slice, commit: previous.index, epoch: epoch,
            firstContactIndex: 10)), from: leader, term: 1, batches: [batch])
    }
    try #require(limited.isFull)
    let index = limited.node.lastPosition.index + 10
    let (info, file) = try limited.snapshot(at: SnapshotName(index: index, term: 1), Bytes([1]))
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: file.count, epoch: epoch, firstContactIndex: 10)
    limited.hear(.chunk(chunk), from: leader, term: 1, chunk: file)
    #expect(limited.node.applied == index && limited.halt == nil)
    try limited.reopen()
    #expect(limited.node.lastPosition == LogPosition(term: 1, index: index))
  }

  /// The snapshot covers the entry that did not fit on the disk.
  @Test func snapshotSupersedesWriteBlockedByFullDisk() throws {
    var builder = BatchBuilder(group: lone.node.group, firstIndex: 1)
    builder.append(Bytes([UInt8](repeating: 1, count: 3 << 20)).span, kind: .data, term: 1)
    let batch = try Batch(builder.finish(.none).body)
    lone.disk.capacity = 5 << 20
    lone.hear(
      .append(
        AppendRequest(
          previous: LogPosition(), entries: LogSlice(1...1, term: 1, bytes: 3 << 20), commit: 0,
          epoch: session, firstContactIndex: 10)), from: leader, term: 1, batches: [batch])
    try #require(lone.isFull, "the disk was never full")
    send(0..<file.count - 1)
    lone.isPrompt = false
    send(file.count - 1..<file.count)
    // Run the jobs step by step, with time for write retries in between. Free the disk once the
    // snapshot is published.
    for _ in 0..<20 where lone.node.lastPosition.index != 10 {
      lone.work()
      if try lone.disk.list().contains(where: { $0.name == "snapshot-10-1" }) {
        lone.disk.capacity = nil
      }
      lone.pass(.milliseconds(250))
    }
    #expect(lone.halt == nil && lone.node.lastPosition == LogPosition(term: 1, index: 10))
  }
}
