import LogStorage
import Logging
import ServiceLifecycle
import SimulatedIO
import SimulatedStorage
import TestSupport
import Testing

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

@Suite(.timeLimit(.minutes(10))) struct TypedLogTests {
  let directory = TemporaryDirectory()
  let disk = SharedDisk()
  let log: TypedLog<Int>

  init() throws {
    log = TypedLog(try SegmentedLog.open(disk, options: .tiny, seed: 1), codec: .json(Int.self))
  }

  @Test func scopeClosesLogWhenBodyThrows() async throws {
    var escaped: SegmentedLog?
    await #expect(throws: CancellationError.self) {
      try await SegmentedLog.withLog(at: directory.path) { log in
        escaped = log
        try await log.append(Data("1".utf8))
        try await log.append(contentsOf: ["2".utf8, "3".utf8])
        throw CancellationError()
      }
    }
    #expect(await logError { try await escaped?.append([1]) }?.code == .closed)
    let values = try await SegmentedLog.withLog(at: directory.path, codec: .json(Int.self)) {
      try await $0.entries().values()
    }
    #expect(values == [1, 2, 3])
  }

  @Test func readsOfEmptyLogEnd() async throws {
    #expect(try log.bounds.isEmpty && log.base.read(from: 1).isEmpty)
    for position: ReadPosition in [.earliest, .latest, .afterSnapshot, .index(0), .after(0)] {
      #expect(try await log.entries(from: position).values().isEmpty)
    }
  }

  @Test(arguments: [LogIndex(3), .max]) func readBeyondTheEndFails(cursor: LogIndex) async throws {
    try await log.append(contentsOf: 1...2)
    #expect(try await log.entries(from: .after(2)).values().isEmpty)
    #expect(try log.base.read(from: 3).isEmpty)
    #expect(await logError { try log.base.read(from: max(cursor, 4)) }?.code == .outOfRange)
    let finite = await logError { try await log.entries(from: .after(cursor)).values() }
    #expect(finite?.code == .outOfRange && finite?.message.contains("ends at 2") == true)
    // Growing past the position does not hide the entries that the reader would skip.
    var following = log.follow(from: .after(cursor)).makeAsyncIterator()
    try await log.append(contentsOf: 3...5)
    #expect(await logError { try await following.next() }?.code == .outOfRange)
  }

  @Test func readReturnsOneEntry() async throws {
    try await log.append(contentsOf: [10, 20])
    try await log.base.append("text".utf8)
    try await log.trim(before: 2)
    let entry = try log.read(2)
    #expect(entry == LogEntry(index: 2, term: 0, time: entry.time, value: 20))
    #expect(await logError { try log.read(1) }?.firstIndex == 2)
    #expect(await logError { try log.read(3) }?.index == 3)
    #expect(await logError { try log.read(4) }?.code == .outOfRange)
  }

  @Test func finiteReadIgnoresLaterAppendsAndEndsAtTruncation() async throws {
    try await log.append(contentsOf: 1...2)
    for try await entry in log.entries() { try await log.append(entry.value + 2) }
    #expect(try await log.entries(from: .after(1)).values() == [2, 3, 4])
    var entries = log.entries().makeAsyncIterator()
    #expect(try await entries.next()?.value == 1)
    try await log.base.replace(after: 1, with: [Bytes("5")])
    #expect(try await entries.next() == nil)
  }

  @Test func finiteReadIgnoresManyTruncationsBeyondItsEnd() async throws {
    try await log.base.start(at: 11)
    try await log.append(contentsOf: 1...2)
    var entries = log.entries().makeAsyncIterator()
    for index in 12..<100 as Range<LogIndex> {
      try await log.base.replace(after: index, with: [Bytes("5"), Bytes("6")])
    }
    for value in [1, 2, nil] { #expect(try await entries.next()?.value == value) }
  }

  @Test func finiteReadFailsIfTheLogRestartsAfterIt() async throws {
    try await log.append(contentsOf: 1...2)
    var entries = log.entries().makeAsyncIterator()
    try await log.trim(before: 3)
    try await log.base.start(at: 11)
    #expect(await logError { try await entries.next() }?.code == .trimmed)
  }

  @Test func trimmedReadReportsFirstIndex() async throws {
    try await log.append(contentsOf: 1...3)
    try await log.trim(before: 0)
    try await log.trim(before: 3)
    #expect(await logError { try await log.entries(from: .index(2)).values() }?.firstIndex == 3)
    #expect(try await log.entries().values() == [3])
    try await log.trim(before: 4)
    #expect(log.bounds == LogBounds(firstIndex: 4, lastIndex: 3))
  }

  @Test func codecErrorsAreTyped() async throws {
    let doubles = TypedLog(log.base, codec: .json(Double.self))
    #expect(await logError { try await doubles.append(contentsOf: [1, .nan]) }?.code == .codec)
    try await log.base.append(contentsOf: ["1".utf8, "text".utf8])
    let error = await logError { try await log.entries().values() }
    #expect(error?.index == 2 && error?.underlyingError is DecodingError)
  }

  @Test func cancelledTaskAppendsNothing() async {
    let task = Task { [log] in
      unsafe withUnsafeCurrentTask { unsafe $0?.cancel() }
      return await [
        logError { try await log.append(1) }?.code,
        logError { try await log.base.replace(after: 0, with: [Bytes()]) }?.code,
      ]
    }
    #expect(await task.value == [.cancelled, .cancelled])
    #expect(log.base.appendedIndex == 0)
  }

  @Test func smallPayloadDoesNotShareItsBatch() async throws {
    func address(_ bytes: Bytes) -> Int {
      unsafe bytes.withUnsafeBytes { Int(bitPattern: $0.baseAddress) }
    }
    try await log.append(contentsOf: 1...3)
    let shared = try log.base.read(1...1)[0].payload
    try #require(address(log.base.read(1...1)[0].payload) == address(shared))
    let payloads = try await [
      log.base.read(1).payload, log.base.read(from: 1)[0].payload, log.base.entries().values()[0],
    ]
    #expect(payloads.allSatisfy { $0 == shared && address($0) != address(shared) })
  }

  @Test func fullDiskLeavesPrefixThatBoundsReports() async throws {
    disk.withDisk { $0.capacity = $0.usedBytes }
    #expect(await logError { try await log.append(contentsOf: 1...900) }?.code == .diskFull)
    let count = Int(log.bounds.lastIndex)
    try #require(count > 0 && count < 900)
    disk.withDisk { $0.capacity = nil }
    try await log.append(contentsOf: count + 1...900)
    #expect(try await log.entries().values() == Array(1...900))
  }

  @Test(arguments: [0, 50]) func gracefulShutdownEndsFollowing(delay: Int) async throws {
    struct Consumer: Service {
      let log: TypedLog<Int>
      let received: AsyncStream<Void>.Continuation
      func run() async throws { for try await _ in log.follow() { received.yield() } }
    }
    let (received, continuation) = AsyncStream<Void>.makeStream()
    let group = ServiceGroup(
      services: [Consumer(log: log, received: continuation)], logger: Logger(label: "test"))
    async let running: Void = group.run()
    try await log.append(1)
    for await _ in received { break }
    try await Task.sleep(for: .milliseconds(delay))
    await group.triggerGracefulShutdown()
    try await running
  }
}
