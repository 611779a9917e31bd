import LogBuffers
import LogFormat
import LogIO

/// Reads a segment file sequentially through a bounded buffer and produces a `SegmentScan`.
///
/// Invariants:
/// - `offset` never decreases.
/// - Frames after the first break never become part of the valid prefix.
/// - No value read from the file can cause an arithmetic overflow.
struct SegmentScanner {
  private(set) var scan: SegmentScan
  private var window: FileWindow
  private let seed: FrameSeed
  private let limit: Int
  /// Whether the file is shorter than its allocated size.
  private let isShort: Bool
  /// False if the scan stops at the end of the valid prefix.
  private let scansPastBreaks: Bool
  private var offset = Layout.segmentHeader
  /// Whether the scanner has passed the first break.
  private var isPastBreak = false
  private var expectedOrdinal: UInt32 = 1
  /// The highest possible ordinal, given that each frame occupies at least one page.
  private let ordinalMax: UInt32
  /// The best estimate of the next entry's index. Used only after a break.
  private var nextIndex: LogIndex = 0
  /// The positions in `scan.breaks` of breaks whose last lost index is not known yet.
  private var openEndedBreaks: [Int] = []
  /// The positions in `scan.breaks` of breaks whose lost frames may have truncated the log.
  private var possibleTruncations: [Int] = []
  /// The valid frame headers after the first break, or `nil` before a break is found.
  private var trailingFrames: TrailingFrames?

  init(
    _ file: any StorageFile, header: SegmentHeader, limit: Int?, capacity: Int?
  ) throws(StorageError) {
    window = try FileWindow(file)
    ordinalMax = Self.ordinalMax(window.size)
    scan = SegmentScan(header: header, fileBytes: window.size)
    seed = header.seed
    isShort = window.size < capacity ?? 0
    self.limit = min(limit ?? Int.max, window.size)
    scansPastBreaks = true
    // Start the digest from the expected header instead of the bytes on disk. If the stored header
    // is corrupt, recovery restores it before sealing the file.
    scan.digest = CRC32C.checksum(header.encoded().span)
  }

  /// Creates a scanner that resumes at the end of `scan` and stops at the first invalid frame.
  init(_ window: FileWindow, resuming scan: consuming SegmentScan) {
    self.window = window
    ordinalMax = Self.ordinalMax(window.size)
    seed = scan.header.seed
    offset = scan.end.offset
    expectedOrdinal = scan.end.ordinal + 1
    self.scan = scan
    self.scan.breaks = []
    self.scan.batchesAfterBreak = []
    self.scan.framesAfterBreak = []
    self.scan.truncationAfterBreak = nil
    self.scan.fileBytes = window.size
    isShort = false
    limit = window.size
    scansPastBreaks = false
  }

  /// Returns the file's page count. The size is limited to twice the maximum segment size so that
  /// ordinal arithmetic cannot overflow.
  private static func ordinalMax(_ size: Int) -> UInt32 {
    UInt32(min(size, 2 * Layout.segmentBytesMax) / Layout.page)
  }

  mutating func run() throws(StorageError) {
    defer {
      let failure = window.failure?.within(Layout.segmentHeader..<max(limit, Layout.segmentHeader))
      scan.failure = ReadFailure.merging(scan.failure, failure)
    }
    // Also check the position at the end of the file, to detect a file that is too short.
    while offset < limit || limit == window.size {
      switch try readFrame(offset) {
      case .frame(let frame, let batch, let bytes):
        accept(frame, batch, bytes)
      case .unsupported(let error):
        scan.unsupported = error
        return
      case .broken(let shape, let frame, let body, let detail):
        guard try recordBreak(shape, frame, body, detail) else { return }
      }
    }
  }

  private enum FrameResult {
    case frame(Frame, Batch?, Bytes)
    case unsupported(FormatError)
    case broken(BreakShape, Frame?, BatchHeader?, String)
  }

