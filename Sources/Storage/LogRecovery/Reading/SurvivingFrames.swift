import LogBuffers
package import LogFormat
package import LogIO

/// Iterates over the frames of a segment whose headers are valid, skipping any damage between them.
///
/// A header with one flipped bit is corrected, so that its entries can still be identified. The
/// frame does not count as intact, because normal reads reject it.
package struct SurvivingFrames {
  /// A frame, and as much of its batch as passes the checksums.
  package struct Item {
    package let frame: Frame
    package let offset: Int
    fileprivate let body: FrameBody
    /// Whether the frame is valid as stored.
    package let isIntact: Bool
    /// Whether the checksum chain leaves room for an earlier frame whose effect is unknown.
    let followsUnknownFrame: Bool

    /// The batch header, if it is valid.
    package var header: BatchHeader? { body.header }
    /// The batch, if its header and entry table are valid. Its payloads may be corrupt.
    package var batch: Batch? { body.batch }
    /// The entries that the frame appended to the log, if its batch header is valid.
    var location: BatchLocation? {
      header.map {
        BatchLocation(
          offset: offset, ordinal: frame.ordinal, firstIndex: $0.firstIndex + LogIndex(frame.skip),
          lastIndex: $0.lastIndex)
      }
    }
  }

  private var reader: FrameReader
  private let limit: Int
  private var ordinal: UInt32 = 0
  /// The offset just past the frame that was returned last.
  private var end = Layout.segmentHeader
  /// The last frame whose effect is known, which is not the case for one from a newer version.
  private var previous: Frame?

  /// Creates an iterator over the frames that start before the byte offset `limit`.
  package init(_ file: any StorageFile, header: SegmentHeader, limit: Int? = nil)
    throws(StorageError)
  {
    reader = try FrameReader(file, header: header)
    self.limit = min(limit ?? Layout.segmentBytesMax, reader.fileBytes)
  }

  package mutating func next() throws(StorageError) -> Item? {
    for offset in stride(from: end, to: limit, by: Layout.page) {
      let stored = try reader.frame(at: offset)
      var found = stored
      if stored == nil, offset == end { found = try correctedFrame(at: offset) }
      guard let frame = found else { continue }
      // Frames are contiguous and occupy at least one page each. An ordinal that does not agree
      // with the number of skipped pages comes from a misdirected write.
      let skippedPages = (offset - end) / Layout.page
      let skippedFrames = Int(frame.ordinal) - Int(ordinal) - 1
      guard (min(skippedPages, 1)...skippedPages).contains(skippedFrames) else { continue }
      (ordinal, end) = (frame.ordinal, offset + frame.extent)
      let (body, isCorrected) = try body(of: frame, at: offset)
      // A sync marker changes nothing, so it needs no repair once it has been recognized.
      let isIntact = (stored != nil || frame.kind == .marker) && !isCorrected && body.error == nil
      let isLinked = isLinked(to: frame.previousChecksum, manifestEdit: frame.manifestEdit)
      if frame.kind.isKnown || frame.kind.isIgnorable { previous = frame }
      return Item(
        frame: frame, offset: offset, body: body, isIntact: isIntact, followsUnknownFrame: !isLinked
      )
    }
    return nil
  }

  /// Returns whether `checksum` belongs to the last frame, or to a lost sync marker after it.
  ///
  /// A marker's checksum can be recomputed if it references the same manifest edit as the last frame
  /// or as the next one, whose edit is `manifestEdit`.
  func isLinked(to checksum: UInt32, manifestEdit: UInt64? = nil) -> Bool {
    guard let previous else { return false }
    return previous.checksum == checksum
      || [previous.manifestEdit, manifestEdit ?? previous.manifestEdit].contains { edit in
        let marker = Frame(
          kind: .marker, ordinal: previous.ordinal + 1, durableOrdinal: previous.ordinal,
          manifestEdit: edit, previousChecksum: previous.checksum)
        return marker.encoded(seed: reader.seed).frame.checksum == checksum
      }
  }

  /// Returns the entries at `location` that pass their own checksums, without advancing.
  mutating func intactEntries(at location: BatchLocation) throws(StorageError) -> [Entry] {
    let offset = location.offset
    var found = try reader.frame(at: offset)
    if found == nil { found = try correctedFrame(at: offset) }
    guard let frame = found, frame.ordinal == location.ordinal else { return [] }
    let batch = try body(of: frame, at: offset).body.batch
    return batch?.intactEntries(in: location.firstIndex...location.lastIndex) ?? []
  }

  /// Returns whether the file contains only zeros after the frame that was returned last.
  mutating func isFollowedByZeros() throws(StorageError) -> Bool {
    guard end <= reader.fileBytes else { return false }
    return try reader.window.isZero(from: end)
  }

  private mutating func correctedFrame(at offset: Int) throws(StorageError) -> Frame? {
    let bytes = try reader.bytes(offset..<offset + Layout.frameHeader)
    guard !bytes.span.isZero else { return nil }
    return bytes.correctingOneBit { [seed = reader.seed] in
      try? Frame(decoding: $0.span, seed: seed)
    }
  }

  private mutating func body(of frame: Frame, at offset: Int) throws(StorageError)
    -> (body: FrameBody, isCorrected: Bool)
  {
    let (bytes, group) = (try reader.bodyBytes(of: frame, at: offset), reader.header.group)
    let stored = FrameBody(bytes, of: frame, group: group)
    guard stored.header == nil, bytes.count >= Layout.bodyHeader else { return (stored, false) }
    let header = bytes[0..<Layout.bodyHeader].correctingOneBit {
      (try? BatchHeader(decoding: $0.span)) == nil ? nil : $0
    }
    guard let header else { return (stored, false) }
    let corrected = Bytes(header.array + bytes[Layout.bodyHeader..<bytes.count].array)
    return (FrameBody(corrected, of: frame, group: group), true)
  }
}

extension Bytes {
  /// Flips each bit of a header in turn, and returns the first result that `decode` accepts.
  ///
  /// Two 64-byte headers with valid CRC32C checksums differ in at least six bits, so at most one
  /// flip is accepted.
  fileprivate func correctingOneBit<T>(_ decode: (Bytes) -> T?) -> T? {
    var bytes = array
    for bit in 0..<count * 8 {
      bytes[bit / 8] ^= 1 << (bit % 8)
      if let decoded = decode(Bytes(bytes)) { return decoded }
      bytes[bit / 8] ^= 1 << (bit % 8)
    }
    return nil
  }
}
