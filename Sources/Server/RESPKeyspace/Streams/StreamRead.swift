import RESPCodec

/// An `XREAD` or `XREADGROUP` command, which reads records from one or more streams.
package struct StreamRead: Hashable, Sendable {
  package enum Position: Hashable, Sendable {
    case after(StreamID)
    /// `$` selects only entries added after the command runs.
    case end
    /// `+` selects the last entry. If the stream is empty, a blocking read waits for new entries.
    case last
    /// `>` selects the records that the group has not delivered yet.
    case undelivered
  }

  package struct Source: Hashable, Sendable {
    package var key: [UInt8]
    package var position: Position
  }

  package struct Consumer: Hashable, Sendable {
    package let group: MemberName
    package let name: MemberName
    /// Whether delivered records stay pending until `XACK`. `NOACK` sets this to `false`.
    var acknowledges = true
  }

  /// The size of the bodies after which a read returns no more records. The client continues with
  /// another read.
  static let bodyBytesMax = 64 << 20
  /// A read that is woken or delivers visits all of its streams on the state machine lane.
  package static let sourcesMax = 10_000

  package var sources: [Source] = []
  /// The consumer of an `XREADGROUP`.
  package var consumer: Consumer?
  /// The maximum number of entries per stream, or `nil` for no limit.
  package var count: Int?
  /// The `BLOCK` timeout. Zero waits indefinitely, and `nil` does not block.
  package var blockMilliseconds: Int64?
}

extension StreamRead {
  init(_ arguments: inout Arguments, isGroupRead: Bool) throws(CommandError) {
    var acknowledges = true
    while !arguments.consumeOption("STREAMS") {
      if arguments.consumeOption("BLOCK") {
        blockMilliseconds = try arguments.nextTimeout()
      } else if arguments.consumeOption("COUNT") {
        let limit = try arguments.nextInteger()
        count = limit > 0 ? Int(limit) : nil
      } else if arguments.remaining > 2, arguments.consumeKeyword("GROUP") {
        guard isGroupRead else { throw .requiresConsumerGroup("GROUP") }
        consumer = Consumer(
          group: try arguments.nextMemberName(), name: try arguments.nextMemberName())
      } else if arguments.consumeKeyword("NOACK") {
        guard isGroupRead else { throw .requiresConsumerGroup("NOACK") }
        acknowledges = false
      } else {
        throw .syntax
      }
    }
    guard arguments.remaining <= 2 * Self.sourcesMax || !arguments.isFromClient else {
      throw CommandError(
        "ERR the read names \(arguments.remaining / 2) streams (limit \(Self.sourcesMax)); split it"
      )
    }
    let rest = arguments.rest
    guard rest.count.isMultiple(of: 2) else {
      throw CommandError(
        isGroupRead
          ? "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be "
            + "specified."
          : "ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must "
            + "be specified.")
    }
    guard isGroupRead == (consumer != nil) else {
      throw CommandError("ERR Missing GROUP option for XREADGROUP")
    }
    consumer?.acknowledges = acknowledges
    for (key, id) in zip(rest.prefix(rest.count / 2), rest.suffix(rest.count / 2)) {
      sources.append(Source(key: key, position: try Position(id, isGroupRead: isGroupRead)))
    }
  }
}

extension StreamRead.Position {
  fileprivate init(_ text: [UInt8], isGroupRead: Bool) throws(CommandError) {
    switch text {
    case [UInt8(ascii: "$")], [UInt8(ascii: "+")]:
      guard !isGroupRead else {
        throw CommandError(
          "ERR The \(text.quoted) ID is meaningless in the context of XREADGROUP: you want to read "
            + "the history of this consumer by specifying a proper ID, or use the > ID to get new "
            + "messages. The \(text.quoted) ID would just return an empty result set.")
      }
      self = text == [UInt8(ascii: "$")] ? .end : .last
    case [UInt8(ascii: ">")]:
      guard isGroupRead else {
        throw CommandError(
          "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> "
            + "<consumer> option.")
      }
      self = .undelivered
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
  package func newestID(in key: [UInt8]) -> StreamID? { (try? stream(key))?.records.last?.id }

  /// Executes an `XREAD`, without blocking. A partial result is not an error, because the client
  /// resumes from the last ID that it received.
  func execute(_ read: StreamRead, _ budget: inout ReadBudget) throws(CommandError) -> Reply {
    var (found, bytesMax) = ([Reply.Pair](), StreamRead.bodyBytesMax)
    for source in read.sources {
      // An empty reply must mean that there are no records.
      guard let stream = try lookups.record(stream(source.key)), budget.bytes > 0 || found.isEmpty
      else { continue }
      let list: RecordList
      switch source.position {
      case .after(let id):
        guard let first = id.next else { continue }
        // Every stream gets a record, so that a long backlog in one does not starve the others.
        list = try select(
          first ... .max, of: stream, limit: read.count ?? .max, bytesMax: max(bytesMax, 1), &budget
        )
      case .last: list = try select(.min ... .max, of: stream, limit: 1, isReversed: true, &budget)
      case .end, .undelivered: continue
      }
      guard list.count > 0 else { continue }
      bytesMax -= list.bodyBytes
      found.append(Reply.Pair(.bulk(source.key), list.reply))
    }
    return found.isEmpty ? .nullArray : .pairs(found)
  }
}

extension StreamRead.Position {
  fileprivate func resolved(lastID: StreamID) -> Self {
    switch self {
    case .after, .undelivered: self
    case .end, .last: .after(lastID)
    }
  }
}
