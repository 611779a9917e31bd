import LogBuffers
package import LogFormat
package import LogIO
import SystemPackage

/// Copies adjacent ended segments into one new segment with large batches.
///
/// The work is a series of short disk jobs, each of which reads about 1 MiB. The object belongs to
/// the lane while one of its jobs is in flight, and to the engine otherwise.
///
/// Invariants:
/// - A source is copied only if all of its bytes are intact. If some of its entries have been
///   deleted, that applies to the batches that remain.
/// - No batch is split, so a proposal is still replicated atomically.
/// - The result is `verified` only after it has been synced and read back from the device.
package final class SegmentRepack: DiskTask, @unchecked Sendable {
  package enum Outcome {
    /// The new segment is complete under its temporary name.
    case verified(RebuiltSegment)
    /// The new segment would not be smaller than its sources.
    case noGain
    /// This source is corrupt, unreadable or missing.
    case damaged(SegmentRecord)
  }

  private enum Stage {
    case checkingSource
    case copying(ArraySlice<BatchLocation>)
    case verifying(RebuiltSegment)
  }

  private static let stepBytes = 1 << 20
  /// The uncompressed size limit of a merged batch, with which its frame fills 64 KiB.
  private static let batchBytesMax = (64 << 10) - Layout.frameHeader - Layout.bodyHeader

  package let sources: [SegmentRecord]
  package let temporaryName: String
  package private(set) var outcome: Outcome?
  /// There is `noGain` unless the batches with entries before the first index take this many bytes.
  package var compactedBytesMin = 0
  /// The size of the new file after the next job.
  package var bytes: Int { copy.end.offset }

  private let group: UID
  private let compression: Compression
  private var stage = Stage.checkingSource
  private var remaining: ArraySlice<SegmentRecord>
  private var copy: SegmentCopy
  private var nextIndex: LogIndex
  /// The entries of the next merged batch, and their size in it.
  private var pending: (entries: [Entry], bytes: Int) = ([], 0)
  /// The progress of `check`.
  private var checked: (footer: SegmentFooter, offset: Int, digest: UInt32)?
  private var writes: [DiskStep]

  /// Prepares to copy the entries of `sources` from the first index of `header` onward.
  package init(_ sources: [SegmentRecord], to header: SegmentHeader, compression: Compression) {
    let name = DirectoryEvidence.FileNames.temporary(header.fileName)
    self.sources = sources
    self.compression = compression
    temporaryName = name
    group = header.group
    remaining = sources[...]
    copy = SegmentCopy(header: header)
    nextIndex = header.firstIndex
    writes = [.create(name, zeros: 0)]
  }

  /// Returns the steps of the next job. Call this until there is an `outcome`.
  package func nextSteps() -> [DiskStep] {
    exchange(&writes, with: []) + [.perform(AnyDiskTask(self))]
  }

  package func run(in directory: any StorageDirectory) throws(StorageError) {
    let source = remaining.first
    do {
      try advance(in: directory)
    } catch let error as StorageError {
      if let source, error.isNotFound || error.isReadFailure { outcome = .damaged(source) }
      throw error
    } catch {
      outcome = source.map(Outcome.damaged)
      let path = "\(directory.path)/\(source?.fileName ?? temporaryName)"
      throw StorageError(.read, path: path, errno: .badMessage)
    }
  }

  private func advance(in directory: any StorageDirectory) throws {
    switch stage {
    case .checkingSource:
      let source = remaining.first!
      if let batches = try check(source, directory.open(source.fileName, .read)) {
        stage = .copying(batches[...])
      }
    case .copying(let batches):
      let source = remaining.first!
      try copyBatches(batches, of: source, directory.open(source.fileName, .read))
      if remaining.isEmpty { try finish() }
      writes += copy.takeChunks().map { .write(temporaryName, $0.bytes, at: $0.offset) }
    case .verifying(let segment):
      if try check(segment.record, directory.open(temporaryName, .read)) != nil {
        outcome = .verified(segment)
      }
    }
  }

  /// Verifies the next part of a file, and returns its batches once all of it is verified.
  private func check(_ record: SegmentRecord, _ file: any StorageFile) throws -> [BatchLocation]? {
    let header = record.header(group: group)
    guard let seal = record.seal else {
      let index = try SegmentIndex.load(record, header: header, from: file, keepsUnproven: true)
      try require(!index.hasUnproven)
      return try index.requireComplete()
    }
    if checked == nil {
      file.dropPageCache()
      checked = (try SegmentFooter.read(file, size: seal.size, header: header), 0, 0)
    }
    let (footer, offset, digest) = checked.take()!
    if case let bytesMin = exchange(&compactedBytesMin, with: 0), bytesMin > 0,
      footer.batches.first(where: { $0.firstIndex >= nextIndex })?.offset ?? .max < bytesMin
    {
      outcome = .noGain
      return nil
    }
    // The digest also covers the deleted entries. `copyBatches` verifies the others.
    if case .checkingSource = stage,
      record.firstIndex < nextIndex || record.end!.isTruncated(from: record.firstIndex)
    {
      try require(footer.digest == seal.digest)
      return footer.batches
    }
    guard offset < footer.offset else {
      try require(digest == seal.digest && footer.digest == seal.digest)
      return footer.batches
    }
    let bytes = try file.read(min(Self.stepBytes, footer.offset - offset), at: offset)
    try require(!bytes.isEmpty)
    checked = (footer, offset + bytes.count, CRC32C.extend(digest, with: bytes.span))
    return nil
  }

  private func copyBatches(
    _ batches: ArraySlice<BatchLocation>, of source: SegmentRecord, _ file: any StorageFile
  ) throws {
    let end = source.end!
    var batches = batches.drop { $0.lastIndex < nextIndex }
    var reader = try FrameReader(file, header: source.header(group: group), windowBytes: 256 << 10)
    var bytes = 0
    while bytes < Self.stepBytes, nextIndex <= end.index {
      try require(batches.first?.firstIndex ?? .max <= nextIndex)
      let location = batches.removeFirst()
      let batch = try reader.verifiedBatch(at: location)
      let last = min(location.lastIndex, end.index)
      try require(nextIndex <= last)
      try add(batch, nextIndex...last)
      nextIndex = last + 1
      bytes += Layout.page + batch.header.rawBytes
    }
    stage = .copying(batches)
    guard nextIndex > end.index else { return }
    try require(pending.entries.last?.term ?? copy.end.term == end.term)
    remaining.removeFirst()
    stage = .checkingSource
  }

  private func add(_ batch: Batch, _ indices: ClosedRange<LogIndex>) throws {
    let bytes = batch.header.rawBytes + batch.header.count * Layout.tableRow
    if bytes >= Self.batchBytesMax / 2, indices == batch.header.indices {
      try flush()
      return try copy.append(batch, indices)
    }
    let entries = try batch.entries(in: indices)
    if let first = pending.entries.first, let last = pending.entries.last,
      pending.bytes + bytes > Self.batchBytesMax || entries[0].time < last.time
        || !BatchBuilder.spans(first, entries[entries.count - 1])
    {
      try flush()
    }
    for var entry in entries {
      entry.payload = entry.payload.detached
      pending.entries.append(entry)
    }
    pending.bytes += bytes
  }

  private func flush() throws {
    let entries = exchange(&pending, with: ([], 0)).entries
    guard !entries.isEmpty else { return }
    let batch = try Batch(encoding: entries, group: group, compression: compression)
    // The old files will be deleted, so rule out a fault in the encoder or in memory.
    try require(batch.entries() == entries)
    try copy.append(batch, batch.header.indices)
  }

  private func finish() throws {
    try flush()
    let segment = copy.sealed()
    _ = copy.takeChunks()
    stage = .verifying(segment)
    writes += segment.contentSteps
    let sourceBytes = sources.reduce(0) { $0 + ($1.seal?.size ?? $1.capacity) }
    // A result of the same size is kept if that prevents further attempts.
    let gainMin = segment.record.density!.isSparse ? 1 : 0
    if sourceBytes - segment.record.capacity < gainMin { outcome = .noGain }
  }

  private func require(_ isIntact: Bool) throws {
    if !isIntact { throw FormatError(.inconsistent, "the segment is corrupt") }
  }
}

extension SegmentEnd {
  /// Whether the file holds more entries than the segment, which starts at `firstIndex`.
  package func isTruncated(from firstIndex: LogIndex) -> Bool {
    index + 1 - firstIndex < statistics.entryCount
  }
}
