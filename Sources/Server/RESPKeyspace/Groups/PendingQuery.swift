import RESPCodec

/// An `XPENDING` command, which lists the records that a group has delivered and that have not been
/// acknowledged.
package struct PendingQuery: Hashable, Sendable {
  fileprivate struct Filter: Hashable {
    var idleMin: Int64
    var first: StreamID
    var last: StreamID
    var count: Int
    var consumer: MemberName?
  }

  let key: [UInt8]
  fileprivate let group: MemberName
  /// `nil` for the summary form.
  fileprivate var filter: Filter?

  init(_ arguments: inout Arguments) throws(CommandError) {
    (key, group) = (arguments.next(), try arguments.nextMemberName())
    guard !arguments.isAtEnd else { return }
    guard (3...6).contains(arguments.remaining) else { throw .syntax }
    let idleMin = arguments.consumeKeyword("IDLE") ? try arguments.nextInteger() : 0
    guard arguments.remaining >= 3 else { throw .syntax }
    let (first, last) = (arguments.next(), arguments.next())
    let count = Int(max(try arguments.nextInteger(), 0))
    filter = Filter(
      idleMin: idleMin, first: try StreamID(rangeStart: first), last: try StreamID(rangeEnd: last),
      count: count, consumer: try arguments.isAtEnd ? nil : arguments.nextMemberName())
  }
}

extension Keyspace {
  func execute(_ query: PendingQuery, at now: Int64, _ budget: inout ReadBudget)
    throws(CommandError)
    -> Reply
  {
    guard let group = try lookups.record(stream(query.key))?.groups[query.group] else {
      throw .noKeyOrGroup(query.key, query.group)
    }
    guard let filter = query.filter else {
      guard let first = group.pending.first?.key, let last = group.pending.last?.key else {
        return .array([.integer(0), .null, .null, .nullArray])
      }
      try budget.spend(steps: group.consumers.count)
      let active = group.consumers.elements.lazy.filter { !$0.value.pending.isEmpty }
      let consumers = try array(active, &budget) { element, _ in
        .array([element.key.reply, .bulk("\(element.value.pending.count)")])
      }
      return .array([.count(group.pending.count), first.reply, last.reply, consumers])
    }
    var candidates = AnySequence(group.pending.ascending(from: filter.first))
    if let name = filter.consumer {
      guard let ids = group.consumers[name]?.pending else { return .array([]) }
      candidates = AnySequence(
        ids.ascending(from: filter.first).lazy.map { (key: $0.key, value: group.pending[$0.key]!) })
    }
    var examined = 0
    // A prefix of a lazy sequence is not lazy itself.
    let visited = candidates.prefix(budget.elementsMax(perStep: 1)).lazy
    let selected = visited.prefix { $0.key <= filter.last }.filter { _, delivery in
      examined += 1
      return filter.idleMin == 0 || (now - delivery.time).magnitude >= filter.idleMin
    }.prefix(filter.count)
    let reply = try array(selected, &budget) { element, _ in
      let (id, delivery) = element
      let idle = abs(now - delivery.time)
      return .array([id.reply, delivery.consumer.reply, .integer(idle), .integer(delivery.count)])
    }
    try budget.spend(steps: examined)
    return reply
  }
}
