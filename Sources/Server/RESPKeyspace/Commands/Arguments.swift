// Arguments: the words of a command, read from left to right: as a client has sent them, or where they lie in an entry of
// the log.
//
// What must always hold: what a word says is copied only for whoever keeps it.

import LogBuffers
import LogFormat
import RESPCodec

package struct Arguments: ~Escapable {
  /// Nothing where they are read from an entry.
  private let words: [[UInt8]]
  /// Each word's length (u32) and bytes.
  private let encoded: RawSpan
  package let count: Int
  private var place: Place

  /// Where the next one is.
  private struct Place {
    var position: Int
    /// Of encoded ones.
    var offset = 0
  }

  /// - Parameters:
  ///   - words: the name first.
  ///   - position: where to begin: behind the name, unless somebody wants to read that.
  @_lifetime(immortal)
  package init(_ words: [[UInt8]], from position: Int = 1) {
    (self.words, count, place) = (words, words.count, Place(position: position))
    encoded = RawSpan()
  }

  /// - Parameter encoded: so many words and nothing else.
  @_lifetime(copy encoded)
  fileprivate init(encoded: RawSpan, count: Int) {
    (words, self.encoded, self.count, place) = ([], encoded, count, Place(position: 0))
  }

  package var position: Int { place.position }
  /// How many are left.
  package var remaining: Int { count - position }
  package var isAtEnd: Bool { remaining == 0 }

  /// Copies of those that are left.
  package var rest: [[UInt8]] {
    if !words.isEmpty { return Array(words[position...]) }
    var rest = self
    return (position..<count).map { _ in rest.next() }
  }

  /// The next one; there must be one.
  @_lifetime(self: copy self)
  package mutating func next() -> [UInt8] {
    guard words.isEmpty else {
      defer { place.position += 1 }
      return words[position]
    }
    return encodedNext().array
  }

  /// Takes the next one if it is the name of a command on keys.
  @_lifetime(self: copy self)
  mutating func takeCommand() -> KeyCommand? {
    let before = place
    let command = words.isEmpty ? KeyCommand.named(encodedNext()) : .named(next())
    if command == nil { place = before }
    return command
  }

  /// Takes the next one if it is `word`, in whatever case.
  @_lifetime(self: copy self)
  package mutating func take(_ word: String) -> Bool {
    guard !isAtEnd else { return false }
    let before = place
    let isWord = words.isEmpty ? encodedNext().isWord(word) : next().isWord(word)
    if !isWord { place = before }
    return isWord
  }

  @_lifetime(copy self)
  @_lifetime(self: copy self)
  private mutating func encodedNext() -> RawSpan {
    precondition(position < count, "there is no such argument")
    let start = place.offset + 4
    let length = unsafe encoded.unsafeLoadUnaligned(fromByteOffset: place.offset, as: UInt32.self)
    place = Place(position: position + 1, offset: start + Int(UInt32(littleEndian: length)))
    return encoded.extracting(start..<place.offset)
  }

  /// Takes the next one if it is `word`, and something follows it.
  @_lifetime(self: copy self)
  package mutating func takeOption(_ word: String) -> Bool { remaining > 1 && take(word) }

  /// A number that has to be there.
  @_lifetime(self: copy self)
  package mutating func integer() throws(CommandError) -> Int64 {
    guard !isAtEnd else { throw .syntax }
    guard let value = Int64(decimal: next()) else { throw .notInteger }
    return value
  }
}

extension Arguments {
  /// Takes `RAFT SESSION`, if that is what comes.
  @_lifetime(self: copy self)
  mutating func takeSession() -> Bool {
    var next = self
    guard next.take("RAFT"), next.take("SESSION") else { return false }
    self = next
    return true
  }
}

extension ByteReader {
  /// The words of a command: how many there are (u32), and then they.
  @_lifetime(copy self)
  @_lifetime(self: copy self)
  mutating func arguments() throws(FormatError) -> Arguments {
    let count = Int(try u32())
    guard count > 0 else {
      throw FormatError(.inconsistent, "a command without a name", at: offset)
    }
    var end = self
    for _ in 0..<count { try end.skip(Int(try end.u32())) }
    return Arguments(encoded: try span(end.offset - offset), count: count)
  }
}

extension Arguments {
  /// Milliseconds to wait, 0 without an end; there must be an argument.
  @_lifetime(self: copy self)
  package mutating func timeout() throws(CommandError) -> Int64 {
    guard let time = Int64(decimal: next()) else {
      throw CommandError("ERR timeout is not an integer or out of range")
    }
    guard time >= 0 else { throw CommandError("ERR timeout is negative") }
    return time
  }
}

extension RawSpan {
  /// True if it spells `word`, which is in capitals.
  fileprivate func isWord(_ word: String) -> Bool {
    guard byteCount == word.utf8.count else { return false }
    var offset = 0
    for letter in word.utf8 {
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
  /// True if it spells `word`, which is in capitals.
  package func isWord(_ word: String) -> Bool { rawSpan.isWord(word) }

  /// The name of a command, in small letters.
  package var name: String { String(decoding: self, as: UTF8.self).lowercased() }
}
