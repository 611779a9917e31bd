internal import DequeModule
import RESPCodec

/// An `XINFO` command.
package struct StreamInfo: Hashable, Sendable {
  fileprivate enum Subject: Hashable {
    case stream
    /// `STREAM FULL`, with the most elements to return in each list.
    case fullStream(limit: Int)
    case groups
    case consumers(group: MemberName)
  }

  let key: [UInt8]
  fileprivate let subject: Subject
}

extension Command {
  private static let streamInfoHelp = help(
    "XINFO", "CONSUMERS <key> <group>", "GROUPS <key>", "STREAM <key> [FULL [COUNT <count>]]")

  /// Parses the arguments of `XINFO`.
  init(streamInfo arguments: inout Arguments) throws(CommandError) {
    let subcommand = arguments.next()
    let name = subcommand.lowercasedString
    let info: StreamInfo
    switch (name, arguments.remaining) {
    case ("stream", 1): info = StreamInfo(key: arguments.next(), subject: .stream)
    case ("stream", 2...):
      let key = arguments.next()
      guard arguments.consumeKeyword("FULL"),
        arguments.isAtEnd || arguments.remaining == 2 && arguments.consumeKeyword("COUNT")
      else { throw .subcommandSyntax(subcommand, of: "XINFO") }
      let count = arguments.isAtEnd ? 10 : Int(try arguments.nextInteger())
      let limit = count < 0 ? 10 : count == 0 ? .max : count
      info = StreamInfo(key: key, subject: .fullStream(limit: limit))
    case ("groups", 1): info = StreamInfo(key: arguments.next(), subject: .groups)
    case ("consumers", 2):
      info = StreamInfo(
        key: arguments.next(), subject: .consumers(group: try arguments.nextMemberName()))
    case ("help", 0):
      self = Self.streamInfoHelp
      return
    case ("stream", _), ("groups", _), ("consumers", _), ("help", _):
      throw .arity("xinfo", subcommand: name)
    default: throw .unknownSubcommand(subcommand, of: "XINFO")
    }
    self = .read(.streamInfo(info))
  }
}

extension Keyspace {
  func execute(_ info: StreamInfo, at now: Int64, _ budget: inout ReadBudget) throws(CommandError)
    -> Reply
  {
    guard let stream = try lookups.record(stream(info.key)) else { throw .noSuchKey }
    switch info.subject {
    case .stream:
      func record(isLast: Bool) throws(CommandError) -> Reply {
        var list = try select(.min ... .max, of: stream, limit: 1, isReversed: isLast, &budget)
        list.isSingleRecord = true
        return list.count == 0 ? .null : list.reply
      }
      return try .map(
        stream.summaryFields + [
          .field("groups", .count(stream.groups.count)),
          .field("first-entry", record(isLast: false)), .field("last-entry", record(isLast: true)),
        ])
    case .fullStream(let limit):
      let records = try select(.min ... .max, of: stream, limit: limit, &budget)
      let groups = try array(stream.groups.elements, &budget) {
        (element, budget) throws(CommandError) in
        try describe(element.value, named: element.key, of: stream, limit: limit, &budget)
      }
      return .map(
        stream.summaryFields + [.field("entries", records.reply), .field("groups", groups)])
    case .groups:
      return try array(stream.groups.elements, &budget) { element, _ in
        let (name, group) = element
        return .map(
          [
            .field("name", name.reply), .field("consumers", .count(group.consumers.count)),
            .field("pending", .count(group.pending.count)),
          ] + stream.progressFields(of: group))
      }
    case .consumers(let name):
      guard let group = stream.groups[name] else { throw .noGroup(name, in: info.key) }
      return try array(group.consumers.elements, &budget) { element, _ in
        let (name, consumer) = element
        return .map([
          .field("name", name.reply), .field("pending", .count(consumer.pending.count)),
          .field("idle", .integer(max(now - consumer.seenTime, 0))),
        ])
      }
    }
  }

  private func describe(
    _ group: ConsumerGroup, named name: MemberName, of stream: RecordStream, limit: Int,
    _ budget: inout ReadBudget
  ) throws(CommandError) -> Reply {
    let pending = try array(group.pending.elements.prefix(limit), &budget) { element, _ in
      let (id, delivery) = element
      return .array([
        id.reply, delivery.consumer.reply, .integer(delivery.time), .integer(delivery.count),
      ])
    }
    let consumers = try array(group.consumers.elements, &budget) {
      (element, budget) throws(CommandError) in
      let (name, consumer) = element
      let pending = try array(consumer.pending.elements.prefix(limit), &budget) { element, _ in
        let delivery = group.pending[element.key]!
        return .array([element.key.reply, .integer(delivery.time), .integer(delivery.count)])
      }
      return .map([
        .field("name", name.reply), .field("seen-time", .integer(consumer.seenTime)),
        .field("pel-count", .count(consumer.pending.count)), .field("pending", pending),
      ])
    }
    return .map(
      [.field("name", name.reply)] + stream.progressFields(of: group) + [
        .field("pel-count", .count(group.pending.count)), .field("pending", pending),
        .field("consumers", consumers),
      ])
  }

  /// Builds an array within `budget`. `body` may use the budget for nested arrays.
  func array<Element>(
    _ elements: some Sequence<Element>, _ budget: inout ReadBudget,
    _ body: (Element, inout ReadBudget) throws(CommandError) -> Reply
  ) throws(CommandError) -> Reply {
    var replies: [Reply] = []
    for element in elements {
      let bytes = budget.bytes
      guard bytes > 0 else {
        throw .tooLarge("the reply exceeds \(replyBytesMax) bytes; request fewer elements")
      }
      replies.append(try body(element, &budget))
      let size = replies[replies.count - 1].estimatedSize
      budget.bytes = bytes - size
      // Each field of an element is an allocation.
      try budget.spend(steps: 1 + size / 64)
    }
    return .array(replies)
  }
}

extension RecordStream {
  fileprivate var summaryFields: [Reply.Pair] {
    [
      .field("length", .count(records.count)),
      // There is no radix tree, but clients expect these fields.
      .field("radix-tree-keys", .count(records.chunks.count)),
      .field("radix-tree-nodes", .count(records.chunks.count + 1)),
      .field("last-generated-id", lastID.reply), .field("max-deleted-entry-id", maxDeletedID.reply),
      .field("entries-added", .integer(addedCount)),
      .field("recorded-first-entry-id", (records.first?.id ?? .min).reply),
    ]
  }

  fileprivate func progressFields(of group: ConsumerGroup) -> [Reply.Pair] {
    [
      .field("last-delivered-id", group.lastID.reply),
      .field("entries-read", group.readCount.map(Reply.integer) ?? .null),
      .field("lag", lag(of: group).map(Reply.integer) ?? .null),
    ]
  }
}
