// SegmentAppender: the active segment as its writer knows it, and the frames that go into it.
//
// What must always hold: ordinals, chain and offsets follow each other without a gap; the state moves
// on only when a write is known to have happened (`commit`), so a failed one leaves no trace.

import LogBuffers
import LogFormat
import LogRecovery

/// A batch of a write: where it will lie, and what readers at the tail are given of it.
struct WrittenBatch {
  let location: BatchLocation
  let recent: TailCache.Item
}

/// A frame that is ready to be written, or several that follow each other, and the state once they are.
struct FramedWrite {
  let bytes: Bytes
  let offset: Int
  /// Where the segment ends once this is written.
  let end: SegmentEnd
  /// Oldest first.
  let batches: [WrittenBatch]
  /// Entries that this write cuts off before it adds its own.
  let truncateAfter: LogIndex?
  /// Zeros that go with it.
  var trailingZeros = 0

  /// Where its frames begin in the file.
  var frames: [Int] { batches.isEmpty ? [offset] : batches.map(\.location.offset) }

  /// One write of several, each of which was framed behind the one before.
  static func joined(_ writes: [FramedWrite]) -> FramedWrite {
    var bytes = ByteWriter(capacity: writes.reduce(0) { $0 + $1.bytes.count })
    for write in writes { bytes.bytes(write.bytes.span) }
    return FramedWrite(
      bytes: bytes.finish(), offset: writes[0].offset, end: writes.last!.end,
      batches: writes.flatMap(\.batches), truncateAfter: writes[0].truncateAfter)
  }
}

struct SegmentAppender {
  private(set) var record: SegmentRecord
  private(set) var end: SegmentEnd
  /// Every frame up to here was synced.
  private(set) var durableOrdinal: UInt32
  private(set) var batches: [BatchLocation]
  /// Up to here zeros were sent along, or may have been: the space was written to, and not only reserved.
  private var zeroedEnd = 0
  /// CRC32C of the file up to `end`.
  private(set) var digest: UInt32
  private let seed: FrameSeed
  /// Spelled once: each write and each sync names it.
  let fileName: String
  /// Whether a failed write may have left bytes after `end`. No more frames may be written then.
  private(set) var isTainted = false
  /// Whether a scrub found corruption. The log then rolls as soon as another segment is ready.
  private(set) var isCorrupt = false

  init(_ active: ActiveSegment, group: UID) {
    record = active.record
    fileName = active.record.fileName
    end = active.end
    // What an earlier life has sent is not sent again: a torn write shows where something was written before.
    if end.ordinal > 0 { zeroedEnd = end.offset + EngineOptions.zerosAheadBytesMax }
    durableOrdinal = active.durableOrdinal
    batches = active.batches
    digest = active.digest
    seed = active.record.header(group: group).seed
  }

  /// A segment that was just activated.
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
  /// True while the log has no entry in it.
  var isEmpty: Bool { end.index == record.previousIndex }

  mutating func markTainted() { isTainted = true }
  mutating func markCorrupt() { isCorrupt = true }

  /// Room for batches: the marker that vouches for the last one has to fit behind them.
  var bytesFree: Int { bytesFreeForMarker - Layout.page }

  /// Room for frames: the footer has to fit behind them.
  var bytesFreeForMarker: Int { bytesFree(behind: end, batches: batches.count) }

  /// Room for one more batch behind those that are about to be written.
  func bytesFree(behind writes: [FramedWrite]) -> Int {
    bytesFree(behind: writes.last?.end ?? end, batches: batches.count + writes.count) - Layout.page
  }

  private func bytesFree(behind end: SegmentEnd, batches: Int) -> Int {
    record.capacity - end.offset
      - SegmentFooter.size(termRuns: end.termRuns.count + 2, batches: batches + 1)
  }

  /// Frames a batch.
  func frame(
    _ batch: consuming FramedBatch, truncateAfter: LogIndex?, manifestEdit: UInt64
  ) -> FramedWrite {
    let first = batch.firstIndex
    return frame(batch, from: first, truncateAfter: truncateAfter, manifestEdit: manifestEdit)
  }

