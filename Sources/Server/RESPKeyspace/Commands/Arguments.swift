import LogBuffers
import LogFormat
import RESPCodec

/// A cursor over the arguments of a command.
///
/// The arguments come either from a parsed client request or directly from the bytes of a log
/// entry. Command names and keywords are matched in place. An argument is copied out of an entry
/// only when the caller asks for its value.
package struct Arguments: ~Escapable {
  /// The arguments of a client request. Empty when reading from a log entry.
  private let parsed: [[UInt8]]
  /// The arguments in a log entry, each encoded as a u32 length followed by the bytes.
  private let encoded: RawSpan
  /// The offset of `encoded` in the entry's payload.
  private let payloadOffset: Int
  package let count: Int
  private var cursor: Cursor
  private var keywordCount = 0

  /// The most keywords that match in a client request. Options can be repeated, and matching them
  /// is too slow for a request that consists of nothing else.
  static let keywordsMax = 1024
  var hasTooManyKeywords: Bool { keywordCount >= Self.keywordsMax && isFromClient }
  /// Limits apply only to clients, because a committed entry must always parse.
  var isFromClient: Bool { !parsed.isEmpty }

  /// The location of the next argument.
  private struct Cursor {
    var position: Int
    /// The byte offset in `encoded`. Unused for a client request.
    var offset = 0
  }

  /// Creates a cursor over a client request.
  ///
  /// - Parameters:
  ///   - arguments: The command name followed by its arguments.
  ///   - position: The index of the first argument to read. The default skips the command name.
  @_lifetime(immortal)
  package init(_ arguments: [[UInt8]], from position: Int = 1) {
    (self.parsed, count, cursor) = (arguments, arguments.count, Cursor(position: position))
    payloadOffset = 0
    encoded = RawSpan()
  }

  /// Creates a cursor over `encoded`, which must contain exactly `count` arguments.
  @_lifetime(copy encoded)
  fileprivate init(encoded: RawSpan, count: Int, payloadOffset: Int) {
    self.payloadOffset = payloadOffset
    (parsed, self.encoded, self.count, cursor) = ([], encoded, count, Cursor(position: 0))
  }

  package var position: Int { cursor.position }
  /// The number of unread arguments.
  package var remaining: Int { count - position }
  package var isAtEnd: Bool { remaining == 0 }

  /// Copies of the unread arguments. The cursor does not advance.
  package var rest: [[UInt8]] {
    if !parsed.isEmpty { return Array(parsed[position...]) }
    var rest = self
    return (position..<count).map { _ in rest.next() }
  }

  /// The range of the entry's payload that holds the unread arguments. It is empty for a client
  /// request.
  var restInPayload: Range<Int> {
    payloadOffset + cursor.offset..<payloadOffset + encoded.byteCount
  }

  /// Consumes and returns the next argument, which must exist.
  @_lifetime(self: copy self)
  package mutating func next() -> [UInt8] {
    guard parsed.isEmpty else {
      defer { cursor.position += 1 }
      return parsed[position]
    }
    return nextEncoded().array
  }

  /// Consumes the next argument if it names a keyspace command.
  @_lifetime(self: copy self)
  mutating func consumeCommand() -> KeyCommand? {
    let saved = cursor
    let command = parsed.isEmpty ? KeyCommand.named(nextEncoded()) : .named(next())
    if command == nil { cursor = saved }
    return command
  }

  /// Consumes the next argument if it matches the uppercase `keyword`, ignoring case.
  @_lifetime(self: copy self)
  package mutating func consumeKeyword(_ keyword: String) -> Bool {
    guard !isAtEnd, !hasTooManyKeywords else { return false }
    let saved = cursor
    let isMatch =
      parsed.isEmpty ? nextEncoded().matchesKeyword(keyword) : next().matchesKeyword(keyword)
    if isMatch { keywordCount += 1 } else { cursor = saved }
    return isMatch
  }

  @_lifetime(copy self)
  @_lifetime(self: copy self)
  private mutating func nextEncoded() -> RawSpan {
    precondition(position < count, "read past the last argument")
    let start = cursor.offset + 4
    let length = unsafe encoded.unsafeLoadUnaligned(fromByteOffset: cursor.offset, as: UInt32.self)
    cursor = Cursor(position: position + 1, offset: start + Int(UInt32(littleEndian: length)))
    return encoded.extracting(start..<cursor.offset)
  }

  /// Consumes the next argument if it matches `keyword` and another argument follows it.
  @_lifetime(self: copy self)
  package mutating func consumeOption(_ keyword: String) -> Bool {
    remaining > 1 && consumeKeyword(keyword)
  }

  /// Consumes the next argument as an integer. Throws if it is missing or is not an integer.
  @_lifetime(self: copy self)
  package mutating func nextInteger() throws(CommandError) -> Int64 {
    guard !isAtEnd else { throw .syntax }
    guard let value = Int64(decimal: next()) else { throw .notInteger }
    return value
  }
}