  /// Reads and validates the frame at `offset`.
  private mutating func readFrame(_ offset: Int) throws(StorageError) -> FrameResult {
    let page = try window.bytes(offset..<offset + Layout.page)
    let frame: Frame
    do {
      frame = try Frame(decoding: page.span, seed: seed)
    } catch {
      if error.code == .unsupported {
        return .unsupported(FormatError(.unsupported, error.message, at: offset))
      }
      return try .broken(
        classifyInvalidFrame(page), nil, batchHeaderAfterInvalidFrame(page), error.message)
    }
    if let error = orderError(frame) { return .broken(.outOfOrder, frame, nil, error) }
    if !frame.kind.isKnown && !frame.kind.isIgnorable {
      return .unsupported(
        FormatError(.unsupported, "unsupported frame kind \(frame.kind.rawValue)", at: offset))
    }
    let bytes = try window.bytes(offset..<offset + frame.extent)
    guard frame.kind == .batch else { return .frame(frame, nil, bytes) }
    return validateBody(frame, bytes)
  }

  private func validateBody(_ frame: Frame, _ bytes: Bytes) -> FrameResult {
    let available = min(bytes.count, Layout.frameHeader + frame.bodyBytes)
    let body = bytes[min(Layout.frameHeader, available)..<available]
    var header: BatchHeader?
    do throws(FormatError) {
      let decoded = try BatchHeader(decoding: body.span)
      guard decoded.checksum == frame.bodyChecksum, decoded.bodyBytes == frame.bodyBytes else {
        throw FormatError(.inconsistent, "batch header does not match the frame header")
      }
      header = decoded
      // Check the batch header before checksumming the body. Otherwise, a file with a misplaced
      // frame header on every page would take quadratic time to scan.
      if let error = orderError(frame, decoded) {
        return .broken(.outOfOrder, frame, decoded, error)
      }
      let batch = try Batch(body)
      try batch.verifyChecksums()
      if let error = orderError(frame, try batch.rows(), decoded) {
        return .broken(.outOfOrder, frame, decoded, error)
      }
      return .frame(frame, batch, bytes)
    } catch {
      // If the body's checksum matches the frame header, the batch uses a newer format and is not
      // corrupt.
      if error.code == .unsupported, bodyChecksumMatches(frame, body) {
        return .unsupported(FormatError(.unsupported, error.message, at: offset))
      }
      // Count sectors past the end of the file as unwritten zeros.
      let missing = (frame.extent - bytes.count) / Layout.sector
      let zeros = bytes.span.countZeroBlocks(ofSize: Layout.sector) + missing
      let isUnreadable = window.isUnreadable(offset..<offset + frame.extent)
      let shape: BreakShape =
        missing > 0 && isShort
        ? .fileTruncated
        : zeros > frame.blankSectors ? .bodyTorn : isUnreadable ? .unreadable : .bodyCorrupt
      return .broken(shape, frame, header, error.message)
    }
  }

  /// Returns whether the checksum field at the start of `body` equals the frame's body checksum.
  private func bodyChecksumMatches(_ frame: Frame, _ body: Bytes) -> Bool {
    var reader = ByteReader(body.span)
    guard let checksum = try? reader.u32() else { return false }
    return checksum == frame.bodyChecksum
  }

  /// Returns the batch header that follows an invalid frame header, or `nil` unless the batch
  /// header is valid and has this log's group ID.
  private func batchHeaderAfterInvalidFrame(_ page: Bytes) -> BatchHeader? {
    guard page.count > Layout.frameHeader else { return nil }
    let body = page[Layout.frameHeader..<page.count]
    guard let header = try? BatchHeader(decoding: body.span), header.group == scan.header.group
    else { return nil }
    return header
  }

