import RESPCodec

/// An `XREAD` command, which reads the entries after a given position in one or more streams.
package struct StreamRead: Hashable, Sendable {
  package enum Position: Hashable, Sendable {
    case after(StreamID)
    /// `$` selects only entries added after the command runs.
    case end
    /// `+` selects the last entry. If the stream is empty, a blocking read waits for new entries.
    case last
  }

  package struct Source: Hashable, Sendable {
    package var key: [UInt8]
    package var position: Position
  }

  package var sources: [Source] = []
  /// The maximum number of entries per stream, or `nil` for no limit.
  package var count: Int?
  /// The `BLOCK` timeout. Zero waits indefinitely, and `nil` does not block.
  package var blockMilliseconds: Int64?
}

extension StreamRead {
  init(_ arguments: inout Arguments) throws(CommandError) {
    while !arguments.consumeOption("STREAMS") {
      if arguments.consumeOption("BLOCK") {
        blockMilliseconds = try arguments.nextTimeout()
      } else if arguments.consumeOption("COUNT") {
        let limit = try arguments.nextInteger()
        count = limit > 0 ? Int(limit) : nil
      } else if arguments.remaining > 2, arguments.consumeKeyword("GROUP") {
        throw .requiresConsumerGroup("GROUP")
      } else if arguments.consumeKeyword("NOACK") {
        throw .requiresConsumerGroup("NOACK")
      } else {
        throw .syntax
      }
    }
    let rest = arguments.rest
    guard rest.count.isMultiple(of: 2) else {
      throw CommandError(
        "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be "
          + "specified.")
    }
    for (key, id) in zip(rest.prefix(rest.count / 2), rest.suffix(rest.count / 2)) {
      sources.append(Source(key: key, position: try Position(id)))
    }
  }
}

extension StreamRead.Position {
  fileprivate init(_ text: [UInt8]) throws(CommandError) {
    switch text {
    case [UInt8(ascii: "$")]: self = .end
    case [UInt8(ascii: "+")]: self = .last
    case [UInt8(ascii: ">")]:
      throw CommandError(
        "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> "
          + "<consumer> option.")
    default: self = .after(try StreamID(text, defaultSequence: 0))
    }
  }
}

extension CommandError {
  fileprivate static func requiresConsumerGroup(_ option: String) -> CommandError {
    CommandError(
      "ERR The \(option) option is only supported by XREADGROUP. You called XREAD instead.")
  }
}

extension Keyspace {
  /// Replaces `$` and `+` with each stream's current last ID, so that a blocked read starts from
  /// the same position when it is retried.
  package func resolvePositions(_ read: StreamRead) -> StreamRead {
    var read = read
    for i in read.sources.indices {
      guard let stream = try? stream(read.sources[i].key) else {
        read.sources[i].position = read.sources[i].position.resolved(lastID: .min)
        continue
      }
      read.sources[i].position = read.sources[i].position.resolved(lastID: stream.lastID)
    }
    return read
  }

  /// Returns the ID of the newest entry under `key`, or `nil` if there is no stream entry.
  package func newestID(in key: [UInt8]) -> StreamID? { (try? stream(key))?.newestID }

  /// Reads entries until `budget` is used up. A partial result is not an error, because the client
  /// resumes from the last ID that it received.
  func execute(_ read: StreamRead, _ budget: inout Int) throws(CommandError) -> Reply {
    var found: [Reply.Pair] = []
    for source in read.sources {
      guard budget > 0 else { break }
      guard let stream = try lookups.record(stream(source.key)) else { continue }
      let limit = min(read.count ?? .max, entryLimit(for: budget))
      let entries = stream.entries(from: source.position, limit: limit)
      let replies = entries.replies(&budget)
      if !replies.isEmpty { found.append(Reply.Pair(.bulk(source.key), .array(replies))) }
    }
    return found.isEmpty ? .nullArray : .pairs(found)
  }
}

extension StreamRead.Position {
  fileprivate func resolved(lastID: StreamID) -> Self {
    switch self {
    case .after: self
    case .end, .last: .after(lastID)
    }
  }
}

extension EntryStream {
  fileprivate func entries(from position: StreamRead.Position, limit: Int) -> [Entry] {
    switch position {
    case .after(let id):
      guard let next = id.next else { return [] }
      return entries(in: next ... .max, limit: limit, isReversed: false)
    case .end: return []
    case .last: return entries(in: .min ... .max, limit: 1, isReversed: true)
    }
  }
}