extension Arguments {
  /// Consumes the next argument, which must exist, as an integer. Throws `message` otherwise.
  @_lifetime(self: copy self)
  mutating func nextInteger(or message: String) throws(CommandError) -> Int64 {
    guard let value = Int64(decimal: next()) else { throw CommandError("ERR \(message)") }
    return value
  }

  /// Consumes the next argument if it is a stream ID.
  @_lifetime(self: copy self)
  mutating func consumeStreamID() -> StreamID? {
    let saved = cursor
    if !isAtEnd, let id = try? StreamID(next(), defaultSequence: 0) { return id }
    cursor = saved
    return nil
  }

  /// Consumes the remaining arguments as stream IDs.
  @_lifetime(self: copy self)
  mutating func remainingStreamIDs() throws(CommandError) -> [StreamID] {
    var ids: [StreamID] = []
    while !isAtEnd { ids.append(try StreamID(next(), defaultSequence: 0)) }
    return ids
  }

  /// Consumes the next two arguments if they are `RAFT SESSION`.
  @_lifetime(self: copy self)
  mutating func consumeSessionPrefix() -> Bool {
    var lookahead = self
    guard lookahead.consumeKeyword("RAFT"), lookahead.consumeKeyword("SESSION") else {
      return false
    }
    self = lookahead
    return true
  }
}

extension ByteReader {
  /// Reads an encoded command, which is a u32 argument count followed by the arguments.
  @_lifetime(copy self)
  @_lifetime(self: copy self)
  mutating func arguments() throws(FormatError) -> Arguments {
    let count = Int(try u32())
    guard count > 0 else {
      throw FormatError(.inconsistent, "command has no name", at: offset)
    }
    var end = self
    for _ in 0..<count { try end.skip(Int(try end.u32())) }
    let start = offset
    return Arguments(encoded: try span(end.offset - start), count: count, payloadOffset: start)
  }
}

extension Arguments {
  /// Consumes the next argument, which must exist, as a timeout in milliseconds. Zero means no
  /// timeout.
  @_lifetime(self: copy self)
  package mutating func nextTimeout() throws(CommandError) -> Int64 {
    guard let milliseconds = Int64(decimal: next()) else {
      throw CommandError("ERR timeout is not an integer or out of range")
    }
    guard milliseconds >= 0 else { throw CommandError("ERR timeout is negative") }
    return milliseconds
  }
}

extension RawSpan {
  /// Returns whether the bytes equal the uppercase `keyword`, ignoring ASCII case.
  fileprivate func matchesKeyword(_ keyword: String) -> Bool {
    guard byteCount == keyword.utf8.count else { return false }
    var offset = 0
    for letter in keyword.utf8 {
      let byte = byte(at: offset)
      guard byte == letter || (byte ^ 0x20 == letter && (0x41...0x5A).contains(letter)) else {
        return false
      }
      offset += 1
    }
    return true
  }
}

extension [UInt8] {
  /// Returns whether the bytes equal the uppercase `keyword`, ignoring ASCII case.
  package func matchesKeyword(_ keyword: String) -> Bool { rawSpan.matchesKeyword(keyword) }

  /// The start of the bytes as text, for an error message.
  var quoted: String { String(decoding: prefix(128), as: UTF8.self) }

  /// The bytes as a string, cut off at a length that no known name or IP address has.
  ///
  /// Never compare or hash a longer string from a client. `String` sorts combining marks to do that,
  /// which takes quadratic time.
  package var shortString: String { String(decoding: prefix(64), as: UTF8.self) }

  /// `shortString` in lowercase, for matching command and subcommand names.
  package var lowercasedString: String { shortString.lowercased() }
}