  private mutating func classifyInvalidFrame(_ page: Bytes) throws(StorageError) -> BreakShape {
    guard scansPastBreaks else { return .frameMissing }
    let sector = page[0..<min(Layout.sector, page.count)]
    if window.isUnreadable(offset..<offset + Layout.sector) { return .unreadable }
    guard sector.span.isZero else { return .frameCorrupt }
    // A later frame implies nonzero bytes. This shortcut avoids rereading the file for each missing
    // frame.
    if let trailingFrames, trailingFrames.containsFrame(from: offset) { return .frameMissing }
    // Treat unreadable sectors as free space. Frames are contiguous and none starts at this offset,
    // so no frame is expected after it. The read errors are reported separately.
    guard try window.isZero(from: offset, skippingUnreadable: true) else { return .frameMissing }
    return isShort ? .fileTruncated : .zeros
  }

  /// Describes why a frame with a valid checksum does not belong here, or returns `nil` if it does.
  private func orderError(_ frame: Frame) -> String? {
    if frame.ordinal > ordinalMax {
      return "frame's sequence number is too high for a file of this size"
    }
    if isPastBreak {
      return frame.ordinal < expectedOrdinal
        ? "frame is not newer than the previous frame" : nil
    }
    if frame.ordinal != expectedOrdinal {
      return "frame is out of sequence"
    }
    if frame.previousChecksum != scan.end.checksum {
      return "frame is not chained to the previous frame's checksum"
    }
    if let index = frame.truncateAfter,
      index < scan.header.previousIndex || index > scan.end.index
    {
      return
        "truncation after index \(index) is outside the segment, which ends at \(scan.end.index)"
    }
    return nil
  }

  private func orderError(_ frame: Frame, _ header: BatchHeader) -> String? {
    if header.group != scan.header.group { return "batch has the foreign group ID \(header.group)" }
    guard frame.skip < header.count else { return "frame skips every entry of its batch" }
    return nil
  }

  private func orderError(_ frame: Frame, _ rows: BatchRows, _ header: BatchHeader) -> String? {
    if isPastBreak { return nil }
    let last = frame.truncateAfter ?? scan.end.index
    let first = header.firstIndex + LogIndex(frame.skip)
    if first != last + 1 { return "batch starts at index \(first), expected \(last + 1)" }
    if rows[frame.skip].term < scan.term(at: last) { return "term decreases at index \(first)" }
    return nil
  }

  /// Records a valid frame and advances past it.
  private mutating func accept(_ frame: Frame, _ batch: Batch?, _ bytes: Bytes) {
    scan.manifestEdit = max(scan.manifestEdit, frame.manifestEdit)
    scan.highestDurableOrdinal = max(scan.highestDurableOrdinal, frame.durableOrdinal)
    // Check only the padding that exists. A short file is reported separately.
    let end = min(frame.extent, bytes.count)
    let padding = min(Layout.frameHeader + frame.bodyBytes, end)..<end
    if !bytes[padding].span.isFilled(with: Layout.padding) {
      scan.corruptPaddingOffsets.append(offset)
    }
    if frame.truncateAfter != nil { scan.containsTruncation = true }
    if isPastBreak {
      acceptAfterBreak(frame, batch)
    } else {
      acceptInPrefix(frame, batch, bytes)
    }
    expectedOrdinal = frame.ordinal + 1
    offset += frame.extent
  }

