private import CLogLZ4
package import LogBuffers

/// A bounds-checked wrapper for the block API of liblz4.
package enum LZ4 {
  /// Returns about the size that `bytes` take in a batch with `Compression.thorough`.
  package static func size(of bytes: Bytes) -> Int {
    [true, false].reduce(bytes.count) { limit, inPieces in
      var writer = ByteWriter(capacity: limit)
      return compress(bytes.span, into: &writer, limit: limit, inPieces: inPieces)
        ? writer.count : limit
    }
  }

  /// Compresses `bytes` and appends the result to `writer`.
  ///
  /// - Returns: `false`, with nothing appended, if the result would exceed `limit` bytes.
  static func compress(
    _ bytes: RawSpan, into writer: inout ByteWriter, limit: Int, inPieces: Bool = false
  ) -> Bool {
    let initialCount = writer.count
    unsafe writer.appendUninitialized(limit: limit) { output in
      let written = unsafe bytes.withUnsafeBytes { source in
        let (count, limit) = (CInt(source.count), CInt(limit))
        return unsafe inPieces
          ? raftlog_lz4_compress_pieces(source.baseAddress, output.baseAddress, count, limit)
          : raftlog_lz4_compress(source.baseAddress, output.baseAddress, count, limit)
      }
      return Int(max(written, 0))
    }
    return writer.count > initialCount
  }

  /// Decompresses a block that must expand to exactly `rawBytes` bytes.
  static func decompress(_ bytes: RawSpan, rawBytes: Int) throws(FormatError) -> Bytes {
    guard rawBytes <= Layout.entryBytesMax else {
      throw FormatError(
        .outOfRange,
        "uncompressed size of \(rawBytes) bytes exceeds the limit of \(Layout.entryBytesMax)")
    }
    var writer = ByteWriter(capacity: rawBytes)
    try unsafe writer.appendUninitialized(limit: rawBytes) {
      (output: UnsafeMutableRawBufferPointer) throws(FormatError) -> Int in
      let written = unsafe bytes.withUnsafeBytes { source in
        unsafe LZ4_decompress_safe(
          source.baseAddress, output.baseAddress, CInt(source.count), CInt(rawBytes))
      }
      guard Int(written) == rawBytes else {
        throw FormatError(.inconsistent, "LZ4 decompression failed")
      }
      return rawBytes
    }
    return writer.finish()
  }
}
