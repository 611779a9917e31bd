import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery

/// An encoded batch and the range of its entries that are in use.
package struct StoredBatch: Sendable {
  package var batch: Batch
  package var indices: ClosedRange<LogIndex>

  package init(_ batch: Batch, _ indices: ClosedRange<LogIndex>) {
    self.batch = batch
    self.indices = indices
  }
}

/// Describes a read of consecutive batches from one segment.
///
/// Another thread can execute the request while the engine continues. The read returns the entries
/// that the log contained when the request was created. If the file no longer exists, the read
/// assumes that compaction deleted it and throws `trimmed`.
package struct SegmentReadRequest: Sendable {
  private let record: SegmentRecord
  private let header: SegmentHeader
  /// The batch locations, or `nil` if they must be loaded from the file.
  private let batches: [BatchLocation]?
  private let first: LogIndex
  private var last: LogIndex
  /// The term of the first entry, if the read may return part of a corrupt batch.
  private var salvagedTerm: Term?

  /// The maximum number of batch locations to copy from the engine.
  private static let locationsMax = 1024

  init(
    _ record: SegmentRecord, group: UID, batches: [BatchLocation]?, from first: LogIndex,
    to last: LogIndex
  ) {
    self.record = record
    header = record.header(group: group)
    let start = batches?.partitioningIndex { $0.lastIndex >= first } ?? 0
    self.batches = batches.map { Array($0[start...].prefix(Self.locationsMax)) }
    self.first = first
    self.last = last
  }

  /// Returns a copy of the request that falls back to the intact entries of a corrupt batch. `term`
  /// is the term of the first requested entry.
  package func salvaging(term: Term?) -> SegmentReadRequest {
    var request = self
    request.salvagedTerm = term
    return request
  }

  /// Returns a copy of the request that reads no further than `index`.
  package func ending(at index: LogIndex) -> SegmentReadRequest {
    var request = self
    request.last = min(last, index)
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
    do {
      return try read(bytesMax, directory.open(record.fileName, .read), directory.path, cache)
    } catch let error as LogError {
      // The cached index may come from a faulty read, so reload it next time.
      cache.clear()
      if let salvaged = try? salvage(in: directory) { return [salvaged] }
      throw error
    } catch let error as StorageError {
      guard error.isNotFound else { throw LogError(error) }
      throw LogError(.trimmed, "entry \(first) was compacted during the read")
    } catch {
      preconditionFailure("unexpected error type: \(error)")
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
    _ cache: BatchIndexCache
  ) -> [Entry]? {
    guard let file = try? directory.open(record.fileName, .read),
      let all = try? locations(in: file, cache)
    else { return nil }
    let start = all.partitioningIndex { $0.lastIndex >= first }
    let batches = all[start...].prefix { $0.firstIndex <= min(wanted, last) }
    // Read many small batches with few system calls.
    let span = (batches.last?.offset ?? 0) - (batches.first?.offset ?? 0) + Layout.page
    let windowBytes = span <= 4 * Layout.page * batches.count ? min(span, bytesMax) : Layout.page
    guard var reader = try? BatchReader(file, header: header, path: "", windowBytes: windowBytes)
    else { return nil }
    var (entries, bytes) = ([Entry](), 0)
    for location in batches where bytes < bytesMax {
      let (next, end) = (first + LogIndex(entries.count), min(last, location.lastIndex))
      guard location.firstIndex <= next, next <= min(wanted, end),
        let found = try? reader.sparseEntries(
          at: location, in: next...min(wanted, end), lastIfWhole: end),
        let final = found.last, isCurrent(term: final.term, at: final.index)
      else { break }
      entries += found
      bytes += found.reduce(Layout.page) { $0 + $1.payload.count }
    }
    return entries.isEmpty ? nil : entries
  }

  /// Returns `false` for an entry that has been replaced. A scan that missed a damaged truncation
  /// frame lists such entries.
  private func isCurrent(term: @autoclosure () -> Term?, at index: LogIndex) -> Bool {
    record.end?.termRuns.last { $0.firstIndex <= index }.map { $0.term == term() } ?? true
  }

  private func locations(in file: any StorageFile, _ cache: BatchIndexCache) throws
    -> [BatchLocation]
  {
    try batches
      ?? cache.batches(of: record) {
        // After a read error, the index still locates the other batches. A read that starts at an
        // omitted batch fails and clears the cache.
        try SegmentIndex.load(record, header: header, from: file).batches
      }
  }

  /// Returns the consecutive intact entries at the start of the requested range, re-encoded as one
  /// batch, or `nil` if there are none or the request does not allow it.
  private func salvage(in directory: any StorageDirectory) throws -> StoredBatch? {
    guard let salvagedTerm else { return nil }
    var frames = try SurvivingFrames(
      directory.open(record.fileName, .read), header: header, limit: record.end?.offset)
    while let item = try frames.next() {
      guard let batch = item.batch, batch.header.indices.contains(first) else { continue }
      let entries = zip(first..., batch.intactEntries(in: first...last))
        .prefix { $0 == $1.index && $1.term == salvagedTerm }.map(\.1)
      guard let end = entries.last?.index else { continue }
      return StoredBatch(try Batch(encoding: entries, group: header.group), first...end)
    }
    return nil
  }

  private func read(
    _ bytesMax: Int, _ file: any StorageFile, _ path: String, _ cache: BatchIndexCache
  ) throws -> [StoredBatch] {
    let batches = try locations(in: file, cache)
    var reader = try BatchReader(
      file, header: header, path: "\(path)/\(record.fileName)",
      windowBytes: min(1 << 20, max(64 << 10, bytesMax)))
    var result: [StoredBatch] = []
    do {
      let start = batches.partitioningIndex { $0.lastIndex >= first }
      try read(batches[start...], bytesMax, &reader, &result)
    } catch {
      // If some batches were read before the error, return them. The caller's next read starts at
      // the batch that failed, and throws if that batch fails again.
      if result.isEmpty { throw error }
    }
    guard result.first?.indices.lowerBound == first else {
      throw LogError(.corrupt, "entry \(first) cannot be read from \(path)/\(record.fileName)")
    }
    return result
  }

  private func read(
    _ batches: ArraySlice<BatchLocation>, _ bytesMax: Int, _ reader: inout BatchReader,
    _ result: inout [StoredBatch]
  ) throws {
    var bytes = 0
    var next = first
    for location in batches where location.firstIndex <= last {
      // A batch index that was built by scanning the file omits corrupt batches, so it can have
      // gaps. Stop at a gap. A read that starts in the gap reports the corruption.
      guard location.firstIndex <= next else { break }
      let batch = try reader.verifiedBatch(at: location)
      bytes += batch.bytes.count
      if bytes > bytesMax, !result.isEmpty { break }
      let indices = max(first, location.firstIndex)...min(last, location.lastIndex)
      let end = indices.upperBound
      guard
        isCurrent(
          term: batch.header.indices.contains(end)
            ? try? batch.termRuns(from: end).first?.term : nil,
          at: end)
      else { break }
      result.append(StoredBatch(batch, indices))
      next = indices.upperBound + 1
    }
  }
}

extension LogEngine {
  /// Returns a request that reads from `index` toward the end of its segment.
  ///
  /// Returns `nil` if the entry is compacted or not written yet.
  package func readRequest(from index: LogIndex) -> SegmentReadRequest? {
    guard index >= manifest.firstIndex, index <= writtenIndex else { return nil }
    let segments = manifest.segments
    let record = segments[segments.partitioningIndex { ($0.end?.index ?? .max) >= index }]
    return SegmentReadRequest(
      record, group: group, batches: batches(of: record.uid), from: index,
      to: record.end?.index ?? writtenIndex)
  }
}
