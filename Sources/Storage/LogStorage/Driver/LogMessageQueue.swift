import DequeModule
import Dispatch
import LogIO
package import Logging
import Synchronization

/// Passes log messages to their swift-log handler on a separate thread, so that a handler that
/// blocks, for example on a full pipe, does not block the thread that logs.
///
/// Invariants:
/// - Messages reach the handler in order, one at a time.
/// - The queue is bounded in bytes. A message that does not fit is dropped, and a line with the
///   number of dropped messages marks the gap.
/// - Repeated messages are limited by a `LogMessageLimiter`.
/// - The thread exists only while there is something to write, so the queue needs no shutdown.
package final class LogMessageQueue: Sendable {
  private struct Line {
    let handler: any LogHandler
    var event: LogEvent
    let time: Duration

    /// An estimate of the memory that the line occupies.
    var bytes: Int {
      (event.metadata ?? [:]).reduce(256) { $0 + 128 + "\($1.value)".utf8.count }
    }
  }

  private struct State {
    var lines = Deque<Line>()
    var bytes = 0
    /// The number of messages that were dropped after the last of `lines`.
    var droppedCount = 0
    var onDrop: (@Sendable () -> Void)?
    var limiter = LogMessageLimiter<Line>()
    var intervalEnd = Duration.zero
    var hasThread = false
    /// When the handler was called, or nil if no call is in progress.
    var writeStart: Duration?
  }

  private enum Step {
    case write(Line)
    case wait(Duration)
    case exit
  }

  private struct Handler: LogHandler {
    let queue: LogMessageQueue
    var base: any LogHandler

    var logLevel: Logger.Level {
      get { base.logLevel }
      set { base.logLevel = newValue }
    }

    var metadata: Logger.Metadata {
      get { base.metadata }
      set { base.metadata = newValue }
    }

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
      get { base[metadataKey: key] }
      set { base[metadataKey: key] = newValue }
    }

    func log(event: LogEvent) { queue.add(event, for: base) }
  }

  /// The length at which a metadata value is cut off, because a peer can supply some values.
  private static let valueBytesMax = 4096
  /// A line that waited longer than this says so, because the handler supplies the timestamp.
  private static let delayMax = Duration.seconds(1)

  private let destination: Logger
  private let bytesMax: Int
  private let interval: Duration
  private let state = Mutex(State())
  private let parker = Parker()

  /// Creates an empty queue.
  ///
  /// - Parameters:
  ///   - destination: Receives the reports of dropped messages.
  ///   - bytesMax: The limit on the memory for queued messages.
  ///   - interval: The interval of the rate limits.
  package init(_ destination: Logger, bytesMax: Int = 1 << 20, interval: Duration = .seconds(60)) {
    self.destination = destination
    self.bytesMax = bytesMax
    self.interval = interval
  }

  /// Returns the queue that `logger` writes to, or a new queue if it has none.
  package static func serving(_ logger: Logger) -> LogMessageQueue {
    (logger.handler as? Handler)?.queue ?? LogMessageQueue(logger)
  }

  /// Returns a logger whose messages pass through this queue on their way to `logger`.
  package func wrap(_ logger: Logger) -> Logger {
    if (logger.handler as? Handler)?.queue === self { return logger }
    var wrapped = logger
    wrapped.handler = Handler(queue: self, base: logger.handler)
    return wrapped
  }

  /// Sets the function that is called for each dropped message, on the thread that logged it.
  package func onDrop(_ body: @escaping @Sendable () -> Void) {
    state.withLock { $0.onDrop = body }
  }

  /// Blocks until the queued messages and the counts of suppressed lines have been written, or
  /// until `timeout` expires. The time for which the handler has already been blocked counts.
  package func flushBlocking(timeout: Duration = .seconds(2)) {
    let deadline = (state.withLock { $0.writeStart } ?? monotonicNow()) + timeout
    while !requestFlush(mayBlock: true), monotonicNow() < deadline {
      BlockingThread.sleep(for: .milliseconds(1))
    }
  }

  /// Like `flushBlocking`, but suspends instead of blocking. Cancellation has no effect.
  package func flush() async {
    if requestFlush(mayBlock: false) { return }
    await withCheckedContinuation { continuation in
      DispatchQueue(label: "raftlog.messages").async { [self] in
        flushBlocking()
        continuation.resume()
      }
    }
  }

  /// Ends the rate limits' interval, and returns true if everything has been written.
  private func requestFlush(mayBlock: Bool) -> Bool {
    let isIdle = state.withLock { state in
      state.intervalEnd = .zero
      return !state.hasThread && state.lines.isEmpty && state.droppedCount == 0
        && !state.limiter.hasSuppressedLines
    }
    if !isIdle { wakeThread(mayBlock: mayBlock) }
    return isIdle
  }

  private func add(_ event: LogEvent, for handler: any LogHandler) {
    var event = event
    event.metadata = event.metadata?.mapValues { value in
      let text = "\(value)".utf8
      guard text.count > Self.valueBytesMax else { return value }
      return .string(String(decoding: text.prefix(Self.valueBytesMax), as: UTF8.self) + "...")
    }
    let line = Line(handler: handler, event: event, time: monotonicNow())
    let onDrop: (@Sendable () -> Void)? = state.withLock { state in
      endIntervalIfDue(&state, at: line.time)
      let (message, metadata) = ("\(line.event.message)", line.event.metadata ?? [:])
      guard state.limiter.admit(line, message: message, metadata: metadata) else { return nil }
      guard state.bytes + line.bytes <= bytesMax else {
        state.droppedCount += 1
        return state.onDrop
      }
      append(line, to: &state)
      return nil
    }
    onDrop?()
    wakeThread()
  }

  private func append(_ line: Line, to state: inout State) {
    if let report = takeDropReport(&state, at: line.time) { append(report, to: &state) }
    state.lines.append(line)
    state.bytes += line.bytes
  }

  private func takeDropReport(_ state: inout State, at now: Duration) -> Line? {
    guard state.droppedCount > 0 else { return nil }
    let event = LogEvent(
      level: max(.warning, destination.logLevel), message: "log messages dropped",
      metadata: ["count": "\(exchange(&state.droppedCount, with: 0))"], source: nil, file: #fileID,
      function: #function, line: #line)
    return Line(handler: destination.handler, event: event, time: now)
  }

  /// Queues the counts of suppressed lines. While the queue is full, the interval is extended
  /// instead, so the counts are not lost and exceed `bytesMax` by one line per message at most.
  private func endIntervalIfDue(_ state: inout State, at now: Duration) {
    guard now >= state.intervalEnd, state.bytes < bytesMax || state.lines.isEmpty else { return }
    state.intervalEnd = now + interval
    for (last, count) in state.limiter.endInterval() {
      var line = Line(handler: last.handler, event: last.event, time: now)
      line.event.metadata = (last.event.metadata ?? [:]).merging(["suppressed": "\(count)"]) { $1 }
      append(line, to: &state)
    }
  }

  /// If no thread can be created, a caller that may block writes the messages itself, because they
  /// probably explain why the process is failing. Otherwise the next call tries again.
  private func wakeThread(mayBlock: Bool = false) {
    if state.withLock({ exchange(&$0.hasThread, with: true) }) { return parker.wake() }
    if BlockingThread.start({ [self] in run(mayWait: true) }) { return }
    if mayBlock { run(mayWait: false) } else { state.withLock { $0.hasThread = false } }
  }

  private func run(mayWait: Bool) {
    while true {
      let now = monotonicNow()
      switch state.withLock({ nextStep(&$0, at: now, mayWait: mayWait) }) {
      case .write(var line):
        if now - line.time > Self.delayMax {
          let delay: Logger.Metadata = ["delayed": "\((now - line.time).components.seconds)s"]
          line.event.metadata = delay.merging(line.event.metadata ?? [:]) { $1 }
        }
        line.handler.log(event: line.event)
      case .wait(let duration): parker.park(timeout: duration)
      case .exit: return
      }
    }
  }

  private func nextStep(_ state: inout State, at now: Duration, mayWait: Bool) -> Step {
    endIntervalIfDue(&state, at: now)
    state.writeStart = now
    if let line = state.lines.popFirst() {
      state.bytes -= line.bytes
      return .write(line)
    }
    if let report = takeDropReport(&state, at: now) { return .write(report) }
    state.writeStart = nil
    if mayWait, state.limiter.hasSuppressedLines { return .wait(state.intervalEnd - now) }
    state.hasThread = false
    return .exit
  }
}
