import LogBuffers

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// The error for an input line that is longer than the splitter's limit.
struct LineTooLong: Error {
  /// The line number, starting at 1.
  let line: UInt64
  let limit: Int
}

/// Splits a byte stream into lines at LF.
///
/// A line is copied only if it spans chunks. At most `limit` bytes of an incomplete line are
/// buffered.
struct LineSplitter {
  private let limit: Int
  private var partialLine: [UInt8] = []
  /// The number of lines returned so far.
  private(set) var lineCount: UInt64 = 0

  init(limit: Int) { self.limit = limit }

  /// Returns the lines that end in `chunk`. If a line exceeds the limit, returns the preceding
  /// lines and an error.
  mutating func lines(in chunk: Bytes) -> (lines: [Bytes], error: LineTooLong?) {
    var lines: [Bytes] = []
    var start = 0
    while let end = Self.firstLF(in: chunk, from: start) {
      let fragment = chunk[start..<end]
      guard partialLine.count + fragment.count <= limit else { return (lines, lineTooLongError()) }
      lines.append(partialLine.isEmpty ? fragment : Bytes(partialLine + fragment.array))
      partialLine = []
      lineCount += 1
      start = end + 1
    }
    if start < chunk.count {
      let fragment = chunk[start..<chunk.count]
      guard partialLine.count + fragment.count <= limit else { return (lines, lineTooLongError()) }
      partialLine += fragment.array
    }
    return (lines, nil)
  }

  /// Returns the final line if the input did not end with LF.
  mutating func finish() -> Bytes? {
    guard !partialLine.isEmpty else { return nil }
    lineCount += 1
    return Bytes(exchange(&partialLine, with: []))
  }

  private func lineTooLongError() -> LineTooLong { LineTooLong(line: lineCount + 1, limit: limit) }

  private static func firstLF(in chunk: Bytes, from start: Int) -> Int? {
    unsafe chunk.span.withUnsafeBytes { bytes -> Int? in
      guard start < bytes.count, let base = bytes.baseAddress,
        let found = unsafe memchr(base + start, 10, bytes.count - start)
      else { return nil }
      return unsafe base.distance(to: UnsafeRawPointer(found))
    }
  }
}
