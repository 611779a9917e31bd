package import LogBuffers
package import SystemPackage

/// A buffered writer of lines to standard output or a file.
///
/// The caller must call `flush()` to write the final lines. The buffer holds at most 64 KiB plus
/// one line.
package struct Output: ~Copyable {
  private let descriptor: FileDescriptor
  /// The name of the destination, for error messages.
  private let name: String
  private var buffer = ByteWriter(capacity: Self.bufferBytes)

  private static let bufferBytes = 64 << 10

  package init(_ descriptor: FileDescriptor, name: String) {
    self.descriptor = descriptor
    self.name = name
  }

  package static var standard: Output { Output(.standardOutput, name: "standard output") }

  /// Writes `text` and a newline.
  package mutating func line(_ text: String = "") throws(OutputError) {
    let utf8 = Array(text.utf8)
    try unsafe line(utf8.span.bytes)
  }

  package mutating func line(_ bytes: Bytes) throws(OutputError) { try line(bytes.span) }

  package mutating func line(_ json: consuming JSONWriter) throws(OutputError) {
    let bytes = json.finish()
    try unsafe line(bytes.span.bytes)
  }

  package mutating func line(_ bytes: RawSpan) throws(OutputError) {
    buffer.bytes(bytes)
    try endLine()
  }

  /// Writes `number` in decimal and a newline, without allocating a string.
  package mutating func line(_ number: UInt64) throws(OutputError) {
    var digits: InlineArray<20, UInt8> = .init(repeating: 0)
    var position = 20
    var remaining = number
    repeat {
      position -= 1
      digits[position] = UInt8(ascii: "0") + UInt8(remaining % 10)
      remaining /= 10
    } while remaining > 0
    for i in position..<20 { buffer.u8(digits[i]) }
    try endLine()
  }

  private mutating func endLine() throws(OutputError) {
    buffer.u8(UInt8(ascii: "\n"))
    if buffer.count >= Self.bufferBytes { try flush() }
  }

  /// Writes the buffer to the descriptor. On failure, the unwritten bytes are discarded.
  package mutating func flush() throws(OutputError) {
    defer { buffer.truncate(to: 0) }
    do {
      try StandardStreams.write(buffer.span, to: descriptor)
    } catch {
      throw OutputError(name: name, errno: error)
    }
  }
}

/// A write to an `Output` failed.
package struct OutputError: Error, Hashable, Sendable {
  /// The name of the destination.
  package let name: String
  package let errno: Errno

  /// Whether the reader closed the pipe, as `head` does. Most commands then exit without a message.
  package var isBrokenPipe: Bool { errno == .brokenPipe }
}

extension OutputError: CustomStringConvertible {
  package var description: String {
    "cannot write to \(name): \(errno); the output is incomplete"
  }
}
