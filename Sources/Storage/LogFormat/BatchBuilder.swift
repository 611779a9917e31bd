package import LogBuffers

/// The policy for compressing batches of entries.
public enum Compression: Sendable, Hashable, CaseIterable {
  /// Uses LZ4 if a batch has at least 4 KiB of payload and compression saves at least 12.5%. A
  /// large batch is sampled first, and is stored uncompressed if no sample saves that much.
  case automatic
  /// Stores all batches uncompressed.
  case none
  /// Uses LZ4 whenever it makes the batch smaller.
  case lz4
  /// Like `lz4`, but up to four times as slow, because it also finds short repetitions between
  /// incompressible parts. Data that is rewritten in larger batches then keeps its size.
  case thorough
}

/// Encodes consecutive entries into a `Batch`.
///
/// The builder copies each payload into a buffer that starts with space for the frame header and
/// the batch header. The headers are filled in later, without moving the payloads. If the batch is
/// compressed, the result goes into a second buffer with the same layout.
package struct BatchBuilder: ~Copyable {
  package let group: UID
  package let firstIndex: LogIndex
  private var firstTerm: Term = 0
  package private(set) var lastTerm: Term = 0
  private var firstTime = LogTime.epoch
  private var lastTime = LogTime.epoch
  private var termRuns = TermRuns()
  package private(set) var count = 0
  private var writer: ByteWriter
  private var table: ByteWriter

  private static var payloadOffset: Int { Layout.frameHeader + Layout.bodyHeader }

  /// Creates an empty batch that starts at `firstIndex`.
  package init(group: UID, firstIndex: LogIndex, capacity: Int = 4096) {
    self.group = group
    self.firstIndex = firstIndex
    writer = ByteWriter(capacity: capacity)
    writer.fill(0, count: Self.payloadOffset)
    table = ByteWriter(capacity: 64)
  }

  package var nextIndex: LogIndex { firstIndex + LogIndex(count) }
  /// The total uncompressed size of the payloads appended so far.
  package var rawBytes: Int { writer.count - Self.payloadOffset }
  /// The size of the uncompressed batch on disk, including the frame header and padding.
  package var framedBytes: Int { Layout.roundUpToPage(writer.count + table.count) }

  /// `framedBytes` plus the space that the batch's term runs need in the segment footer. The first
  /// two runs are excluded because space for them is always reserved.
  package var segmentBytes: Int {
    framedBytes + Layout.roundUpToPage(max(0, termRuns.count - 2) * SegmentFooter.termRunBytes)
  }

  /// Returns whether the batch has room for an entry of `payload` bytes with this term and time.
  ///
  /// The total payload must not exceed `limit` bytes. The format also limits the total payload, the
  /// number of entries, and the ranges of the terms and times, and requires times in order. For an
  /// empty batch, this method returns `true` without checking any limit.
  package func fits(payload: Int, term: Term, time: LogTime = .epoch, limit: Int) -> Bool {
    guard count > 0 else { return true }
    return count < Layout.batchEntriesMax && rawBytes + payload <= min(limit, Layout.entryBytesMax)
      && term - firstTerm < 1 << 24 && time >= lastTime
      && time.milliseconds - firstTime.milliseconds < 1 << 32
  }

  /// Returns whether the terms and times of two entries, which are in order, fit in one batch.
  package static func spans(_ first: Entry, _ last: Entry) -> Bool {
    last.term - first.term < 1 << 24 && last.time.milliseconds - first.time.milliseconds < 1 << 32
  }

  /// Appends the contents of `entry`, which must fit and have the index `nextIndex`.
  package mutating func append(_ entry: Entry) {
    precondition(entry.index == nextIndex, "the entries of a batch must be consecutive")
    append(entry.payload.span, kind: entry.kind, term: entry.term, time: entry.time)
  }

  /// Appends an entry at `nextIndex`.
  ///
  /// - Precondition: The entry fits, and `term` is at least `lastTerm`.
  package mutating func append(
    _ payload: RawSpan, kind: EntryKind, term: Term, time: LogTime = .epoch
  ) {
    precondition(count == 0 || term >= lastTerm, "terms must not decrease within a batch")
    precondition(
      fits(payload: payload.byteCount, term: term, time: time, limit: Layout.entryBytesMax),
      "entry does not fit in the batch")
    precondition(payload.byteCount <= Layout.entryBytesMax, "entry exceeds the format's size limit")
    if count == 0 { (firstTerm, firstTime) = (term, time) }
    if count == 0 || term != lastTerm {
      termRuns.append(TermRun(firstIndex: nextIndex, term: term))
    }
    (lastTerm, lastTime) = (term, time)
    count += 1
    writer.bytes(payload)
    table.u32(UInt32(term - firstTerm) << 8 | UInt32(kind.rawValue))
    table.u32(UInt32(payload.byteCount))
    table.u32(CRC32C.checksum(payload))
    table.u32(UInt32(time.milliseconds - firstTime.milliseconds))
  }

  /// Applies `compression` and writes the entry table and batch header. The frame header is left
  /// zeroed.
  package consuming func finish(_ compression: Compression) -> FramedBatch {
    precondition(count > 0, "cannot finish an empty batch")
    let raw = rawBytes
    var codec = Codec.none
    if let packed = compressed(compression) {
      writer = packed
      codec = .lz4
    }
    let payload = Self.payloadOffset..<writer.count
    let payloadChecksum = writer.crc32c(payload)
    writer.bytes(of: table)
    var offset = Layout.frameHeader + 4
    writer.replace(at: offset, with: codec.rawValue)
    offset += 4
    writer.replace(at: offset, with: group.high)
    writer.replace(at: offset + 8, with: group.low)
    writer.replace(at: offset + 16, with: firstIndex)
    writer.replace(at: offset + 24, with: firstTerm)
    writer.replace(at: offset + 32, with: UInt32(count))
    writer.replace(at: offset + 36, with: UInt32(raw))
    writer.replace(at: offset + 40, with: UInt32(payload.count))
    writer.replace(at: offset + 44, with: payloadChecksum)
    writer.replace(at: offset + 48, with: table.crc32c(0..<table.count))
    writer.replace(at: offset + 52, with: UInt32(lastTime.milliseconds - firstTime.milliseconds))
    writer.replace(at: offset + 56, with: firstTime.milliseconds)
    let header = Layout.frameHeader + 4..<Layout.frameHeader + Layout.bodyHeader
    let checksum = writer.crc32c(header)
    writer.replace(at: Layout.frameHeader, with: checksum)
    return FramedBatch(
      writer: writer, bodyChecksum: checksum, firstIndex: firstIndex, count: count,
      termRuns: termRuns, lastTime: lastTime, rawBytes: raw)
  }

  /// Returns a new buffer with the payloads compressed, or `nil` if the `compression` policy leaves
  /// this batch uncompressed.
  private func compressed(_ compression: Compression) -> ByteWriter? {
    let raw = rawBytes
    let limit: Int
    switch compression {
    case .none: return nil
    case .lz4, .thorough: limit = raw - 1
    case .automatic: limit = raw >= 4096 ? raw - raw / 8 : 0
    }
    guard limit > 0, compression != .automatic || isLikelyCompressible else { return nil }
    guard compression == .thorough, let pieces = compressed(limit: limit, inPieces: true) else {
      return compressed(limit: limit)
    }
    if let whole = compressed(limit: pieces.count - Self.payloadOffset) { return whole }
    return pieces
  }

  private func compressed(limit: Int, inPieces: Bool = false) -> ByteWriter? {
    var packed = ByteWriter(capacity: Self.payloadOffset + limit + table.count + Layout.page)
    packed.fill(0, count: Self.payloadOffset)
    let payload = writer.span.extracting(Self.payloadOffset..<writer.count)
    guard LZ4.compress(payload, into: &packed, limit: limit, inPieces: inPieces) else { return nil }
    return packed
  }
}

