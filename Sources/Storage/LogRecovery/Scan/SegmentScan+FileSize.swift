import LogBuffers
import LogFormat
package import LogIO

// Detects that an unsealed segment file has shrunk, if no trusted manifest records its size.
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

  /// The minimum space after the last frame. A writer reserves space for the footer, and a copy
  /// that was never appended to has at least one free page.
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
