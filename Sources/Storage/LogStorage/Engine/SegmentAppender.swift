import LogBuffers
import LogFormat
import LogRecovery

/// The location and the tail cache item of one batch in a `FramedWrite`.
struct WrittenBatch {
  let location: BatchLocation
  let cacheItem: TailCache.Item
}

/// One or more consecutive frames, encoded and ready to be written.
struct FramedWrite {
  let bytes: Bytes
  let offset: Int
  /// The end of the segment after this write.
  let end: SegmentEnd
  /// The batches in log order.
  let batches: [WrittenBatch]
  /// If set, the write deletes the entries after this index before it adds its own.
  let truncateAfter: LogIndex?
  /// The number of bytes to zero-fill after the frames.
  var trailingZeros = 0

  /// The file offset of each frame.
  var frameOffsets: [Int] { batches.isEmpty ? [offset] : batches.map(\.location.offset) }

  /// Concatenates consecutive writes into one.
  static func joined(_ writes: [FramedWrite]) -> FramedWrite {
    var bytes = ByteWriter(capacity: writes.reduce(0) { $0 + $1.bytes.count })
    for write in writes { bytes.bytes(write.bytes.span) }
    return FramedWrite(
      bytes: bytes.finish(), offset: writes[0].offset, end: writes.last!.end,
      batches: writes.flatMap(\.batches), truncateAfter: writes[0].truncateAfter)
  }
}

/// Tracks the end of the active segment and encodes the frames to append to it.
///
/// Encoding a frame does not change the appender. Its state advances only in `commit`, so a failed
/// write needs no rollback.
///
/// Invariant: frames have consecutive ordinals and offsets, and each contains the checksum of its
/// predecessor.
struct SegmentAppender {
  private(set) var record: SegmentRecord
  private(set) var end: SegmentEnd
  /// The ordinal of the last synced frame.
  private(set) var durableOrdinal: UInt32
  private(set) var batches: [BatchLocation]
  /// The offset up to which the file may already be zero-filled.
  private var zeroedEnd = 0
  /// The CRC32C of the file up to `end`.
  private(set) var digest: UInt32
  private let seed: FrameSeed
  /// The name of the segment file, cached because every write and sync needs it.
  let fileName: String
  /// Whether a failed write may have left bytes after `end`. If so, no more frames may be written
  /// to this segment.
  private(set) var isTainted = false
  /// Whether the segment is known to be corrupt. If so, the log rolls as soon as another segment is
  /// ready.
  private(set) var isCorrupt = false
  /// Whether the log rolls as soon as another segment is ready, in order to free space.
  var isEnding = false
  /// Whether further entries must wait for another segment.
  var refusesEntries = false

  init(_ active: ActiveSegment, group: UID) {
    record = active.record
    fileName = active.record.fileName
    end = active.end
    // Do not zero-fill a range again if an earlier boot may have filled it. Zero fill is crash-safe
    // only in unwritten extents, which read as zeros until the new data is on disk. In blocks that
    // were written before, a torn write could leave garbage.
    if end.ordinal > 0 { zeroedEnd = end.offset + EngineOptions.zeroFillBytesMax }
    durableOrdinal = active.durableOrdinal
    batches = active.batches
    digest = active.digest
    seed = active.record.header(group: group).seed
  }

  /// Creates an appender for a new, empty segment.
  init(record: SegmentRecord, group: UID) {
    self.init(
      ActiveSegment(
        record: record,
        end: SegmentEnd(
          ordinal: 0, offset: Layout.segmentHeader, index: record.previousIndex,
          term: record.previousTerm, checksum: record.headerChecksum, termRuns: []),
        durableOrdinal: 0, batches: [],
        digest: CRC32C.checksum(record.header(group: group).encoded().span)),
      group: group)
  }

  var isSynced: Bool { durableOrdinal == end.ordinal }
  /// Whether the segment contains no live entries.
  var isEmpty: Bool { end.index == record.previousIndex }

