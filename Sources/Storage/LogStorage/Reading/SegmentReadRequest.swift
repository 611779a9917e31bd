import LogBuffers
package import LogFormat
package import LogIO
package import LogRecovery

/// An encoded batch and the range of its entries that are in use.
package struct StoredBatch: Sendable {
  package var batch: Batch
  package var indices: ClosedRange<LogIndex>

  package init(_ batch: Batch, _ indices: ClosedRange<LogIndex>) {
    self.batch = batch
    self.indices = indices
  }
}

/// Describes a read of consecutive entries from one segment. Every disk read of an open log, whether
/// standalone or replicated, is such a request.
///
/// Another thread can execute the request while the engine continues. The read returns the entries
/// that the log contained when the request was created. If it fails after the first batch, it
/// returns what it has, and the caller's next read starts at the batch that failed.
///
/// Invariant: a read never returns an entry that a later frame replaced, even if that frame is lost.
/// In a member's log, the term reveals such an entry (Log Matching, Raft paper, section 5.3). A
/// standalone log has no such rule, so its batch index must prove each batch to be current.
package struct SegmentReadRequest: Sendable {
  let record: SegmentRecord
  private let header: SegmentHeader
  private let isClusterMember: Bool
  /// The batch locations, or `nil` if they must be loaded from the file.
  private let batches: [BatchLocation]?
  private let indices: ClosedRange<LogIndex>
  /// The term of the first entry, if the read may return part of a corrupt batch.
  private var salvagedTerm: Term?

  /// The maximum number of batch locations to copy from the engine.
  private static let locationsMax = 1024

  private var first: LogIndex { indices.lowerBound }

  fileprivate init(
    _ record: SegmentRecord, of engine: borrowing LogEngine, indices: ClosedRange<LogIndex>
  ) {
    self.record = record
    self.indices = indices
    header = record.header(group: engine.group)
    isClusterMember = engine.isClusterMember
    // If the request shared the engine's array, the next append would have to copy all of it.
    batches = engine.batches(of: record.uid).map {
      Array($0.overlapping(indices).prefix(Self.locationsMax))
    }
  }

  /// Returns a copy of the request that falls back to the intact entries of a corrupt batch. `term`
  /// is the term of the first requested entry.
  package func salvaging(term: Term?) -> SegmentReadRequest {
    var request = self
    request.salvagedTerm = term
    return request
  }

  /// Reads and verifies batches, starting with the batch that contains the first requested entry.
  ///
  /// - Parameters:
  ///   - bytesMax: The maximum total encoded size. The first batch is returned even if it is
  ///     larger.
  ///   - directory: The log's directory.
  ///   - cache: A cache to share between sequential reads.
  /// - Throws: `LogError` with `trimmed` if the file no longer exists, or with `corrupt` or
  ///   `storage` if the first batch cannot be read.
  package func read(
    bytesMax: Int, in directory: any StorageDirectory, _ cache: BatchIndexCache = BatchIndexCache()
  ) throws(LogError) -> [StoredBatch] {
    var (result, bytes) = ([StoredBatch](), 0)
    do {
      try forEachBatch(in: directory, cache, through: indices.upperBound) { _ in
        Self.windowBytes(toRead: bytesMax)
      } read: { reader, location, range throws(LogError) in
        let batch = try reader.verifiedBatch(at: location)
        bytes += batch.bytes.count
        if bytes > bytesMax, !result.isEmpty { return false }
        let end = range.upperBound
        try requireCurrent(term: try? batch.termRuns(from: end).first?.term, at: end, in: directory)
        result.append(StoredBatch(batch, range))
        return true
      }
      return result
    } catch let error as StorageError where error.isNotFound {
      throw LogError(.trimmed, "the file with entry \(first) is missing, or was just trimmed")
    } catch {
      if error is LogError, let salvaged = try? salvage(in: directory) { return [salvaged] }
      throw LogError(wrapping: error)
    }
  }

  /// Passes the requested entries to `visit`, one batch at a time, until it returns `false`.
  ///
  /// `bytesExpected` is the amount to read ahead. A missing file is a `storage` error.
  func readEntries(
    bytesExpected: Int, in directory: any StorageDirectory, _ cache: BatchIndexCache,
    into visit: ([Entry]) -> Bool
  ) throws(LogError) {
    do {
      try forEachBatch(in: directory, cache, through: indices.upperBound) { _ in
        Self.windowBytes(toRead: bytesExpected)
      } read: { reader, location, range throws(LogError) in
        let entries = try reader.entries(at: location, in: range)
        try requireCurrent(term: entries.last?.term, at: range.upperBound, in: directory)
        return visit(entries)
      }
    } catch {
      throw LogError(wrapping: error)
    }
  }

  /// Reads the entries through `wanted`, or fewer if they exceed `bytesMax`, without the rest of
  /// their batches. A compressed batch yields all of its remaining entries.
  ///
  /// Use this method for random access, where a batch can be many times larger than the entries.
  ///
  /// - Returns: `nil` if the first entry cannot be read. Call `read` to learn why.
  package func readEntries(
    through wanted: LogIndex, bytesMax: Int, in directory: any StorageDirectory,
    _ cache: BatchIndexCache, didReadBatch: (_ last: LogIndex, _ bytes: Int) -> Void = { _, _ in }
  ) -> [Entry]? {
    guard wanted >= first else { return nil }
    var (entries, bytes) = ([Entry](), 0)
    try? forEachBatch(in: directory, cache, through: min(wanted, indices.upperBound)) { batches in
      // Read many small batches with few system calls.
      let span = (batches.last?.offset ?? 0) - (batches.first?.offset ?? 0) + Layout.page
      return span <= 4 * Layout.page * batches.count ? min(span, bytesMax) : Layout.page
    } read: { reader, location, range throws(LogError) in
      let (found, storedBytes) = try reader.sparseEntries(
        at: location, in: range, lastIfWhole: min(indices.upperBound, location.lastIndex))
      guard let final = found.last else { return false }
      try requireCurrent(term: final.term, at: final.index, in: directory)
      entries += found
      didReadBatch(final.index, storedBytes)
      bytes += found.reduce(Layout.page) { $0 + $1.payload.count }
      return bytes < bytesMax
    }
    return entries.isEmpty ? nil : entries
  }

  private static func windowBytes(toRead bytes: Int) -> Int { min(1 << 20, max(64 << 10, bytes)) }

  /// Calls `read` with each batch and its requested entries through `last`, until it returns
  /// `false`. `windowBytes` chooses the buffer size for those batches.
  ///
  /// - Throws: `StorageError` if the file is inaccessible, or `LogError` if the first batch cannot
  ///   be read.
  private func forEachBatch(
    in directory: any StorageDirectory, _ cache: BatchIndexCache, through last: LogIndex,
    windowBytes: (ArraySlice<BatchLocation>) -> Int,
    read: (inout FrameReader, BatchLocation, ClosedRange<LogIndex>) throws(LogError) -> Bool
  ) throws {
    let file = try directory.open(record.fileName, .read)
    let index =
      try batches.map { SegmentIndex(batches: $0, failure: nil) }
      ?? cache.index(of: record) {
        try SegmentIndex.load(record, header: header, from: file, keepsUnproven: isClusterMember)
      }
    let locations = index.batches.overlapping(first...last)
    var reader = try FrameReader(
      file, header: header, path: path(in: directory), windowBytes: windowBytes(locations))
    var next = first
    do throws(LogError) {
      for location in locations {
        // An index that was rebuilt from a damaged file can have gaps.
        let end = min(last, location.lastIndex)
        guard location.firstIndex <= next, next <= end else { break }
        guard try read(&reader, location, next...end) else { return }
        next = end + 1
      }
      if next == first { throw index.failure.map { LogError($0.error) } ?? missing(in: directory) }
    } catch {
      guard next == first else { return }
      // The cached index may come from a faulty read, so reload it next time.
      cache.clear()
      throw error
    }
  }

  /// Throws if the manifest records another term for the entry at `index`, which has therefore been
  /// replaced.
  private func requireCurrent(
    term: @autoclosure () -> Term?, at index: LogIndex, in directory: any StorageDirectory
  ) throws(LogError) {
    guard let run = record.end?.termRuns.last(where: { $0.firstIndex <= index }) else { return }
    guard run.term == term() else { throw missing(in: directory) }
  }

  private func missing(in directory: any StorageDirectory) -> LogError {
    LogError(
      .corrupt,
      "entry \(first) cannot be read from \(path(in: directory)): it is corrupt, or a corrupt "
        + "frame may have replaced it; run `walinspect explain \(directory.path)` for details")
  }

  private func path(in directory: any StorageDirectory) -> String {
    "\(directory.path)/\(record.fileName)"
  }

  /// Returns the consecutive intact entries at the start of the requested range, re-encoded as one
  /// batch, or `nil` if there are none or the request does not allow it.
  private func salvage(in directory: any StorageDirectory) throws -> StoredBatch? {
    guard let salvagedTerm else { return nil }
    var frames = try SurvivingFrames(
      directory.open(record.fileName, .read), header: header, limit: record.end?.offset)
    while let item = try frames.next() {
      guard let batch = item.batch, batch.header.indices.contains(first) else { continue }
      let entries = zip(first..., batch.intactEntries(in: indices))
        .prefix { $0 == $1.index && $1.term == salvagedTerm }.map(\.1)
      guard let end = entries.last?.index else { continue }
      return StoredBatch(try Batch(encoding: entries, group: header.group), first...end)
    }
    return nil
  }
}

