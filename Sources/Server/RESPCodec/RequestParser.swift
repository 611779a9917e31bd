// RequestParser: cuts what a client sends into requests: arrays of strings, or lines as people type them.
//
//   *2 CR LF  $3 CR LF  GET CR LF  $1 CR LF  a CR LF          GET a CR LF
//
// What must always hold: no memory is taken on the word of a length; what was parsed is not parsed again, in
// however small pieces the rest arrives; behind an error nothing is read any more.

import LogBuffers

/// A parser for one connection. RESP2 and RESP3 ask in the same way.
///
///     var parser = RequestParser()
///     while let arguments = try parser.next(in: received, taken: &taken) { run(arguments) }
package struct RequestParser: Sendable {
  package struct Limits: Hashable, Sendable {
    /// Bytes of one argument.
    package var argumentBytesMax = 512 << 20
    /// Bytes of all arguments of a request.
    package var requestBytesMax = 1 << 30
    /// Arguments of a request.
    package var argumentsMax = Int(Int32.max)

    package init() {}
  }

  private enum State {
    case between
    /// So many arguments are missing.
    case arguments(missing: Int)
    /// The first of those that are missing has this many bytes.
    case argument(bytes: Int, missing: Int)
  }

  /// Bytes of a line: one that is longer is no request that a person types.
  private static let lineBytesMax = 64 << 10

  /// Room is made at once for so many arguments: most requests have no more.
  private static let argumentsExpected = 8

  package var limits: Limits
  private var state = State.between
  private var arguments: [[UInt8]] = []
  /// What the arguments of the request have, and those of them that are there.
  private var bytes = 0
  private var arrived = 0

  package init(limits: Limits = Limits()) { self.limits = limits }

  /// Roughly what the arguments take that have arrived of a request.
  package var heldBytes: Int { arrived + 32 * arguments.count }

  /// The next request; nil as long as it is not all there.
  ///
  /// - Parameters:
  ///   - input: what has arrived.
  ///   - taken: how much of it was read already; grows by what is not needed again, whatever is returned.
  /// - Returns: the command and what follows it, one argument at least.
  package mutating func next(
    in input: RawSpan, taken: inout Int
  ) throws(ProtocolError) -> [[UInt8]]? {
    while taken < input.byteCount {
      switch state {
      case .between:
        guard input.byte(at: taken) == UInt8(ascii: "*") else {
          guard let words = try line(in: input, &taken) else { return nil }
          if words.isEmpty { continue }
          return words
        }
        guard let count = try header(.count, in: input, &taken) else { return nil }
        // An array without elements asks for nothing.
        guard count > 0 else { continue }
        state = .arguments(missing: count)
        arguments.reserveCapacity(min(count, Self.argumentsExpected))
      case .arguments(let missing):
        guard input.byte(at: taken) == UInt8(ascii: "$") else {
          throw ProtocolError("expected '$', got '\(printable(input.byte(at: taken)))'")
        }
        guard let length = try header(.length, in: input, &taken) else { return nil }
        bytes += length
        guard bytes <= limits.requestBytesMax else { throw ProtocolError("too big request") }
        state = .argument(bytes: length, missing: missing)
      case .argument(let length, let missing):
        // The line ends behind it.
        guard input.byteCount - taken >= length + 2 else { return nil }
        arguments.append(input.extracting(taken..<taken + length).array)
        taken += length + 2
        arrived += length
        if missing == 1 { return finish() }
        state = .arguments(missing: missing - 1)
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

  // MARK: Numbers

  private enum Header {
    case count
    case length

    var name: String { self == .count ? "mbulk" : "bulk" }
    var fault: ProtocolError {
      ProtocolError(self == .count ? "invalid multibulk length" : "invalid bulk length")
    }
  }

  /// The number on a line that begins with a mark; nil if the line does not end yet.
  private func header(
    _ header: Header, in input: RawSpan, _ taken: inout Int
  ) throws(ProtocolError) -> Int? {
    guard let end = input.firstOffset(of: UInt8(ascii: "\r"), from: taken) else {
      guard input.byteCount - taken <= Self.lineBytesMax else {
        throw ProtocolError("too big \(header.name) count string")
      }
      return nil
    }
    guard end + 1 < input.byteCount else { return nil }
    guard let number = Int64(decimal: input.extracting(taken + 1..<end)) else { throw header.fault }
    switch header {
    case .count: guard number <= limits.argumentsMax else { throw header.fault }
    case .length:
      guard (0...Int64(limits.argumentBytesMax)).contains(number) else { throw header.fault }
    }
    taken = end + 2
    return Int(max(number, 0))
  }

  private func printable(_ byte: UInt8) -> Character {
    (0x20...0x7E).contains(byte) ? Character(Unicode.Scalar(byte)) : " "
  }

  // MARK: Lines

  /// The words of a line; nil if it does not end yet.
  private func line(in input: RawSpan, _ taken: inout Int) throws(ProtocolError) -> [[UInt8]]? {
    guard let end = input.firstOffset(of: UInt8(ascii: "\n"), from: taken) else {
      guard input.byteCount - taken <= Self.lineBytesMax else {
        throw ProtocolError("too big inline request")
      }
      return nil
    }
    var text = input.extracting(taken..<end).array
    if text.last == UInt8(ascii: "\r") { text.removeLast() }
    taken = end + 1
    guard let words = InlineCommandParser.split(text) else {
      throw ProtocolError("unbalanced quotes in request")
    }
    return words
  }
}
