import LogBuffers
package import LogFormat
import LogIO

/// Builds a new segment in memory by wrapping existing batch bodies, unchanged, in new frames.
///
/// Some entries of a copied batch may not belong in the new segment. Because the body is not
/// re-encoded, unwanted entries at its start are excluded by the frame's `skip` count, and unwanted
/// entries at its end by a truncation in the next frame.
package struct SegmentCopy {
  private let header: SegmentHeader
  private let seed: FrameSeed
  /// The encoded frames and their file offsets.
  private(set) var chunks: [(offset: Int, bytes: Bytes)] = []
  private(set) var batches: [BatchLocation] = []
  private(set) var end: SegmentEnd
  /// The CRC32C of the copy up to `end`.
  private(set) var digest: UInt32
  /// Whether the last batch has trailing entries that the next frame must truncate.
  private var needsTruncation = false

  package init(header: SegmentHeader) {
    self.header = header
    seed = header.seed
    digest = CRC32C.checksum(header.encoded().span)
    end = SegmentEnd(after: header)
  }

  /// Reads the batch at `location`, verifies all its checksums again and appends it.
  mutating func append(
    _ location: BatchLocation, from file: any StorageFile, header source: SegmentHeader
  ) throws(FormatError) {
    try append(
      try file.batch(at: location, header: source), location.firstIndex...location.lastIndex)
  }

  /// Appends the entries at `indices` from a verified batch, which must contain all of them.
  package mutating func append(
    _ batch: Batch, _ indices: ClosedRange<LogIndex>
  ) throws(FormatError) {
    let rows = try batch.rows()
    let skip = Int(indices.lowerBound - batch.header.firstIndex)
    let truncation = needsTruncation ? end.index : nil
    let framed = try FramedBatch(adopting: batch)
    let frame = nextFrame(.batch, skip: skip, truncateAfter: truncation)
    let written = framed.framed(frame, seed: seed)
    add(written.bytes, written.frame)
    batches.append(
      BatchLocation(
        offset: chunks.last!.offset, ordinal: written.frame.ordinal,
        firstIndex: indices.lowerBound, lastIndex: indices.upperBound))
    for index in indices {
      let row = rows[Int(index - batch.header.firstIndex)]
      if row.term != end.term || end.termRuns.isEmpty {
        end.termRuns.append(TermRun(firstIndex: index, term: row.term))
        end.term = row.term
      }
    }
    end.index = indices.upperBound
    end.statistics.add(batch.header)
    needsTruncation = indices.upperBound < batch.header.lastIndex
  }

  /// Removes and returns the frames so far, so that a large copy need not stay in memory.
  mutating func takeChunks() -> [(offset: Int, bytes: Bytes)] { exchange(&chunks, with: []) }

  /// Appends a truncation frame if the last batch has trailing entries to exclude.
  mutating func finish() {
    guard needsTruncation else { return }
    let frame = nextFrame(.truncation, skip: 0, truncateAfter: end.index)
    let written = frame.encoded(seed: seed)
    add(written.bytes, written.frame)
    needsTruncation = false
  }

  /// Finishes the copy and returns it as a sealed segment.
  package consuming func sealed() -> RebuiltSegment {
    finish()
    let footer = footer.encoded(header: header)
    let size = end.offset + footer.count
    var record = SegmentRecord(header: header, capacity: size, durableThrough: end.ordinal)
    record.end = end
    record.seal = SegmentSeal(size: size, digest: digest)
    return RebuiltSegment(record, header, chunks + [(offset: end.offset, bytes: footer)])
  }

  private var footer: SegmentFooter {
    SegmentFooter(
      offset: end.offset, lastOrdinal: end.ordinal, lastChecksum: end.checksum,
      lastIndex: end.index, lastTerm: end.term, digest: digest, termRuns: end.termRuns,
      batches: batches)
  }

  /// Returns the header of the next frame, with `manifestEdit` and `durableOrdinal` set to zero.
  ///
  /// A copied frame cannot reference the latest manifest edit, which may not be durable yet. Frames
  /// that a writer appends always reference an edit. Recovery can therefore tell whether a copy was
  /// appended to, even if the manifest no longer lists the segment.
  private func nextFrame(_ kind: FrameKind, skip: Int, truncateAfter: LogIndex?) -> Frame {
    Frame(
      kind: kind, ordinal: end.ordinal + 1, durableOrdinal: 0, manifestEdit: 0,
      previousChecksum: end.checksum, skip: skip, truncateAfter: truncateAfter)
  }

  private mutating func add(_ bytes: Bytes, _ frame: Frame) {
    chunks.append((end.offset, bytes))
    digest = CRC32C.extend(digest, with: bytes.span)
    end.offset += bytes.count
    end.ordinal = frame.ordinal
    end.checksum = frame.checksum
  }
}