  var density: SegmentDensity { SegmentDensity(from: record.firstIndex, to: end) }

  mutating func markTainted() { isTainted = true }
  mutating func markCorrupt() { isCorrupt = true }

  /// The space available for a batch, leaving enough for a sync marker and the footer.
  var bytesFree: Int { bytesFreeForMarker - Layout.page }

  /// The space available for a sync marker, leaving enough for the footer.
  var bytesFreeForMarker: Int { bytesFree(after: end, batches: batches.count) }

  /// Returns the space available for another batch after `writes`, which have not been passed to
  /// `commit` yet.
  func bytesFree(after writes: [FramedWrite]) -> Int {
    bytesFree(after: writes.last?.end ?? end, batches: batches.count + writes.count) - Layout.page
  }

  private func bytesFree(after end: SegmentEnd, batches: Int) -> Int {
    record.capacity - end.offset
      - SegmentFooter.size(termRuns: end.termRuns.count + 2, batches: batches + 1)
  }

  /// Encodes a frame for all entries of `batch`.
  func frame(
    _ batch: consuming FramedBatch, truncateAfter: LogIndex?, manifestEdit: UInt64
  ) -> FramedWrite {
    let first = batch.firstIndex
    return frame(batch, from: first, truncateAfter: truncateAfter, manifestEdit: manifestEdit)
  }

  /// Encodes a frame for `batch` that skips the entries before `first`.
  ///
  /// If several frames share one write, `previous` is the preceding frame of that write.
  func frame(
    _ batch: consuming FramedBatch, from first: LogIndex, truncateAfter: LogIndex?,
    manifestEdit: UInt64, after previous: FramedWrite? = nil
  ) -> FramedWrite {
    let (last, runs, end) = (batch.lastIndex, batch.termRuns, previous?.end ?? end)
    var frame = nextFrame(
      .batch, after: end, truncateAfter: truncateAfter, manifestEdit: manifestEdit)
    frame.skip = Int(first - batch.firstIndex)
    let (count, bytes, time) = (batch.count, batch.rawBytes, batch.lastTime)
    let written = batch.framed(frame, seed: seed)
    var next = end.advanced(by: written.bytes, written.frame)
    next.statistics.add(
      entries: count, bytes: bytes, frameBytes: written.bytes.count, lastTime: time)
    if let truncateAfter { next.termRuns.removeAll { $0.firstIndex > truncateAfter } }
    // Most batches continue the current term run, which leaves the array unchanged.
    let isContinued = next.termRuns.last?.term == runs[0].term
    if !isContinued || runs.count > 1 {
      next.termRuns += runs.dropFirst(isContinued ? 1 : 0)
    }
    next.index = last
    next.term = runs.last!.term
    let location = BatchLocation(
      offset: end.offset, ordinal: next.ordinal, firstIndex: first, lastIndex: last)
    let body = written.bytes[Layout.frameHeader..<Layout.frameHeader + written.frame.bodyBytes]
    return FramedWrite(
      bytes: written.bytes, offset: end.offset, end: next,
      batches: [
        WrittenBatch(
          location: location,
          cacheItem: .init(first: first, last: last, body: body, retainedBytes: written.bytes.count)
        )
      ], truncateAfter: truncateAfter)
  }

  /// Encodes a truncation frame without a batch.
  func frameTruncation(after index: LogIndex, manifestEdit: UInt64) -> FramedWrite {
    let frame = nextFrame(
      .truncation, after: end, truncateAfter: index, manifestEdit: manifestEdit)
    let written = frame.encoded(seed: seed)
    var next = end.advanced(by: written.bytes, written.frame)
    next.termRuns.removeAll { $0.firstIndex > index }
    next.index = index
    next.term = next.termRuns.last?.term ?? record.previousTerm
    return FramedWrite(
      bytes: written.bytes, offset: end.offset, end: next, batches: [], truncateAfter: index)
  }