extension LogEngine {
  /// Returns a request that reads from `index` through `last` or the end of the entry's segment.
  ///
  /// Returns `nil` if the entry is compacted, not written yet or after `last`.
  package func readRequest(from index: LogIndex, through last: LogIndex = .max)
    -> SegmentReadRequest?
  {
    guard index <= last, let record = segment(containing: index) else { return nil }
    let end = min(last, record.end?.index ?? writtenIndex)
    return SegmentReadRequest(record, of: self, indices: index...end)
  }

  /// A search of the written entries by time, which another thread can run.
  package var timeSeek: TimeSeek {
    let segments = manifest.segments.map {
      let end = $0.end ?? appender.end
      return TimeSeek.Segment(
        $0, lastIndex: end.index, statistics: end.statistics, batches: batches(of: $0.uid))
    }
    return TimeSeek(group: group, firstIndex: firstIndex, segments: segments)
  }
}

extension [BatchLocation] {
  /// Returns the batches that contain entries in `range`.
  fileprivate func overlapping(_ range: ClosedRange<LogIndex>) -> ArraySlice<BatchLocation> {
    let rest = self[partitioningIndex { $0.lastIndex >= range.lowerBound }...]
    return rest[..<rest.partitioningIndex { $0.firstIndex > range.upperBound }]
  }
}