extension BatchBuilder {
  /// Whether LZ4 shrinks at least one sample of the payload by 12.5% or more. Up to three samples
  /// of 4 KiB are tried. A payload below 16 KiB is not sampled and is assumed to be compressible.
  ///
  /// Sampling avoids running LZ4 over a large incompressible batch, which takes as long as writing
  /// the batch.
  private var isLikelyCompressible: Bool {
    let raw = rawBytes
    let sampleBytes = 4096
    let sampleCount = min(3, raw / (4 * sampleBytes))
    guard sampleCount > 0 else { return true }
    for i in 0..<sampleCount {
      let start = Self.payloadOffset + (raw - sampleBytes) * (2 * i + 1) / (2 * sampleCount)
      var packed = ByteWriter(capacity: sampleBytes)
      let sample = writer.span.extracting(start..<start + sampleBytes)
      if LZ4.compress(sample, into: &packed, limit: sampleBytes - sampleBytes / 8) { return true }
    }
    return false
  }
}

/// A mutable buffer that contains space for a frame header, followed by an encoded batch.
package struct FramedBatch: ~Copyable {
  var writer: ByteWriter
  /// The checksum of the batch header.
  package let bodyChecksum: UInt32
  package let firstIndex: LogIndex
  package let count: Int
  /// The terms of the batch's entries. If the caller supplied these runs, they may start after
  /// `firstIndex` (see `Frame.skip`).
  package let termRuns: TermRuns
  package let lastTime: LogTime
  /// The total uncompressed size of the payloads.
  package let rawBytes: Int

  package var lastIndex: LogIndex { firstIndex + LogIndex(count) - 1 }
  package var bodyBytes: Int { writer.count - Layout.frameHeader }

  /// A copy of the encoded batch without the frame header, as sent to other nodes.
  package var body: Bytes {
    Bytes(copying: writer.span.extracting(Layout.frameHeader..<writer.count))
  }

  /// Like `body`, but copies only if that frees most of the buffer.
  package consuming func takeBody() -> Bytes {
    let bytes = writer.finish()
    return bytes[Layout.frameHeader..<bytes.count].detached
  }

}

extension FramedBatch {
  /// Copies an existing batch, such as one read from another segment, to store it in a new frame.
  package init(adopting batch: Batch) throws(FormatError) {
    self.init(adopting: batch, try batch.termRuns(from: batch.header.firstIndex))
  }

  /// Copies an existing batch for which the caller has already computed `termRuns`.
  package init(adopting batch: Batch, _ termRuns: TermRuns) {
    writer = ByteWriter(capacity: Layout.roundUpToPage(Layout.frameHeader + batch.bytes.count))
    writer.fill(0, count: Layout.frameHeader)
    writer.bytes(batch.bytes.span)
    bodyChecksum = batch.header.checksum
    firstIndex = batch.header.firstIndex
    count = batch.header.count
    (lastTime, rawBytes) = (batch.header.lastTime, batch.header.rawBytes)
    self.termRuns = termRuns
  }
}
