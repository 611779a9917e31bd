import InMemoryLogging
import LogIO
import LogStorage
import Logging
import Synchronization
import TestSupport
import Testing

@Suite(.timeLimit(.minutes(5))) struct LogMessageQueueTests {
  private typealias Limiter = LogMessageLimiter<Int>

  /// Records messages, but only once its latch is open.
  private struct BlockingHandler: LogHandler {
    let latch = Latch()
    let output = InMemoryLogHandler()
    var logLevel = Logger.Level.info
    var metadata = Logger.Metadata()

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
      get { metadata[key] }
      set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
      _ = latch.wait()
      output.log(event: event)
    }
  }

  private let handler = BlockingHandler()
  private var destination: Logger { Logger(label: "test") { _ in handler } }

  @Test func blockedHandlerCausesCountedDropsAndDoesNotPreventFlush() {
    let queue = LogMessageQueue(destination, bytesMax: 4000)
    let drops = Atomic(0)
    queue.onDrop { drops.add(1, ordering: .relaxed) }
    let logger = queue.wrap(destination)
    for number in 0..<50 { logger.info("line", metadata: ["number": "\(number)"]) }
    queue.flushBlocking(timeout: .milliseconds(10))
    let dropped = drops.load(ordering: .relaxed)
    #expect(handler.output.entries.isEmpty && (35..<50).contains(dropped))

    handler.latch.open(.done)
    queue.flushBlocking(timeout: .seconds(200))
    let entries = handler.output.entries
    let numbers = entries.compactMap { $0.metadata["number"].flatMap { Int("\($0)") } }
    let counts = entries.compactMap { $0.metadata["count"].flatMap { Int("\($0)") } }
    #expect(numbers == numbers.sorted() && numbers.count == 50 - dropped)
    #expect(counts.reduce(0, +) == dropped && entries.last?.message == "log messages dropped")
  }

  @Test func flushReportsSuppressedLines() {
    handler.latch.open(.done)
    let queue = LogMessageQueue(destination, interval: .seconds(1000))
    for _ in 0..<12 { queue.wrap(destination).info("again") }
    queue.flushBlocking(timeout: .seconds(200))
    #expect(
      handler.output.entries.map { $0.metadata["suppressed"] } == [nil, nil, nil, nil, nil, "7"])
  }

  @Test func suppressedLinesAreReportedWithoutAnotherMessage() async throws {
    handler.latch.open(.done)
    let logger = LogMessageQueue(destination, interval: .milliseconds(100)).wrap(destination)
    for _ in 0..<50 { logger.info("again") }
    func total() -> Int {
      handler.output.entries.reduce(0) { $0 + Int("\($1.metadata["suppressed"] ?? "1")")! }
    }
    while total() < 50 { try await Task.sleep(for: .milliseconds(5)) }
    #expect(total() == 50)
  }

  @Test func longValueIsCutOff() {
    handler.latch.open(.done)
    let queue = LogMessageQueue(destination)
    let long = String(repeating: "x", count: 2 << 20)
    queue.wrap(destination).info("line", metadata: ["value": "\(long)"])
    queue.flushBlocking(timeout: .seconds(200))
    #expect(handler.output.entries.map { $0.metadata["value"]?.description.count } == [4099])
  }

  @Test func varyingValuesAreLimitedWithoutAffectingOtherMessages() {
    var limiter = Limiter()
    let admitted = (0..<1000).count { limiter.admit($0, message: "a", metadata: ["n": "\($0)"]) }
    let isOtherAdmitted = limiter.admit(0, message: "b", metadata: [:])
    #expect(admitted == Limiter.similarLinesMax && isOtherAdmitted)
    let reports = limiter.endInterval()
    #expect(reports.map { [$0.last, $0.count] } == [[999, 900]])
    let isAdmittedAgain = limiter.admit(0, message: "a", metadata: [:])
    #expect(isAdmittedAgain)
  }

  @Test func distinctMessagesDoNotGrowTheTable() {
    var limiter = Limiter()
    let admitted = (0..<1000).count { limiter.admit($0, message: "\($0)", metadata: [:]) }
    #expect(admitted == Limiter.messagesMax + Limiter.identicalLinesMax)
  }
}
