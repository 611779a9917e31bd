import LogFormat
import RESPCodec

/// An `XADD` command, which appends an entry to a stream.
package struct StreamAppend: Hashable, Sendable {
  /// How the ID of the new entry is chosen.
  package enum IDSpecifier: Hashable, Sendable {
    /// `*` uses the log entry's timestamp, or the successor of the last ID if that is greater.
    case automatic
    /// `<milliseconds>-*` uses the next sequence number within the given millisecond.
    case nextSequence(milliseconds: UInt64)
    case explicit(StreamID)
  }

  /// The range of the entry's payload that holds the fields and values. It is not compared, so that
  /// a command equals its decoded copy.
  fileprivate struct Body: Hashable {
    let range: Range<Int>

    static func == (a: Body, b: Body) -> Bool { true }
    func hash(into hasher: inout Hasher) {}
  }

  package var key: [UInt8]
  package var idSpecifier: IDSpecifier
  fileprivate var body: Body
  package var trim: StreamTrim?
  /// Whether to create the stream if it does not exist. `NOMKSTREAM` sets this to `false`.
  package var createsStream = true

  var bodyRange: Range<Int> { body.range }
}

extension StreamAppend {
  init(_ arguments: inout Arguments) throws(CommandError) {
    key = arguments.next()
    var options = StreamTrim.OptionParser()
    while !arguments.isAtEnd {
      if try options.consumeOption(&arguments) { continue }
      guard arguments.consumeKeyword("NOMKSTREAM") else { break }
      createsStream = false
    }
    idSpecifier = arguments.isAtEnd ? .automatic : try IDSpecifier(arguments.next())
    trim = try options.finish()
    body = Body(range: arguments.restInPayload)
    guard !arguments.isAtEnd, arguments.remaining.isMultiple(of: 2) else { throw .arity("xadd") }
    guard idSpecifier != .explicit(.min) else {
      throw CommandError("ERR The ID specified in XADD must be greater than 0-0")
    }
  }
}

extension StreamAppend.IDSpecifier {
  fileprivate init(_ text: [UInt8]) throws(CommandError) {
    if text == [UInt8(ascii: "*")] {
      self = .automatic
    } else if text.suffix(2) == [UInt8(ascii: "-"), UInt8(ascii: "*")] {
      guard let milliseconds = StreamID.parseComponent(text.dropLast(2)) else {
        throw .invalidStreamID
      }
      self = .nextSequence(milliseconds: milliseconds)
    } else {
      self = .explicit(try StreamID(text, defaultSequence: 0))
    }
  }
}

extension Keyspace {
  mutating func apply(
    _ append: StreamAppend, at time: UInt64
  ) throws(CommandError) -> Reply {
    if try !hasStream(append.key) {
      guard append.createsStream else { return .null }
      createStream(append.key)
    }
    let body = append.body.range
    precondition(!body.isEmpty, "the command must come from a log entry")
    let location = RecordLocation(
      index: appliedIndex, offset: UInt32(body.lowerBound), size: UInt32(body.count))
    return try modifyStream(append.key) { (stream, usage) throws(CommandError) in
      let id = try stream.lastID.nextEntryID(append.idSpecifier, at: time)
      stream.append(StreamRecord(id: id, location: location), &usage)
      // `XSETID` has lowered the last ID, so the mark would give its age to this record.
      if let mark = stream.ageMark, id <= mark.id { stream.ageMark = nil }
      if case .automatic = append.idSpecifier, id.milliseconds > time, stream.ageMark == nil {
        stream.ageMark = (id, Int64(time))
      }
      if let trim = append.trim { stream.trim(trim, &usage) }
      return id.reply
    }
  }

  mutating func apply(_ trim: StreamTrim, to key: [UInt8]) throws(CommandError) -> Reply {
    guard try hasStream(key) else { return .integer(0) }
    return try modifyStream(key) { stream, usage in
      .count(stream.trim(trim, &usage))
    }
  }

  /// Applies `XDEL`.
  mutating func delete(_ ids: [StreamID], from key: [UInt8]) throws(CommandError) -> Reply {
    guard try hasStream(key) else { return .integer(0) }
    return try modifyStream(key) { stream, usage in .count(stream.delete(ids, &usage)) }
  }
}

extension StreamID {
  /// Returns the ID for a new entry in a stream whose last ID is `self`.
  fileprivate func nextEntryID(
    _ specifier: StreamAppend.IDSpecifier, at time: UInt64
  ) throws(CommandError) -> StreamID {
    guard let next else {
      throw CommandError(
        "ERR The stream has exhausted the last possible ID, unable to add more items")
    }
    let id: StreamID
    switch specifier {
    // IDs keep increasing even if the clock moves backwards.
    case .automatic: return time > milliseconds ? StreamID(time, 0) : next
    case .nextSequence(let requested) where requested == milliseconds && sequence < .max:
      return next
    case .nextSequence(let requested): id = StreamID(requested, 0)
    case .explicit(let requested): id = requested
    }
    guard id > self else {
      throw CommandError(
        "ERR The ID specified in XADD is equal or smaller than the target stream top item")
    }
    return id
  }
}
