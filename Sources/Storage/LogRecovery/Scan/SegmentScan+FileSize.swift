import LogBuffers
import LogFormat
package import LogIO

// Detects whether an unsealed segment file has lost bytes at its end. This check is needed when no
// trusted manifest is available to supply the expected file size.
extension SegmentScan {
  /// Returns whether the file has less space after its last frame than any writer would leave.
  ///
  /// This is never true for an unmodified file produced by a writer or by recovery.
  package func isFileTruncated(_ file: any StorageFile) throws(StorageError) -> Bool {
    try fileBytes - usedBytes(of: file) < trailingBytesMin
  }

  /// Returns the end offset of the last frame, including a damaged or incomplete frame. The offset
  /// may be past the end of the file.
  private func usedBytes(of file: any StorageFile) throws(StorageError) -> Int {
    let known = max(end.offset, framesAfterBreak.last?.end ?? 0)
    guard let last = breaks.last, last.shape != .zeros, last.resumesAt == nil else { return known }
    let headerBytes = try file.readTolerantly(Layout.frameHeader, at: last.offset).bytes
    let frame = try? Frame(decoding: headerBytes.span, seed: header.seed)
    return max(known, last.offset + (frame?.extent ?? Layout.page))
  }

  /// The minimum number of bytes that a complete file has after its last frame.
  ///
  /// A writer leaves enough space for the segment's footer. A copy that no writer has appended to
  /// is only guaranteed one free page, which is the size of an empty footer.
  private var trailingBytesMin: Int {
    let wasActive = header.purpose == .roll || hasAppendedFrames
    // Require only one page for a damaged segment too, because the scan may count more batches than
    // the writer reserved footer space for.
    guard wasActive, breaks.allSatisfy({ $0.shape == .zeros }) else {
      return SegmentFooter.size(termRuns: 0, batches: 0)
    }
    return SegmentFooter.size(termRuns: termRuns.count, batches: batches.count)
  }
}
