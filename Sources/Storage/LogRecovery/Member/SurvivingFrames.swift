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
    /// The batch header, if it is valid.
    package var header: BatchHeader?
    /// The batch, if its header and entry table are valid. Its payloads may be corrupt.
    package var batch: Batch?
    /// Whether the entire body is valid. This is true for a frame without a body.
    package var isIntact: Bool
  }

  private var window: FileWindow
  private let seed: FrameSeed
  private let limit: Int
  private var ordinal: UInt32 = 0
  /// The offset just past the frame that was returned last.
  private var end = Layout.segmentHeader

  /// Creates an iterator over the frames that start before the byte offset `limit`.
  package init(_ file: any StorageFile, header: SegmentHeader, limit: Int? = nil)
    throws(StorageError)
  {
    window = try FileWindow(file)
    seed = header.seed
    self.limit = min(limit ?? Layout.segmentBytesMax, window.size)
  }

  package mutating func next() throws(StorageError) -> Item? {
    for offset in stride(from: end, to: limit, by: Layout.page) {
      let bytes = try window.bytes(offset..<offset + Layout.frameHeader)
      guard !bytes.span.isZero else { continue }
      let decode = { [seed] (bytes: Bytes) in try? Frame(decoding: bytes.span, seed: seed) }
      let stored = decode(bytes)
      guard let frame = stored ?? (offset == end ? bytes.correctingOneBit(decode) : nil) else {
        continue
      }
      // Frames are contiguous and occupy at least one page each. An ordinal that does not agree
      // with the number of skipped pages comes from a misdirected write.
      let skippedPages = (offset - end) / Layout.page
      let skippedFrames = Int(frame.ordinal) - Int(ordinal) - 1
      guard (min(skippedPages, 1)...skippedPages).contains(skippedFrames) else { continue }
      (ordinal, end) = (frame.ordinal, offset + frame.extent)
      var item = try read(frame, at: offset)
      // A sync marker changes nothing, so it needs no repair once it has been recognized.
      if stored == nil, frame.kind != .marker { item.isIntact = false }
      return item
    }
    return nil
  }

  /// Returns whether the file contains only zeros after the frame that was returned last.
  mutating func isFollowedByZeros() throws(StorageError) -> Bool {
    guard end <= window.size else { return false }
    return try window.isZero(from: end)
  }

  private mutating func read(_ frame: Frame, at offset: Int) throws(StorageError) -> Item {
    var item = Item(frame: frame, offset: offset, isIntact: frame.kind != .batch)
    guard frame.kind == .batch else { return item }
    let bytes = try window.bytes(offset..<offset + Layout.frameHeader + frame.bodyBytes)
    var body = bytes[min(Layout.frameHeader, bytes.count)..<bytes.count]
    let isHeaderValid = (try? BatchHeader(decoding: body.span)) != nil
    if !isHeaderValid, body.count >= Layout.bodyHeader {
      let corrected = body[0..<Layout.bodyHeader].correctingOneBit {
        (try? BatchHeader(decoding: $0.span)) == nil ? nil : $0
      }
      guard let corrected else { return item }
      body = Bytes(corrected.array + body[Layout.bodyHeader..<body.count].array)
    }
    guard let header = try? BatchHeader(decoding: body.span), header.checksum == frame.bodyChecksum,
      frame.skip < header.count
    else { return item }
    item.header = header
    guard let batch = try? Batch(body), (try? batch.rows()) != nil else { return item }
    item.batch = batch
    item.isIntact = isHeaderValid && (try? batch.verifyChecksums()) != nil
    return item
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