  /// Encodes a sync marker, which records that the frames through `durableOrdinal` are durable.
  func frameMarker(manifestEdit: UInt64) -> FramedWrite {
    let frame = nextFrame(.marker, after: end, truncateAfter: nil, manifestEdit: manifestEdit)
    let written = frame.encoded(seed: seed)
    return FramedWrite(
      bytes: written.bytes, offset: end.offset,
      end: end.advanced(by: written.bytes, written.frame), batches: [], truncateAfter: nil)
  }

  /// Returns the number of bytes to zero-fill after `write`.
  ///
  /// The result is 0 unless three conditions hold: the sync mode is `always`, the write is smaller
  /// than `bulkWriteBytes`, and the write ends beyond the range that is already zero-filled.
  func trailingZeros(after write: FramedWrite, _ options: EngineOptions) -> Int {
    guard options.syncMode == .always, write.bytes.count < options.bulkWriteBytes,
      write.end.offset > zeroedEnd
    else { return 0 }
    let available = (record.capacity - write.end.offset) / Layout.page * Layout.page
    return min(Layout.roundUpToPage(options.zeroFillBytes), available)
  }

  /// Returns the next range to zero-fill in a pause between writes, if appends will soon reach it.
  func nextFill(_ options: EngineOptions) -> Range<Int>? {
    let bytes = Layout.roundUpToPage(options.zeroFillBytes / 4)
    let limit = min(zeroedEnd + bytes, record.capacity / Layout.page * Layout.page)
    let isDue = zeroedEnd >= end.offset && zeroedEnd < min(end.offset + bytes, limit)
    return isDue && !isTainted ? zeroedEnd..<limit : nil
  }

  mutating func didStartFill(_ range: Range<Int>) { zeroedEnd = range.upperBound }

  private func nextFrame(
    _ kind: FrameKind, after end: SegmentEnd, truncateAfter: LogIndex?, manifestEdit: UInt64
  ) -> Frame {
    Frame(
      kind: kind, ordinal: end.ordinal + 1, durableOrdinal: durableOrdinal,
      manifestEdit: manifestEdit, previousChecksum: end.checksum, truncateAfter: truncateAfter)
  }

  /// Advances the end of the segment after `write` has succeeded.
  mutating func commit(_ write: FramedWrite) {
    precondition(write.offset == end.offset, "write does not start at the end of the segment")
    if let index = write.truncateAfter {
      while let last = batches.last, last.lastIndex > index {
        if last.firstIndex > index {
          batches.removeLast()
        } else {
          batches[batches.count - 1].lastIndex = index
        }
      }
    }
    for batch in write.batches { batches.append(batch.location) }
    digest = CRC32C.extend(digest, with: write.bytes.span)
    end = write.end
    if write.trailingZeros > 0 { zeroedEnd = end.offset + write.trailingZeros }
  }

  /// The footer that seals the segment at its current end.
  var footer: SegmentFooter {
    SegmentFooter(
      offset: end.offset, lastOrdinal: end.ordinal, lastChecksum: end.checksum,
      lastIndex: end.index, lastTerm: end.term, digest: digest, termRuns: end.termRuns,
      batches: batches)
  }

  /// Records that the frames through `ordinal` are durable.
  mutating func commitSync(through ordinal: UInt32) {
    precondition(ordinal <= end.ordinal, "synced ordinal is past the last frame")
    durableOrdinal = max(durableOrdinal, ordinal)
  }
}

extension SegmentEnd {
  /// Returns the end of the segment after appending `frame`, whose encoding is `bytes`.
  fileprivate func advanced(by bytes: Bytes, _ frame: Frame) -> SegmentEnd {
    var next = self
    next.ordinal = frame.ordinal
    next.offset += bytes.count
    next.checksum = frame.checksum
    return next
  }
}