  private mutating func acceptInPrefix(_ frame: Frame, _ batch: Batch?, _ bytes: Bytes) {
    scan.durableOrdinal = max(scan.durableOrdinal, frame.durableOrdinal)
    if let truncation = frame.truncateAfter {
      truncate(after: truncation)
      scan.truncations.append((frame.ordinal, truncation))
    }
    if let batch, let rows = try? batch.rows() {
      let first = batch.header.firstIndex + LogIndex(frame.skip)
      scan.batches.append(
        BatchLocation(
          offset: offset, ordinal: frame.ordinal, firstIndex: first,
          lastIndex: batch.header.lastIndex))
      for (i, row) in rows.enumerated() where i >= frame.skip {
        if row.kind == .configuration {
          scan.configurations.append(batch.header.firstIndex + LogIndex(i))
        }
        if row.term != scan.end.term || (scan.termRuns.isEmpty) {
          let index = batch.header.firstIndex + LogIndex(i)
          scan.termRuns.append(TermRun(firstIndex: index, term: row.term))
          scan.end.term = row.term
        }
      }
      scan.end.index = batch.header.lastIndex
      scan.end.statistics.add(batch.header)
    }
    scan.digest = CRC32C.extend(scan.digest, with: bytes.span)
    scan.frames.append(boundary(frame, batch))
    scan.end.ordinal = frame.ordinal
    scan.end.offset = offset + frame.extent
    scan.end.checksum = frame.checksum
  }

  private func boundary(_ frame: Frame, _ batch: Batch?) -> FrameBoundary {
    FrameBoundary(
      kind: frame.kind, offset: offset, end: offset + frame.extent, checksum: frame.checksum,
      body: batch?.header.identity)
  }

  private mutating func truncate(after index: LogIndex) {
    scan.batches.clamp(to: index)
    while let run = scan.termRuns.last, run.firstIndex > index { scan.termRuns.removeLast() }
    while let last = scan.configurations.last, last > index { scan.configurations.removeLast() }
    scan.end.index = index
    scan.end.term = scan.term(at: index)
  }

  private mutating func acceptAfterBreak(_ frame: Frame, _ batch: Batch?) {
    if frame.ordinal > expectedOrdinal, openEndedBreaks.isEmpty {
      // A gap in the ordinals shows that more frames were lost, so the last lost index of the most
      // recent break is unknown again.
      scan.breaks[scan.breaks.count - 1].lastIndex = nil
      openEndedBreaks = [scan.breaks.count - 1]
    }
    if frame.ordinal > expectedOrdinal { recordMissingFrames() }
    if let index = frame.truncateAfter { recordContinuation(at: index + 1) }
    scan.framesAfterBreak.append(boundary(frame, batch))
    guard let batch else { return }
    let first = batch.header.firstIndex + LogIndex(frame.skip)
    recordContinuation(at: first)
    endOpenLosses(before: first)
    nextIndex = batch.header.lastIndex + 1
    scan.batchesAfterBreak.append(
      BatchLocation(
        offset: offset, ordinal: frame.ordinal, firstIndex: first,
        lastIndex: batch.header.lastIndex))
  }

  /// Sets the last lost index of each break in `openEndedBreaks`, now that the log is known to
  /// continue at `index`.
  ///
  /// If there are no such breaks but `index` is higher than expected, the skipped entries are
  /// counted as lost at the most recent break.
  private mutating func endOpenLosses(before index: LogIndex) {
    if openEndedBreaks.isEmpty, index > nextIndex, !scan.breaks.isEmpty {
      openEndedBreaks = [scan.breaks.count - 1]
    }
    for i in openEndedBreaks {
      scan.breaks[i].lastIndex = max(index, scan.breaks[i].firstIndex) - 1
    }
    openEndedBreaks = []
  }

  /// Records that a valid frame continues the log at `index`.
  ///
  /// This resolves any possible truncation at earlier breaks. Entries before `index` remain in the
  /// log. Any existing entries from `index` onward were truncated, either by this frame or by a
  /// lost frame.
  private mutating func recordContinuation(at index: LogIndex) {
    if index < nextIndex { recordTruncation(after: index - 1) }
    for i in possibleTruncations { scan.breaks[i].possiblyTruncatedFrom = nil }
    possibleTruncations = []
  }

  /// Records that frames are missing after the last break. Any of them may have been a truncation.
  private mutating func recordMissingFrames() {
    guard let last = scan.breaks.indices.last, scan.breaks[last].possiblyTruncatedFrom == nil
    else { return }
    scan.breaks[last].possiblyTruncatedFrom = scan.header.firstIndex
    possibleTruncations.append(last)
  }

