import LogBuffers
import RaftLogToolSupport
import SystemPackage

/// The lines that the demo appends, which are either read from a file or generated.
struct DemoInput: Sendable {
  // Every node keeps the stream in memory, so the input is bounded.
  static let linesMax = 20_000_000
  private static let bytesMax = 1 << 30
  private static let lineBytesMax = 1 << 20

  let count: Int
  /// The lines of the file, or an empty array if the lines are generated.
  private let lines: [Bytes]

  /// Reads or generates the input.
  ///
  /// - Parameters:
  ///   - path: The file to read, or `nil` to generate lines.
  ///   - count: The number of lines to append, repeating the file if necessary. If `nil`, the input
  ///     is the entire file or 100,000 generated lines.
  init(path: String?, count: Int?) throws {
    lines = try path.map(Self.readLines) ?? []
    self.count = count ?? (lines.isEmpty ? 100_000 : lines.count)
    guard !lines.isEmpty else { return }
    let bytes = (0..<self.count).reduce(0) { [lines] in $0 + lines[$1 % lines.count].count }
    try Self.checkSize(lines: self.count, bytes: bytes)
  }

  subscript(number: Int) -> [UInt8] {
    lines.isEmpty ? Array("line \(number) of the demo".utf8) : lines[number % lines.count].array
  }

  /// Returns the number of lines to put in one batch. The result is `limit`, reduced if necessary
  /// so that a batch fits in 4 MiB even if it consists of the input's longest lines.
  func batchSize(atMost limit: Int) -> Int {
    guard !lines.isEmpty else { return limit }
    let repetitions = (count + lines.count - 1) / lines.count
    let lengths = lines.map(\.count).sorted(by: >)
    var bytes = 0
    for size in 0..<min(limit, count) {
      bytes += lengths[size / repetitions]
      if bytes > 4 << 20 { return size }
    }
    return limit
  }

  private static func readLines(of path: String) throws -> [Bytes] {
    var splitter = LineSplitter(limit: lineBytesMax)
    var lines: [Bytes] = []
    var bytes = 0
    do {
      try TextFile.forEachChunk(of: path) { chunk in
        let (complete, error) = splitter.lines(in: Bytes(chunk))
        if let error {
          throw CommandFailure(
            .badInput,
            "--input: line \(error.line) of \(path) is longer than \(error.limit) bytes; "
              + "use a file with shorter lines")
        }
        lines += complete
        bytes += chunk.count
        try checkSize(lines: lines.count, bytes: bytes)
      }
    } catch let error as Errno {
      throw CommandFailure(.badInput, "--input: cannot read \(path): \(error)")
    }
    if let last = splitter.finish() { lines.append(last) }
    guard !lines.isEmpty else {
      throw CommandFailure(
        .badInput, "--input: \(path) is empty; use a file with at least one line")
    }
    return lines
  }

  private static func checkSize(lines: Int, bytes: Int) throws {
    guard lines <= linesMax, bytes <= bytesMax else {
      throw CommandFailure(
        .badInput,
        "the input exceeds the demo's limit of \(TextFormat.count(linesMax)) lines or "
          + "\(TextFormat.bytes(bytesMax)); use a smaller file or fewer --entries")
    }
  }
}
