// SnapshotArrivalTests: a follower that gets a snapshot while its disk is slow, or full.

import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

@Suite struct SnapshotArrivalTests {
  private let leader = Member(id: 2, incarnation: UID(high: 1, low: 2))
  private let lone: SingleNodeFixture
  private let session: ReplicationEpoch
  /// A snapshot's file, as the leader has it.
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

  /// The leader's window is what bounds the parts that are in memory: it hears how far the disk has come.
  @Test func aPartIsAcknowledgedWhenItIsWritten() {
    lone.hear(heartbeat, from: leader, term: 1)
    lone.isPrompt = false
    send(0..<100)
    send(100..<200)
    #expect(received.isEmpty)
    lone.work()
    lone.work()
    #expect(received == [100, 200])
  }

  /// It may have stopped because that very part could not be written.
  @Test func aNodeThatHaltedAcknowledgesNoParts() {
    lone.hear(heartbeat, from: leader, term: 1)
    lone.isPrompt = false
    send(0..<100)
    lone.step(.stateMachineFailed("no such key"))
    lone.work()
    #expect(received.isEmpty)
  }

  /// What there is no room for has not arrived, and takes none from the log.
  @Test func aPartThatCannotBeWrittenIsNotAcknowledged() throws {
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
    // The leader finds out, and begins again.
    lone.disk.capacity = nil
    send(100..<200)
    send(0..<100)
    lone.work()
    #expect(received == [100, 0, 100] && lone.halt == nil)
  }

  /// A disk may hang for hours, and the leader is heard all that time.
  @Test func whatWaitsForTheDiskDoesNotFillTheMemory() {
    lone.isPrompt = false
    for _ in 0..<10_000 { lone.hear(heartbeat, from: leader, term: 1) }
    #expect(lone.sent.isEmpty)
    lone.work()
    #expect((1...5000).contains(lone.sent.count))
  }

  /// Leaders take new snapshots all that time.
  @Test func whatWaitsOfAnEarlierSnapshotGoes() {
    lone.hear(heartbeat, from: leader, term: 1)
    lone.isPrompt = false
    let jobs = lone.jobs
    for number in 1...100 { send(0..<100, of: UID(high: 9, low: UInt64(number))) }
    for _ in 0..<200 { lone.work() }
    #expect(lone.jobs == jobs + 2 && received == [100])
  }

  /// Its own state may still be on its way to the disk when a later one of the leader's has its name.
  @Test func aSnapshotThatIsKeptLateIsNotTheNewest() throws {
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
      let there = Set(try lone.disk.list().map(\.name))
      order += names.filter { there.contains($0) && !order.contains($0) }
    }
    #expect(order == names && lone.node.snapshotIndex == 10 && lone.halt == nil)
  }

  private var heartbeat: Message {
    .append(
      AppendRequest(previous: LogPosition(), commit: 0, epoch: session, firstContactIndex: 10))
  }

  /// A log that has all that it may take begins anew behind a snapshot all the same, for it lets go of more than it needs.
  @Test func aLogAtItsCapTakesASnapshot() throws {
    var options = NodeOptions()
    options.engine.segmentBytes = 64 << 10
    options.engine.initialSegmentBytes = 16 << 10
    options.engine.reserveBytes = 16 << 10
    options.engine.bytesMax = 1 << 20
    options.snapshots = .onRequest
    let capped = try SingleNodeFixture(options, peers: [leader])
    let session = ReplicationEpoch(boot: capped.node.boot)
    for _ in 0..<1000 where !capped.isFull {
      let previous = capped.node.lastPosition
      var builder = BatchBuilder(group: capped.node.group, firstIndex: previous.index + 1)
      builder.append(Bytes([1]).span, kind: .data, term: 1)
      let batch = try Batch(builder.finish(.none).body)
      let slice = LogSlice(previous.index + 1...previous.index + 1, term: 1, bytes: 1)
      capped.hear(
        .append(
          AppendRequest(
            previous: previous, entries: slice, commit: previous.index, epoch: session,
            firstContactIndex: 10)), from: leader, term: 1, batches: [batch])
    }
    try #require(capped.isFull)
    let index = capped.node.lastPosition.index + 10
    let (info, file) = try capped.snapshot(at: SnapshotName(index: index, term: 1), Bytes([1]))
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: file.count, epoch: session, firstContactIndex: 10)
    capped.hear(.chunk(chunk), from: leader, term: 1, chunk: file)
    #expect(capped.node.applied == index && capped.halt == nil)
    try capped.reopen()
    #expect(capped.node.lastPosition == LogPosition(term: 1, index: index))
  }

  /// What the disk had no room for is in the snapshot: the node goes on behind that.
  @Test func aFullDiskWaitsForASnapshot() throws {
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
    // Each job by itself, and time for the disk to be asked again in between. There is room from the moment on
    // in which the log begins behind the snapshot.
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
