import RESPCodec

/// An `XRANGE` or `XREVRANGE` command, which reads the entries from `first` through `last`.
package struct StreamRange: Hashable, Sendable {
  package var key: [UInt8]
  package var first: StreamID
  package var last: StreamID
  /// The maximum number of entries to return, or `nil` for no limit.
  package var count: Int64?
  /// Whether to return the newest entry first.
  package var isReversed: Bool
}

extension StreamRange {
  init(_ arguments: inout Arguments, isReversed: Bool) throws(CommandError) {
    self.isReversed = isReversed
    key = arguments.next()
    var bounds = [arguments.next(), arguments.next()]
    if isReversed { bounds.reverse() }
    guard let first = try Self.parseBound(bounds[0], defaultSequence: 0, \.next) else {
      throw CommandError("ERR invalid start ID for the interval")
    }
    guard let last = try Self.parseBound(bounds[1], defaultSequence: .max, \.previous) else {
      throw CommandError("ERR invalid end ID for the interval")
    }
    (self.first, self.last) = (first, last)
    while !arguments.isAtEnd {
      guard arguments.consumeOption("COUNT") else { throw .syntax }
      count = try arguments.nextInteger()
    }
  }

  /// Parses a range bound. An exclusive bound, written `(id`, becomes the adjacent inclusive ID.
  ///
  /// - Returns: `nil` if the bound is exclusive and has no adjacent ID.
  private static func parseBound(
    _ text: [UInt8], defaultSequence: UInt64, _ adjacent: KeyPath<StreamID, StreamID?>
  ) throws(CommandError) -> StreamID? {
    if text == [UInt8(ascii: "-")] { return .min }
    if text == [UInt8(ascii: "+")] { return .max }
    guard text.first == UInt8(ascii: "(") else {
      return try StreamID(text, defaultSequence: defaultSequence)
    }
    return try StreamID(Array(text.dropFirst()), defaultSequence: defaultSequence)[
      keyPath: adjacent]
  }
}

extension Keyspace {
  func execute(_ range: StreamRange, _ budget: inout Int) throws(CommandError) -> Reply {
    guard let stream = try lookups.record(stream(range.key)) else { return .array([]) }
    if let count = range.count, count <= 0 { return .nullArray }
    guard range.first <= range.last else { return .array([]) }
    let entries = stream.entries(
      in: range.first...range.last, limit: min(Int(range.count ?? .max), entryLimit(for: budget)),
      isReversed: range.isReversed)
    let replies = entries.replies(&budget)
    guard replies.count == entries.count else {
      throw CommandError(
        "ERR stream range exceeds \(replyBytesMax) bytes; use COUNT to read it in batches"
      )
    }
    return .array(replies)
  }

  /// Returns a number of entries that cannot all fit into `budget`, because the reply for an entry
  /// counts as more than 64 bytes. A scan can stop there.
  func entryLimit(for budget: Int) -> Int { budget / 64 + 2 }
}

extension [EntryStream.Entry] {
  /// Converts entries to replies, deducting their sizes from `budget` until it is used up.
  func replies(_ budget: inout Int) -> [Reply] {
    var replies: [Reply] = []
    for entry in self {
      guard budget > 0 else { break }
      let reply = Reply.array([.bulk(entry.id.description), .array(entry.fields.map(Reply.bulk))])
      budget -= reply.estimatedSize
      replies.append(reply)
    }
    return replies
  }
}
