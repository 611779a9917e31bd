package import LogBuffers
package import LogFormat

/// As much of a frame's batch as passes the checksums. It is empty for a frame without a batch.
package struct FrameBody {
  /// The batch header, if it is valid and belongs to the frame.
  package private(set) var header: BatchHeader?
  /// The batch, if its entry table is valid as well. Its payloads may be corrupt.
  package private(set) var batch: Batch?
  /// The first check that failed, or `nil` if the body is intact.
  package private(set) var error: FormatError?

  /// Decodes the `bytes` that follow the header of `frame` in a log with the ID `group`.
  package init(_ bytes: Bytes, of frame: Frame, group: UID) {
    guard frame.kind == .batch else { return }
    do throws(FormatError) {
      let decoded = try BatchHeader(decoding: bytes.span)
      try frame.validate(decoded, group: group)
      header = decoded
      let stored = try Batch(bytes)
      _ = try stored.rows()
      batch = stored
      try stored.verifyChecksums()
    } catch {
      self.error = error
    }
  }
}

extension Frame {
  /// Throws unless `batch` belongs to this frame. A misdirected write can put another batch with
  /// valid checksums in its place.
  func validate(_ batch: BatchHeader, group: UID) throws(FormatError) {
    guard batch.checksum == bodyChecksum, batch.group == group, skip < batch.count else {
      throw FormatError(.inconsistent, "the batch does not belong to this frame")
    }
  }
}
