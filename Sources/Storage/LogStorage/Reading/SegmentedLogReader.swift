import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import Synchronization

/// Reads entries from an open log, concurrently with the writer.
///
/// Invariants:
/// - Only written entries are returned.
/// - Each result reflects one state of the log, even if the log is truncated during the read.
/// - A file that compaction deletes during a read is either read successfully or reported as
///   compacted, never as corrupt.
final class SegmentedLogReader: Sendable {
  private let driver: LogDriver
  /// A FIFO cache of the batch indexes loaded from segment files.
  private let indexes = Mutex<[(uid: UID, batches: [BatchLocation])]>([])
  private static let indexesMax = 8

  private let history: TruncationHistory

  init(_ driver: LogDriver) {
    self.driver = driver
    history = driver.state.withLock { $0.engine.truncationHistory }
  }

  /// The location of consecutive entries within one segment.
  private struct SegmentSlice {
    let record: SegmentRecord
    let header: SegmentHeader
    /// The batch locations from the first requested entry onward, or `nil` if they must be loaded
    /// from the file.
    let batches: [BatchLocation]?
    /// The index of the last entry in the slice.
    let last: LogIndex
  }

  /// The maximum number of batch locations to copy while holding the driver's mutex.
  private static let locationsMax = 1024
  /// The maximum number of attempts at a read whose file is deleted concurrently.
  private static let attemptsMax = 4

