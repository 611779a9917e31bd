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
    case awaitingRequest
    /// The next input is an argument's length line. `remaining` includes that argument.
    case awaitingLength(remaining: Int)
    /// The next input is an argument's body of length `bytes`. `remaining` includes that argument.
    case awaitingBody(bytes: Int, remaining: Int)
  }

  /// The maximum number of bytes in a line.
  private static let lineBytesMax = 64 << 10

  /// The maximum capacity reserved up front for arguments. It is enough for most requests.
  private static let reservedArgumentsMax = 8

  package var limits: Limits
  private var state = State.awaitingRequest
  private var arguments: [[UInt8]] = []
  /// The sum of the argument lengths that the current request has declared so far.
  private var declaredBytes = 0
  /// The total size of the completed arguments of the current request.
  private var receivedBytes = 0

  package init(limits: Limits = Limits()) { self.limits = limits }

  /// The approximate memory used by the partially parsed request, in bytes.
  package var memoryBytes: Int { receivedBytes + 56 * arguments.count }

  /// Parses the next request.
  ///
  /// - Parameters:
  ///   - input: The bytes received so far.
  ///   - consumed: The offset at which to resume. It advances past the bytes that the parser no
  ///     longer needs, even if the request is incomplete.
  /// - Returns: The command name followed by its arguments, or `nil` if more input is needed.
  package mutating func next(
    in input: RawSpan, consumed: inout Int
  ) throws(ProtocolError) -> [[UInt8]]? {
    var steps = Int.max
    return try next(in: input, consumed: &consumed, steps: &steps)
  }

  /// Like `next(in:consumed:)`, but deducts its work from `steps`, and also returns `nil` when they
  /// are used up. A header or an argument takes one step, and an inline command one per byte.
  package mutating func next(
    in input: RawSpan, consumed: inout Int, steps: inout Int
  ) throws(ProtocolError) -> [[UInt8]]? {
    while consumed < input.byteCount, steps > 0 {
      steps -= 1
      switch state {
      case .awaitingRequest:
        guard input.byte(at: consumed) == UInt8(ascii: "*") else {
          let start = consumed
          guard let inlineArguments = try parseInlineCommand(in: input, &consumed) else {
            return nil
          }
          steps -= consumed - start
          if inlineArguments.isEmpty { continue }
          return inlineArguments
        }
        guard let count = try parseHeader(.count, in: input, &consumed) else { return nil }
        // Ignore empty arrays.
        guard count > 0 else { continue }
        state = .awaitingLength(remaining: count)
        arguments.reserveCapacity(min(count, Self.reservedArgumentsMax))
      case .awaitingLength(let remaining):
        guard input.byte(at: consumed) == UInt8(ascii: "$") else {
          throw ProtocolError("expected '$', got '\(printable(input.byte(at: consumed)))'")
        }
        guard let length = try parseHeader(.length, in: input, &consumed) else { return nil }
        declaredBytes += length
        guard declaredBytes <= limits.requestBytesMax else {
          throw ProtocolError("too big request")
        }
        state = .awaitingBody(bytes: length, remaining: remaining)
      case .awaitingBody(let length, let remaining):
        // Wait for the body and its trailing CRLF.
        guard input.byteCount - consumed >= length + 2 else { return nil }
        arguments.append(input.extracting(consumed..<consumed + length).array)
        consumed += length + 2
        receivedBytes += length
        if remaining == 1 { return finishRequest() }
        state = .awaitingLength(remaining: remaining - 1)
      }
    }
    return nil
  }

  private mutating func finishRequest() -> [[UInt8]] {
    state = .awaitingRequest
    declaredBytes = 0
    receivedBytes = 0
    defer { arguments = [] }
    return arguments
  }

  // MARK: Array and bulk string headers

  private enum Header {
    case count
    case length

    var name: String { self == .count ? "mbulk" : "bulk" }
    var invalidLengthError: ProtocolError {
      ProtocolError(self == .count ? "invalid multibulk length" : "invalid bulk length")
    }
  }

  /// Parses the number on a `*` or `$` line. Returns `nil` if the line is incomplete.
  private func parseHeader(
    _ header: Header, in input: RawSpan, _ consumed: inout Int
  ) throws(ProtocolError) -> Int? {
    guard let end = input.firstOffset(of: UInt8(ascii: "\r"), from: consumed) else {
      guard input.byteCount - consumed <= Self.lineBytesMax else {
        throw ProtocolError("too big \(header.name) count string")
      }
      return nil
    }
    guard end + 1 < input.byteCount else { return nil }
    guard let number = Int64(decimal: input.extracting(consumed + 1..<end)) else {
      throw header.invalidLengthError
    }
    switch header {
    case .count: guard number <= limits.argumentsMax else { throw header.invalidLengthError }
    case .length:
      guard (0...Int64(limits.argumentBytesMax)).contains(number) else {
        throw header.invalidLengthError
      }
    }
    consumed = end + 2
    return Int(max(number, 0))
  }

  private func printable(_ byte: UInt8) -> Character {
    (0x20...0x7E).contains(byte) ? Character(Unicode.Scalar(byte)) : " "
  }

  // MARK: Inline commands

  /// Parses an inline command into arguments. Returns `nil` if the line is incomplete.
  private func parseInlineCommand(in input: RawSpan, _ consumed: inout Int) throws(ProtocolError)
    -> [[UInt8]]?
  {
    let end = input.firstOffset(of: UInt8(ascii: "\n"), from: consumed)
    guard (end ?? input.byteCount) - consumed <= Self.lineBytesMax else {
      throw ProtocolError("too big inline request")
    }
    guard let end else { return nil }
    var text = input.extracting(consumed..<end).array
    if text.last == UInt8(ascii: "\r") { text.removeLast() }
    consumed = end + 1
    guard let inlineArguments = InlineCommandParser.split(text) else {
      throw ProtocolError("unbalanced quotes in request")
    }
    return inlineArguments
  }
}
