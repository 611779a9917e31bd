import LogBuffers
import LogFormat
import LogIO
import LogRecovery

/// Reads entries from an open log, concurrently with the writer.
///
/// Invariants:
/// - Only written entries are returned.
/// - Each result reflects one state of the log, even if the log is truncated during the read.
/// - A file that compaction deletes during a read is either read successfully or reported as
///   trimmed, never as corrupt.
final class SegmentedLogReader: Sendable {
  private let driver: LogDriver
  private let indexes = BatchIndexCache()
  private let history: TruncationHistory

  init(_ driver: LogDriver) {
    self.driver = driver
    history = driver.state.withLock { $0.engine.truncationHistory }
  }

  /// The maximum number of attempts at a read whose file is deleted concurrently.
  private static let attemptsMax = 4

  func read(
    from first: LogIndex, to last: LogIndex, bytesMax: Int
  ) throws(LogError) -> [Entry] {
    var entries: [Entry] = []
    var bytes = 0
    var next = first
    var checked = driver.state.withLock { _ in history.mark }
    repeat {
      var chunk: (entries: [Entry], isLast: Bool) = ([], false)
      do throws(LogError) {
        chunk = try readChunk(
          next...max(next, last), bytesLeft: bytesMax - bytes, atLeastOne: entries.isEmpty)
      } catch {
        // Retry if a concurrent truncation may have caused the error.
        guard history.count != checked.count else { throw error }
      }
      entries += chunk.entries
      bytes += chunk.entries.reduce(0) { $0 + $1.payload.count }
      if let lastRetained = driver.state.withLock({ _ in history.advance(&checked) }) {
        if let end = entries.firstIndex(where: { $0.index > lastRetained }) {
          entries.removeSubrange(end...)
          bytes = entries.reduce(0) { $0 + $1.payload.count }
          chunk.isLast = false
        }
      }
      next = first + LogIndex(entries.count)
      if chunk.isLast { break }
    } while entries.isEmpty || (next <= last && bytes < bytesMax && isWritten(next))
    return entries
  }

  /// Reads entries from the tail cache or from one segment. In the result, `isLast` tells the
  /// caller not to read another chunk, because the byte limit was reached.
  private func readChunk(
    _ range: ClosedRange<LogIndex>, bytesLeft: Int, atLeastOne: Bool
  ) throws(LogError) -> (entries: [Entry], isLast: Bool) {
    var entries: [Entry] = []
    var bytes = 0
    func collect(_ batch: [Entry]) -> Bool {
      for entry in batch {
        bytes += entry.payload.count
        if bytes > bytesLeft, !entries.isEmpty || !atLeastOne { return false }
        entries.append(entry)
      }
      return bytes < bytesLeft
    }
    if try !readCache(range, bytesLeft: bytesLeft, into: collect) {
      try readFile(range, bytesLeft: bytesLeft, into: collect)
    }
    return (entries, bytes >= bytesLeft)
  }

  /// Passes entries from the tail cache to `visit`. Returns `false` if the first one is not cached.
  private func readCache(
    _ range: ClosedRange<LogIndex>, bytesLeft: Int, into visit: ([Entry]) -> Bool
  ) throws(LogError) -> Bool {
    let batches = driver.state.withLock { state in
      range.lowerBound < state.engine.firstIndex
        ? []
        : state.engine.tailCache.batches(
          from: range.lowerBound, to: range.upperBound, limit: min(bytesLeft, 1 << 20))
    }
    for item in batches {
      let indices = range.clamped(to: item.first...item.last)
      guard let entries = try? Batch(item.body).entries(in: indices) else {
        throw LogError(
          .corrupt, "entries \(indices.lowerBound)-\(indices.upperBound) are corrupt in memory")
      }
      guard visit(entries) else { break }
    }
    return !batches.isEmpty
  }

  /// Passes entries from one segment to `visit`.
  private func readFile(
    _ range: ClosedRange<LogIndex>, bytesLeft: Int, into visit: ([Entry]) -> Bool
  ) throws(LogError) {
    var request = try locate(range)
    var attempt = 1
    while true {
      do throws(LogError) {
        return try request.readEntries(
          bytesExpected: bytesLeft == .max ? 0 : bytesLeft, in: driver.directory(), indexes,
          into: visit)
      } catch {
        let isNotFound = error.storageError?.isNotFound == true
        guard isNotFound, attempt < Self.attemptsMax else { throw error }
        // A compaction or truncation may have deleted the file, so locate the entries again. If
        // they still map to the same segment, the file is really missing.
        let relocated = try locate(range)
        guard relocated.record.uid != request.record.uid else { throw error }
        request = relocated
        attempt += 1
      }
    }
  }

  private func locate(_ range: ClosedRange<LogIndex>) throws(LogError) -> SegmentReadRequest {
    let index = range.lowerBound
    guard index > 0 else { throw LogError(.outOfRange, "invalid index 0: indices start at 1") }
    return try driver.state.withLock { state throws(LogError) in
      let (first, last) = (state.engine.firstIndex, state.engine.writtenIndex)
      guard index >= first else {
        throw LogError(
          trimmed: "entry \(index) was trimmed; the log begins at \(first)", firstIndex: first)
      }
      guard let request = state.engine.readRequest(from: index, through: range.upperBound) else {
        throw LogError(.outOfRange, "entry \(index) does not exist; the log ends at \(last)")
      }
      return request
    }
  }

  private func isWritten(_ index: LogIndex) -> Bool {
    driver.state.withLock { $0.engine.writtenIndex >= index }
  }
}
