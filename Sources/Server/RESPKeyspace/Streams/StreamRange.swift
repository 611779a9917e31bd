// StreamRange: `XRANGE` and `XREVRANGE`: entries between two ids.

import RESPCodec

package struct StreamRange: Hashable, Sendable {
  package var key: [UInt8]
  package var first: StreamID
  package var last: StreamID
  /// Entries at most; nil for all.
  package var count: Int64?
  /// The newest first.
  package var isReversed: Bool
}

extension StreamRange {
  init(_ arguments: inout Arguments, isReversed: Bool) throws(CommandError) {
    self.isReversed = isReversed
    key = arguments.next()
    var bounds = [arguments.next(), arguments.next()]
    if isReversed { bounds.reverse() }
    guard let first = try Self.bound(bounds[0], missing: 0, \.next) else {
      throw CommandError("ERR invalid start ID for the interval")
    }
    guard let last = try Self.bound(bounds[1], missing: .max, \.previous) else {
      throw CommandError("ERR invalid end ID for the interval")
    }
    (self.first, self.last) = (first, last)
    while !arguments.isAtEnd {
      guard arguments.takeOption("COUNT") else { throw .syntax }
      count = try arguments.integer()
    }
  }

  /// - Returns: nil for one that is excluded, and has no neighbour.
  private static func bound(
    _ text: [UInt8], missing: UInt64, _ neighbour: KeyPath<StreamID, StreamID?>
  ) throws(CommandError) -> StreamID? {
    if text == [UInt8(ascii: "-")] { return .min }
    if text == [UInt8(ascii: "+")] { return .max }
    guard text.first == UInt8(ascii: "(") else { return try StreamID(text, missing: missing) }
    return try StreamID(Array(text.dropFirst()), missing: missing)[keyPath: neighbour]
  }
}

extension Keyspace {
  func answer(_ range: StreamRange, _ room: inout Int) throws(CommandError) -> Reply {
    guard let stream = try stream(range.key) else { return .array([]) }
    if let count = range.count, count <= 0 { return .nullArray }
    guard range.first <= range.last else { return .array([]) }
    let entries = stream.entries(
      in: range.first...range.last, limit: Int(range.count ?? .max), isReversed: range.isReversed)
    let replies = entries.replies(&room)
    guard replies.count == entries.count else {
      throw CommandError(
        "ERR these entries have more than \(PendingReply.bytesMax) bytes: take them in parts, with COUNT"
      )
    }
    return .array(replies)
  }
}

extension [EntryStream.Entry] {
  /// As clients have them, for as long as there is room.
  func replies(_ room: inout Int) -> [Reply] {
    var replies: [Reply] = []
    for entry in self {
      guard room > 0 else { break }
      let reply = Reply.array([.bulk(entry.id.description), .array(entry.fields.map(Reply.bulk))])
      room -= reply.size
      replies.append(reply)
    }
    return replies
  }
}