  func read(
    from first: LogIndex, to last: LogIndex, bytesMax: Int
  ) throws(LogError) -> [Entry] {
    var entries: [Entry] = []
    var bytes = 0
    var next = first
    // The log's truncation count when this read last checked for truncations.
    var truncations = driver.state.withLock { _ in history.count }
    repeat {
      var chunk: (entries: [Entry], isLast: Bool) = ([], false)
      do throws(LogError) {
        chunk = try readChunk(
          next...max(next, last), bytesLeft: bytesMax - bytes, atLeastOne: entries.isEmpty)
      } catch {
        // Retry if a concurrent truncation may have caused the error.
        guard history.count != truncations else { throw error }
      }
      entries += chunk.entries
      bytes += chunk.entries.reduce(0) { $0 + $1.payload.count }
      if let (lastRetained, count) = driver.state.withLock({ _ in history.lowest(since: truncations)
      }) {
        truncations = count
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
  /// caller not to read another chunk, normally because the byte limit was reached.
  private func readChunk(
    _ range: ClosedRange<LogIndex>, bytesLeft: Int, atLeastOne: Bool
  ) throws(LogError) -> (entries: [Entry], isLast: Bool) {
    if let cached = try cachedEntries(range, bytesLeft: bytesLeft, atLeastOne: atLeastOne) {
      return cached
    }
    let (read, end) = try readFile(range, bytesLeft: bytesLeft, atLeastOne: atLeastOne)
    return (read, (read.last?.index ?? 0) < end)
  }

  /// Reads entries from the tail cache, or returns `nil` if the first entry is not cached.
  private func cachedEntries(
    _ range: ClosedRange<LogIndex>, bytesLeft: Int, atLeastOne: Bool
  ) throws(LogError) -> (entries: [Entry], isLast: Bool)? {
    let batches = driver.state.withLock { state in
      range.lowerBound < state.engine.firstIndex
        ? []
        : state.engine.tailCache.batches(
          from: range.lowerBound, to: range.upperBound, limit: min(bytesLeft, 1 << 20))
    }
    guard !batches.isEmpty else { return nil }
    var entries: [Entry] = []
    var bytes = 0
    for item in batches {
      let indices = max(range.lowerBound, item.first)...min(range.upperBound, item.last)
      do throws(FormatError) {
        for entry in try Batch(item.body).entries(in: indices) {
          bytes += entry.payload.count
          if bytes > bytesLeft, !entries.isEmpty || !atLeastOne { return (entries, true) }
          entries.append(entry)
        }
      } catch {
        throw LogError(
          .corrupt, "entries \(indices.lowerBound)-\(indices.upperBound) are corrupt in memory")
      }
    }
    return (entries, false)
  }

  private func isWritten(_ index: LogIndex) -> Bool {
    driver.state.withLock { $0.engine.writtenIndex >= index }
  }

  /// Reads entries from one segment. `end` is the last index that the read would reach without the
  /// byte limit.
  private func readFile(
    _ range: ClosedRange<LogIndex>, bytesLeft: Int, atLeastOne: Bool
  ) throws(LogError) -> (entries: [Entry], end: LogIndex) {
    var slice = try locate(range)
    var attempt = 1
    while true {
      let end = max(range.lowerBound, min(slice.last, range.upperBound))
      do throws(LogError) {
        let entries = try read(
          slice, range.lowerBound...end, bytesLeft: bytesLeft, atLeastOne: atLeastOne)
        return (entries, end)
      } catch {
        let isNotFound = error.storageError?.isNotFound == true
        guard isNotFound, attempt < Self.attemptsMax else { throw error }
        // A compaction or truncation may have deleted the file, so locate the entries again. If
        // they still map to the same segment, the file is really missing.
        let relocated = try locate(range)
        guard relocated.record.uid != slice.record.uid else { throw error }
        slice = relocated
        attempt += 1
      }
    }
  }

  private func locate(_ range: ClosedRange<LogIndex>) throws(LogError) -> SegmentSlice {
    let index = range.lowerBound
    return try driver.state.withLock { state throws(LogError) in
      guard index > 0 else { throw LogError(.outOfRange, "invalid index 0: indices start at 1") }
      guard index >= state.engine.firstIndex else {
        throw LogError(
          trimmed: "entry \(index) was compacted; the log begins at \(state.engine.firstIndex)",
          firstIndex: state.engine.firstIndex)
      }
      guard index <= state.engine.writtenIndex else {
        throw LogError(
          .outOfRange,
          "entry \(index) does not exist; the log ends at \(state.engine.writtenIndex)")
      }
      let segments = state.engine.manifest.segments
      let record = segments[segments.partitioningIndex { ($0.end?.index ?? .max) >= index }]
      let batches = Self.locations(of: range, in: state.engine.batches(of: record.uid))
      return SegmentSlice(
        record: record, header: record.header(group: state.engine.group), batches: batches,
        last: min(
          batches?.last?.lastIndex ?? .max, record.end?.index ?? state.engine.writtenIndex))
    }
  }

  /// Copies the locations of the batches that overlap `range`, up to `locationsMax` of them.
  ///
  /// If the reader kept a reference to the engine's array instead, the next append would have to
  /// copy the entire array (copy-on-write).
  private static func locations(
    of range: ClosedRange<LogIndex>, in batches: [BatchLocation]?
  ) -> [BatchLocation]? {
    guard let batches else { return nil }
    let start = batches.partitioningIndex { $0.lastIndex >= range.lowerBound }
    let candidates = batches[start...].prefix(locationsMax)
    return Array(candidates[..<candidates.partitioningIndex { $0.firstIndex > range.upperBound }])
  }

  private func read(
    _ slice: SegmentSlice, _ range: ClosedRange<LogIndex>, bytesLeft: Int, atLeastOne: Bool
  ) throws(LogError) -> [Entry] {
    do {
      let file = try driver.directory.open(slice.record.fileName, .read)
      let batches = try slice.batches ?? self.batches(slice, in: file)
      var reader = try BatchReader(
        file, header: slice.header, path: "\(driver.directory.path)/\(slice.record.fileName)",
        windowBytes: min(1 << 20, max(64 << 10, bytesLeft == .max ? 0 : bytesLeft)))
      var entries: [Entry] = []
      var bytes = 0
      let start = batches.partitioningIndex { $0.lastIndex >= range.lowerBound }
      for location in batches[start...] where location.firstIndex <= range.upperBound {
        let first = max(range.lowerBound, location.firstIndex)
        let last = min(range.upperBound, location.lastIndex)
        guard first <= last else { break }
        // A batch index that was built by scanning the file omits corrupt batches, so check for a
        // gap.
        let next = range.lowerBound + LogIndex(entries.count)
        guard first == next else { throw Self.missingEntryError(next, in: slice) }
        for entry in try reader.entries(at: location, in: first...last) {
          bytes += entry.payload.count
          if bytes > bytesLeft, !entries.isEmpty || !atLeastOne { return entries }
          entries.append(entry)
        }
        if bytes >= bytesLeft { break }
      }
      guard !entries.isEmpty else {
        throw Self.missingEntryError(range.lowerBound, in: slice)
      }
      return entries
    } catch {
      throw LogError(wrapping: error)
    }
  }

  private static func missingEntryError(_ index: LogIndex, in slice: SegmentSlice) -> LogError {
    LogError(.corrupt, "entry \(index) is missing from \(slice.record.fileName)")
  }

  private func batches(
    _ slice: SegmentSlice, in file: any StorageFile
  ) throws(StorageError) -> [BatchLocation] {
    if let cached = indexes.withLock({ $0.first { $0.uid == slice.record.uid }?.batches }) {
      return cached
    }
    // A read error may be transient, so throw instead of caching an incomplete index.
    let batches = try SegmentIndex.load(slice.record, header: slice.header, from: file)
      .requireComplete()
    indexes.withLock {
      $0.append((slice.record.uid, batches))
      if $0.count > Self.indexesMax { $0.removeFirst() }
    }
    return batches
  }
}
