import RESPCodec

/// The ID of a stream record, made of a timestamp and a sequence number, as in `1700000000000-0`.
package struct StreamID: Hashable, Sendable, Comparable {
  package var milliseconds: UInt64
  package var sequence: UInt64

  package init(_ milliseconds: UInt64, _ sequence: UInt64) {
    self.milliseconds = milliseconds
    self.sequence = sequence
  }

  package static let min = StreamID(0, 0)
  package static let max = StreamID(.max, .max)

  package static func < (a: StreamID, b: StreamID) -> Bool {
    (a.milliseconds, a.sequence) < (b.milliseconds, b.sequence)
  }

  /// The next higher ID, or `nil` for `max`.
  var next: StreamID? {
    if sequence < .max { return StreamID(milliseconds, sequence + 1) }
    return milliseconds < .max ? StreamID(milliseconds + 1, 0) : nil
  }

  /// The next lower ID, or `nil` for `min`.
  var previous: StreamID? {
    if sequence > 0 { return StreamID(milliseconds, sequence - 1) }
    return milliseconds > 0 ? StreamID(milliseconds - 1, .max) : nil
  }
}

extension StreamID: CustomStringConvertible {
  package var description: String { "\(milliseconds)-\(sequence)" }
}

extension StreamID {
  /// Parses an ID. Uses `defaultSequence` if `text` has only the milliseconds part.
  init(_ text: [UInt8], defaultSequence: UInt64) throws(CommandError) {
    let dash = text.firstIndex(of: UInt8(ascii: "-"))
    guard let milliseconds = Self.parseComponent(text[..<(dash ?? text.count)]),
      let sequence = dash == nil ? defaultSequence : Self.parseComponent(text[(dash! + 1)...])
    else { throw .invalidStreamID }
    self.init(milliseconds, sequence)
  }

  /// Like `init(_:defaultSequence:)`, but also accepts `-` and `+` for the lowest and highest ID.
  init(bound text: [UInt8], defaultSequence: UInt64) throws(CommandError) {
    switch text {
    case [UInt8(ascii: "-")]: self = .min
    case [UInt8(ascii: "+")]: self = .max
    default: try self.init(text, defaultSequence: defaultSequence)
    }
  }

  /// Parses the start of a range. An exclusive bound, written `(id`, becomes the next ID.
  init(rangeStart text: [UInt8]) throws(CommandError) {
    guard text.first == UInt8(ascii: "(") else {
      try self.init(bound: text, defaultSequence: 0)
      return
    }
    guard let id = try StreamID(Array(text.dropFirst()), defaultSequence: 0).next else {
      throw CommandError("ERR invalid start ID for the interval")
    }
    self = id
  }

  /// Parses the end of a range. An exclusive bound, written `(id`, becomes the previous ID.
  init(rangeEnd text: [UInt8]) throws(CommandError) {
    guard text.first == UInt8(ascii: "(") else {
      try self.init(bound: text, defaultSequence: .max)
      return
    }
    guard let id = try StreamID(Array(text.dropFirst()), defaultSequence: .max).previous else {
      throw CommandError("ERR invalid end ID for the interval")
    }
    self = id
  }

  var reply: Reply { .bulk(description) }

  /// The longest number, including leading zeros.
  static let digitsMax = 127

  static func parseComponent(_ text: ArraySlice<UInt8>) -> UInt64? {
    guard text.count <= digitsMax else { return nil }
    var value: UInt64 = 0
    for byte in text {
      let digit = UInt64(byte &- UInt8(ascii: "0"))
      guard digit <= 9, value <= (.max - digit) / 10 else { return nil }
      value = value * 10 + digit
    }
    return text.isEmpty ? nil : value
  }
}

extension CommandError {
  static let invalidStreamID = CommandError(
    "ERR Invalid stream ID specified as stream command argument")
}
