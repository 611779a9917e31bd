import LogBuffers

/// An incremental parser for the requests of one connection.
///
/// In both RESP2 and RESP3, a request is either an array of bulk strings or an inline command:
///
///     *2\r\n$3\r\nGET\r\n$1\r\na\r\n
///     GET a\r\n
///
/// The parser keeps completed arguments between calls, so it parses each argument once, however the
/// input is fragmented. It allocates memory for an argument only after all of its bytes have
/// arrived. Do not use the parser again after it throws.
///
///     var parser = RequestParser()
///     while let arguments = try parser.next(in: received, consumed: &consumed) { run(arguments) }
package struct RequestParser: Sendable {
  package struct Limits: Hashable, Sendable {
    /// The maximum size of one argument, in bytes.
    package var argumentBytesMax = 512 << 20
    /// The maximum total size of a request's arguments, in bytes.
    package var requestBytesMax = 1 << 30
    /// The maximum number of arguments in a request.
    package var argumentsMax = Int(Int32.max)

    package init() {}
  }

  private enum State {
    case between
    /// The next input is the length line of the first of `remaining` arguments.
    case arguments(missing: Int)
    /// The next input is the body of the first of `remaining` arguments, which is `bytes` long.
    case argument(bytes: Int, missing: Int)
  }

  /// The maximum number of bytes to buffer while waiting for the end of a line.
  private static let lineBytesMax = 64 << 10

  /// The maximum capacity reserved up front for arguments. It is enough for most requests.
  private static let argumentsExpected = 8

  package var limits: Limits
  private var state = State.between
  private var arguments: [[UInt8]] = []
  /// The sum of the argument lengths that the current request has declared so far.
  private var bytes = 0
  /// The total size of the completed arguments of the current request.
  private var arrived = 0

  package init(limits: Limits = Limits()) { self.limits = limits }

  /// The approximate memory used by the partially parsed request, in bytes.
  package var heldBytes: Int { arrived + 32 * arguments.count }

  /// Parses the next request.
  ///
  /// - Parameters:
  ///   - input: The bytes received so far.
  ///   - consumed: The offset at which to resume. It advances past the bytes that the parser no
  ///     longer needs, even if the request is incomplete.
  /// - Returns: The command name followed by its arguments, or `nil` if more input is needed.
  package mutating func next(
    in input: RawSpan, taken: inout Int
  ) throws(ProtocolError) -> [[UInt8]]? {
    while taken < input.byteCount {
      switch state {
      case .between:
        guard input.byte(at: taken) == UInt8(ascii: "*") else {
          guard let inlineArguments = try line(in: input, &taken) else { return nil }
          if inlineArguments.isEmpty { continue }
          return inlineArguments
        }
        guard let count = try header(.count, in: input, &taken) else { return nil }
        // Ignore empty arrays.
        guard count > 0 else { continue }
        state = .arguments(missing: count)
        arguments.reserveCapacity(min(count, Self.argumentsExpected))
      case .arguments(let remaining):
        guard input.byte(at: taken) == UInt8(ascii: "$") else {
          throw ProtocolError("expected '$', got '\(printable(input.byte(at: taken)))'")
        }
        guard let length = try header(.length, in: input, &taken) else { return nil }
        bytes += length
        guard bytes <= limits.requestBytesMax else { throw ProtocolError("too big request") }
        state = .argument(bytes: length, missing: remaining)
      case .argument(let length, let remaining):
        // Wait for the body and its trailing CRLF.
        guard input.byteCount - taken >= length + 2 else { return nil }
        arguments.append(input.extracting(taken..<taken + length).array)
        taken += length + 2
        arrived += length
        if remaining == 1 { return finish() }
        state = .arguments(missing: remaining - 1)
      }
    }
    return nil
  }

  private mutating func finish() -> [[UInt8]] {
    state = .between
    bytes = 0
    arrived = 0
    defer { arguments = [] }
    return arguments
  }

  // MARK: Array and bulk string headers

  private enum Header {
    case count
    case length

    var name: String { self == .count ? "mbulk" : "bulk" }
    var fault: ProtocolError {
      ProtocolError(self == .count ? "invalid multibulk length" : "invalid bulk length")
    }
  }

  /// Parses the number on a `*` or `$` line. Returns `nil` if the line is incomplete.
  private func header(
    _ header: Header, in input: RawSpan, _ consumed: inout Int
  ) throws(ProtocolError) -> Int? {
    guard let end = input.firstOffset(of: UInt8(ascii: "\r"), from: consumed) else {
      guard input.byteCount - consumed <= Self.lineBytesMax else {
        throw ProtocolError("too big \(header.name) count string")
      }
      return nil
    }
    guard end + 1 < input.byteCount else { return nil }
    guard let number = Int64(decimal: input.extracting(consumed + 1..<end)) else { throw header.fault }
    switch header {
    case .count: guard number <= limits.argumentsMax else { throw header.fault }
    case .length:
      guard (0...Int64(limits.argumentBytesMax)).contains(number) else { throw header.fault }
    }
    consumed = end + 2
    return Int(max(number, 0))
  }

  private func printable(_ byte: UInt8) -> Character {
    (0x20...0x7E).contains(byte) ? Character(Unicode.Scalar(byte)) : " "
  }

  // MARK: Inline commands

  /// Parses an inline command into arguments. Returns `nil` if the line is incomplete.
  private func line(in input: RawSpan, _ consumed: inout Int) throws(ProtocolError) -> [[UInt8]]? {
    guard let end = input.firstOffset(of: UInt8(ascii: "\n"), from: consumed) else {
      guard input.byteCount - consumed <= Self.lineBytesMax else {
        throw ProtocolError("too big inline request")
      }
      return nil
    }
    var text = input.extracting(consumed..<end).array
    if text.last == UInt8(ascii: "\r") { text.removeLast() }
    consumed = end + 1
    guard let inlineArguments = InlineCommandParser.split(text) else {
      throw ProtocolError("unbalanced quotes in request")
    }
    return inlineArguments
  }
}
