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

  package var key: [UInt8]
  package var idSpecifier: IDSpecifier
  /// Alternating field names and values.
  package var fields: [[UInt8]]
  package var trim: StreamTrim?
  /// Whether to create the stream if it does not exist. `NOMKSTREAM` sets this to `false`.
  package var createsStream = true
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
    guard !arguments.isAtEnd else { throw .arity("xadd") }
    idSpecifier = try IDSpecifier(arguments.next())
    trim = try options.finish()
    fields = arguments.rest
    guard !fields.isEmpty, fields.count.isMultiple(of: 2) else { throw .arity("xadd") }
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
    let lastID = try stream(append.key)?.lastID
    guard lastID != nil || append.createsStream else { return .null }
    let id = try (lastID ?? .min).nextEntryID(append.idSpecifier, at: time)
    modifyStream(append.key) { stream in
      stream.append(EntryStream.Entry(id: id, fields: append.fields))
      if let trim = append.trim { _ = stream.trim(trim) }
    }
    return .bulk(id.description)
  }

  mutating func apply(_ trim: StreamTrim, to key: [UInt8]) throws(CommandError) -> Reply {
    guard try stream(key) != nil else { return .integer(0) }
    return .integer(Int64(modifyStream(key) { $0.trim(trim) }))
  }

  /// Modifies the stream under `key` in place, creating it if needed. The key must not hold a
  /// string.
  private mutating func modifyStream<T>(_ key: [UInt8], _ body: (inout EntryStream) -> T) -> T {
    modify(key, default: .stream(EntryStream())) { $0.modifyStream(body) }
  }
}

extension StoredValue {
  fileprivate mutating func modifyStream<T>(_ body: (inout EntryStream) -> T) -> T {
    guard case .stream(var stream) = self else { preconditionFailure("value is not a stream") }
    // Make `stream` uniquely referenced to avoid a copy on every modification.
    self = .string([])
    defer { self = .stream(stream) }
    return body(&stream)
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