  /// Frames what the log takes of a batch: its entries from `first` on.
  ///
  /// - Parameter previous: what is written in front of it, in the same write; nil for nothing.
  func frame(
    _ batch: consuming FramedBatch, from first: LogIndex, truncateAfter: LogIndex?,
    manifestEdit: UInt64, behind previous: FramedWrite? = nil
  ) -> FramedWrite {
    let (last, runs, end) = (batch.lastIndex, batch.termRuns, previous?.end ?? end)
    var frame = nextFrame(
      .batch, behind: end, truncateAfter: truncateAfter, manifestEdit: manifestEdit)
    frame.skip = Int(first - batch.firstIndex)
    let written = batch.framed(frame, seed: seed)
    var next = end.advanced(by: written.bytes, written.frame)
    if let truncateAfter { next.termRuns.removeAll { $0.firstIndex > truncateAfter } }
    // A run that goes on is no new run; hardly ever is there one.
    let isContinued = next.termRuns.last?.term == runs[0].term
    if !isContinued || runs.count > 1 {
      next.termRuns += runs.dropFirst(isContinued ? 1 : 0)
    }
    next.index = last
    next.term = runs.last!.term
    let location = BatchLocation(
      offset: end.offset, ordinal: next.ordinal, firstIndex: first, lastIndex: last)
    let body = written.bytes[Layout.frame..<Layout.frame + written.frame.bodyBytes]
    return FramedWrite(
      bytes: written.bytes, offset: end.offset, end: next,
      batches: [
        WrittenBatch(
          location: location,
          recent: .init(first: first, last: last, body: body, extent: written.bytes.count))
      ], truncateAfter: truncateAfter)
  }

  /// Frames a truncation that no batch follows.
  func frameTruncation(after index: LogIndex, manifestEdit: UInt64) -> FramedWrite {
    let frame = nextFrame(
      .truncation, behind: end, truncateAfter: index, manifestEdit: manifestEdit)
    let written = frame.encoded(seed: seed)
    var next = end.advanced(by: written.bytes, written.frame)
    next.termRuns.removeAll { $0.firstIndex > index }
    next.index = index
    next.term = next.termRuns.last?.term ?? record.previousTerm
    return FramedWrite(
      bytes: written.bytes, offset: end.offset, end: next, batches: [], truncateAfter: index)
  }

  /// Frames a marker, which vouches for what was synced.
  func frameMarker(manifestEdit: UInt64) -> FramedWrite {
    let frame = nextFrame(.marker, behind: end, truncateAfter: nil, manifestEdit: manifestEdit)
    let written = frame.encoded(seed: seed)
    return FramedWrite(
      bytes: written.bytes, offset: end.offset,
      end: end.advanced(by: written.bytes, written.frame), batches: [], truncateAfter: nil)
  }

  /// Zeros that are worth their time with a write: none where there are some, and none behind a large one.
  func zeros(behind write: FramedWrite, _ options: EngineOptions) -> Int {
    guard options.syncMode == .always, write.bytes.count < options.bulkWriteBytes,
      write.end.offset > zeroedEnd
    else { return 0 }
    let room = (record.capacity - write.end.offset) / Layout.page * Layout.page
    return min(Layout.pages(options.zerosAheadBytes), room)
  }

  private func nextFrame(
    _ kind: FrameKind, behind end: SegmentEnd, truncateAfter: LogIndex?, manifestEdit: UInt64
  ) -> Frame {
    Frame(
      kind: kind, ordinal: end.ordinal + 1, durableOrdinal: durableOrdinal,
      manifestEdit: manifestEdit, previousChecksum: end.checksum, truncateAfter: truncateAfter)
  }

  /// The write happened.
  mutating func commit(_ write: FramedWrite) {
    precondition(write.offset == end.offset, "a frame that is not the next one")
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

  /// What seals this segment at its present end.
  var footer: SegmentFooter {
    SegmentFooter(
      offset: end.offset, lastOrdinal: end.ordinal, lastChecksum: end.checksum,
      lastIndex: end.index, lastTerm: end.term, digest: digest, termRuns: end.termRuns,
      batches: batches)
  }

  /// Everything that was written when the sync began is durable.
  mutating func commitSync(through ordinal: UInt32) {
    precondition(ordinal <= end.ordinal, "durable past the end")
    durableOrdinal = max(durableOrdinal, ordinal)
  }
}

extension SegmentEnd {
  /// The end once a frame was written there.
  fileprivate func advanced(by bytes: Bytes, _ frame: Frame) -> SegmentEnd {
    var next = self
    next.ordinal = frame.ordinal
    next.offset += bytes.count
    next.checksum = frame.checksum
    return next
  }
}