  /// Applies a truncation found at or after the first break, leaving the valid prefix unchanged.
  private mutating func recordTruncation(after index: LogIndex) {
    scan.truncationAfterBreak = min(scan.truncationAfterBreak ?? .max, index)
    scan.batchesAfterBreak.clamp(to: index)
    nextIndex = min(nextIndex, index + 1)
  }

  /// Records a break and advances to the next valid frame header. Returns false if the scan should
  /// stop.
  ///
  /// No break is recorded if `scansPastBreaks` is false, which stops the scan, or if a concurrent
  /// writer has since completed the frame, which the scan then reads again.
  private mutating func recordBreak(
    _ shape: BreakShape, _ frame: Frame?, _ body: BatchHeader?, _ detail: String
  ) throws(StorageError) -> Bool {
    guard scansPastBreaks else { return false }
    // A valid header that is in sequence gives the frame's length. Otherwise, the next frame may
    // start on any later page.
    let next = offset + (shape == .outOfOrder ? Layout.page : frame?.extent ?? Layout.page)
    if !isPastBreak, shape != .zeros, try wasWrittenConcurrently(nextOffset: next) { return true }
    if !isPastBreak { nextIndex = scan.end.index + 1 }
    // Apply the truncation in a valid frame header even if the body is invalid. Otherwise, readers
    // would see the truncated entries instead of their lost replacements.
    var truncatedThrough: LogIndex?
    if let frame, shape != .outOfOrder {
      if frame.ordinal > expectedOrdinal { recordMissingFrames() }
      if let index = frame.truncateAfter {
        if index + 1 < nextIndex { truncatedThrough = nextIndex - 1 }
        recordContinuation(at: index + 1)
        scan.containsTruncation = true
      }
    }
    var segmentBreak = SegmentBreak(
      shape: shape, offset: offset, ordinal: expectedOrdinal, later: .none, firstIndex: nextIndex,
      lastIndex: nil, truncatedThrough: truncatedThrough, resumesAt: nil, detail: detail)
    if let frame, shape != .outOfOrder {
      segmentBreak.claim = FrameClaim(
        end: next, followsOrdinalGap: frame.ordinal > expectedOrdinal,
        truncateAfter: frame.truncateAfter)
    }
    // The lost frame may have truncated any entry in this segment.
    if frame == nil || shape == .outOfOrder {
      segmentBreak.possiblyTruncatedFrom = scan.header.firstIndex
    }
    if shape != .outOfOrder, let body, let frame, frame.skip < body.count {
      // The batch header is intact and identifies the lost entries.
      recordContinuation(at: body.firstIndex + LogIndex(frame.skip))
      segmentBreak.firstIndex = body.firstIndex + LogIndex(frame.skip)
      segmentBreak.lastIndex = body.lastIndex
      segmentBreak.claim?.firstIndex = segmentBreak.firstIndex
      // After a truncation, the batch's first index does not show where earlier losses ended.
      if frame.truncateAfter == nil { endOpenLosses(before: segmentBreak.firstIndex) }
      nextIndex = body.lastIndex + 1
    } else if shape != .zeros {
      openEndedBreaks.append(scan.breaks.count)
    }
    defer {
      if segmentBreak.possiblyTruncatedFrom != nil { possibleTruncations.append(scan.breaks.count) }
      scan.breaks.append(segmentBreak)
    }
    guard shape != .zeros, offset < window.size else { return false }
    isPastBreak = true
    let ordinal = expectedOrdinal
    if let frame, shape != .outOfOrder {
      expectedOrdinal = max(expectedOrdinal, frame.ordinal) + 1
    }
    let later = trailingFrames?.first(from: next, above: ordinal)
    if frame == nil, let body, let first = try firstLostIndex(of: body, before: later) {
      openEndedBreaks.removeLast()
      segmentBreak.possiblyTruncatedFrom = nil
      if first < nextIndex {
        segmentBreak.truncatedThrough = nextIndex - 1
        recordTruncation(after: first - 1)
      }
      endOpenLosses(before: first)
      segmentBreak.firstIndex = first
      segmentBreak.lastIndex = body.lastIndex
      nextIndex = body.lastIndex + 1
      expectedOrdinal += 1
    }
    guard let later else { return false }
    segmentBreak.resumesAt = later.offset
    segmentBreak.later = later.durableOrdinal >= ordinal ? .proveDurable : .inconclusive
    offset = later.offset
    return true
  }

