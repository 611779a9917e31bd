import LogFormat
import ServiceLifecycle
import Synchronization

/// An asynchronous sequence of the entries of a `SegmentedLog`.
///
/// The sequence delivers each entry once it is written, which may be before it is durable.
/// Iteration throws `LogError` with `trimmed` if the next entry has been trimmed, with `codec` if
/// it cannot be decoded, with `outOfRange` if the starting position is beyond the end of the log,
/// and with `cancelled` if the task is cancelled.
///
/// ## Truncation
///
/// After `SegmentedLog.truncate(after:)` returns, the sequence delivers none of the deleted
/// entries, even if it has buffered them. A finite sequence ends at the truncation. If a following
/// sequence has already delivered deleted entries, it rewinds and delivers their replacements.
///
/// To detect a rewind, watch for an entry whose index repeats or decreases. Then discard the
/// entries that you received earlier with that index or a higher one. The sequence never rewinds
/// past its starting index.
public struct LogEntries<Value: Sendable>: AsyncSequence, Sendable {
  /// The type of the values that the sequence delivers.
  public typealias Element = LogEntry<Value>
  let log: SegmentedLog
  let codec: LogCodec<Value>
  let start: ReadPosition
  let follows: Bool

  /// Creates an iterator, and resolves the start and the end of the read.
  public func makeAsyncIterator() -> Iterator { Iterator(self) }

  /// An iterator that buffers up to 1 MiB of payloads, or a single larger entry. It reads from disk
  /// on the calling thread.
  public struct Iterator: AsyncIteratorProtocol {
    private let log: SegmentedLog
    private let codec: LogCodec<Value>
    private let history: TruncationHistory
    private let startIndex: LogIndex
    /// Set if the log ended before the starting position when the iterator was created.
    private var startError: LogError?
    /// The index of the last entry to deliver, or `nil` when following the log.
    private var lastIndex: LogIndex?
    /// The index of the next entry to deliver.
    private var next: LogIndex
    /// The time of the starting position, until an entry has reached it.
    private var startTime: LogTime?
    private var buffer: [Entry] = []
    private var position = 0
    /// When the iterator last checked for truncations.
    private var checked: TruncationHistory.Mark

    init(_ entries: LogEntries) {
      log = entries.log
      codec = entries.codec
      let (history, mark, first, last, snapshot) = entries.log.driver.state.withLock {
        (
          $0.engine.truncationHistory, $0.engine.truncationHistory.mark, $0.engine.firstIndex,
          $0.engine.writtenIndex, entries.log.snapshotIndex ?? 0
        )
      }
      self.history = history
      checked = mark
      lastIndex = entries.follows ? nil : last
      startIndex =
        switch entries.start {
        case .earliest, .time: first
        case .latest: last + 1
        case .index(let index): Swift.max(index, 1)
        case .afterSnapshot: snapshot + 1
        }
      next = startIndex
      startTime = entries.start.startTime
      if let startTime, let directory = try? log.driver.directory() {
        next = log.driver.state.withLock { $0.engine.timeSeek }.startIndex(
          for: startTime, in: directory)
      }
      guard case .index(let index) = entries.start else { return }
      do { try log.requireReadPosition(index) } catch { startError = error }
    }

    /// Returns the next entry, or `nil` at the end of the sequence.
    public mutating func next() async throws(LogError) -> Element? {
      if let startError { throw startError }
      while true {
        rewindIfTruncated()
        if lastIndex.map({ next > $0 }) ?? Task.isShuttingDownGracefully { return nil }
        if Task.isCancelled { throw .cancelledEarly }
        if position < buffer.count {
          let entry = buffer[position]
          position += 1
          next = entry.index + 1
          if let startTime, entry.time < startTime { continue }
          startTime = nil
          return try LogEntry(entry, codec: codec)
        }
        if lastIndex == nil, try await !waitForEntry() { return nil }
        try fill()
      }
    }

    /// Returns the next entry, or `nil` at the end of the sequence.
    public mutating func next(
      isolation actor: isolated (any Actor)?
    ) async throws(LogError) -> Element? {
      try await next()
    }

    /// Waits for the next entry or a truncation. Returns `false` on close or graceful shutdown.
    private func waitForEntry() async throws(LogError) -> Bool {
      let driver = log.driver
      let condition = WaitCondition.readable(next, truncations: checked.count)
      let state = Mutex<(waiter: WaiterTable.Registration?, isInterrupted: Bool)>((nil, false))
      let result: Result<Void, LogError> = await withTaskCancellationOrGracefulShutdownHandler {
        await withCheckedContinuation { continuation in
          guard let waiter = driver.wait(.task(continuation), for: condition) else { return }
          let isInterrupted = state.withLock {
            $0.waiter = waiter
            return $0.isInterrupted
          }
          if isInterrupted { driver.cancel(waiter) }
        }
      } onCancelOrGracefulShutdown: {
        let waiter = state.withLock {
          $0.isInterrupted = true
          return $0.waiter
        }
        if let waiter { driver.cancel(waiter) }
      }
      guard case .failure(let error) = result else { return true }
      if error.code == .closed || error.code == .cancelled && !Task.isCancelled { return false }
      throw error
    }

    /// Refills the buffer. A concurrent truncation may leave it empty.
    private mutating func fill() throws(LogError) {
      position = 0
      buffer = []
      guard history.count == checked.count else { return }
      do throws(LogError) {
        // Empty payloads never reach the limit in bytes.
        buffer = try log.read(next...Swift.min(lastIndex ?? .max, next + 65_535))
      } catch {
        if history.count == checked.count { throw error }
      }
    }

    /// Discards the buffer if the log has been truncated since the last check. If the iterator has
    /// already delivered deleted entries, it also rewinds to deliver their replacements.
    private mutating func rewindIfTruncated() {
      guard let last = history.advance(&checked) else { return }
      lastIndex = lastIndex.map { Swift.min($0, last) }
      if next > last { next = Swift.max(startIndex, last + 1) }
      position = 0
      buffer = []
    }
  }
}