  /// Returns whether a concurrent writer has completed the frame at `offset` since it was read. If
  /// not, sets `trailingFrames`.
  ///
  /// The scanner may read this position just before the writer fills it, and then find frames that
  /// the writer appended afterward. An invalid frame followed by valid frames looks like
  /// corruption, so in that case the frame is read a second time.
  private mutating func wasWrittenConcurrently(nextOffset next: Int) throws(StorageError) -> Bool {
    let frames = try collectTrailingFrames(from: next)
    if frames.containsFrame(from: next) {
      window.discardBuffer()
      if case .frame = try readFrame(offset) { return true }
    }
    trailingFrames = frames
    return false
  }

  /// Returns the first index lost with a frame whose header is invalid, using the batch header
  /// `body`. Returns `nil` if the batch header is implausible.
  ///
  /// No checksum links the batch header to the log, so it could come from a misdirected write. It
  /// is used only if both conditions hold:
  ///
  /// - Its entries continue the log or replace entries in this segment.
  /// - The batch is followed directly by the next frame, or only by zeros.
  ///
  /// The result affects only the reported loss, which an operator must accept before a repair. No
  /// entries are read from the batch, and recovery discards nothing because of it.
  private mutating func firstLostIndex(
    of body: BatchHeader, before later: TrailingFrames.FrameInfo?
  ) throws(StorageError) -> LogIndex? {
    // The first batch of a copied segment may start before the segment's first index.
    let isFirst = expectedOrdinal == 1
    let first = isFirst ? max(body.firstIndex, scan.header.firstIndex) : body.firstIndex
    guard first >= scan.header.firstIndex, first <= body.lastIndex else { return nil }
    // The batch may start after `nextIndex` only if an earlier break lost an unknown number of
    // entries. `openEndedBreaks` already includes the current break, hence the comparison with 1.
    guard first <= nextIndex || openEndedBreaks.count > 1 else { return nil }
    let end = offset + Layout.roundUpToPage(Layout.frameHeader + body.bodyBytes)
    if let later {
      return later.offset == end && later.ordinal == expectedOrdinal + 1 ? first : nil
    }
    if end >= limit { return first }
    return try window.isZero(from: end) ? first : nil
  }

  /// Searches every page from `start` onward for valid frame headers of this segment, including
  /// headers in a newer format.
  ///
  /// Pages within another frame are searched too, because a valid header is evidence of a write
  /// wherever it appears.
  private mutating func collectTrailingFrames(
    from start: Int
  ) throws(StorageError) -> TrailingFrames {
    var frames: [TrailingFrames.FrameInfo] = []
    var position = start
    while position < limit {
      let headerBytes = try window.bytes(position..<position + Layout.frameHeader)
      do throws(FormatError) {
        let frame = try Frame(decoding: headerBytes.span, seed: seed)
        // Ignore ordinals that no writer could have produced.
        if frame.ordinal <= ordinalMax {
          frames.append(
            .init(offset: position, ordinal: frame.ordinal, durableOrdinal: frame.durableOrdinal))
        }
      } catch {
        if error.code == .unsupported {
          frames.append(.init(offset: position, ordinal: .max, durableOrdinal: 0))
        }
      }
      position += Layout.page
    }
    return TrailingFrames(frames)
  }
}
