import RESPCodec

extension StreamRead {
  package var addsPendingRecords: Bool {
    consumer?.acknowledges == true && sources.contains { $0.position == .undelivered }
  }

  /// An upper bound on the memory that an `XREADGROUP` adds to the keyspace.
  package var growthBytesMax: Int {
    guard let consumer else { return 0 }
    let perStream = min(count ?? .max, Keyspace.deliveriesMax)
    let deliveries = min(perStream * sources.count, Keyspace.deliveriesMax) + sources.count
    return deliveries * ConsumerGroup.deliveryBytes
      + sources.count * (ConsumerGroup.consumerOverheadBytes + consumer.name.bytes.count)
  }
}

extension Keyspace {
  /// Applies an `XREADGROUP`, without blocking.
  mutating func apply(_ read: StreamRead) throws(CommandError) -> Reply {
    let consumer = read.consumer!
    for source in read.sources {
      if let error = readError(forGroup: consumer.group, in: source.key) { throw error }
    }
    var (found, bytesMax) = ([Reply.Pair](), StreamRead.bodyBytesMax)
    for source in read.sources {
      // A stream with records always returns one, so that an empty reply means that there are none.
      let (limit, now) = (max(min(read.count ?? .max, deliveryBudget), 1), clock)
      let list: RecordList
      if case .after(let id) = source.position {
        list = try modifyGroup(consumer.group, in: source.key) { group, stream in
          let elements = group.redeliver(after: id, to: consumer.name, limit, bytesMax, stream, now)
          return RecordList(elements, of: stream)
        }
      } else if undeliveredCount(in: source.key, group: consumer.group, limit: 1) == 1 {
        list = try modifyGroup(consumer.group, in: source.key) { group, stream in
          let range = group.lastID.next! ... .max
          let list = RecordList(stream, in: range, limit: limit, bytesMax: max(bytesMax, 1))
          group.deliver(list, to: consumer, stream, now)
          return list
        }
      } else {
        continue
      }
      deliveryBudget -= list.count
      bytesMax -= list.bodyBytes
      found.append(Reply.Pair(.bulk(source.key), list.reply))
    }
    return found.isEmpty ? .nullArray : .pairs(found)
  }

  /// Returns the number of records that a group has not delivered yet, up to `limit`, or `nil` if
  /// the group does not exist.
  package func undeliveredCount(in key: [UInt8], group name: MemberName, limit: Int) -> Int? {
    guard let stream = try? stream(key), let group = stream.groups[name] else { return nil }
    return stream.records.count(after: group.lastID, limit: limit)
  }

  /// Returns the sources of an `XREADGROUP` that would return a record, create the consumer or fail.
  package func activeSources(of read: StreamRead) -> [StreamRead.Source] {
    let consumer = read.consumer!
    /// For each key with a delivery, the number of further ones that its records allow at most.
    var remaining: [HashedKey: Int] = [:]
    return read.sources.filter { source in
      guard let stream = try? stream(source.key), let group = stream.groups[consumer.group] else {
        return true
      }
      if case .after(let id) = source.position {
        guard remaining[HashedKey(source.key)] == nil, let owner = group.consumers[consumer.name]
        else {
          return true
        }
        return owner.pending.last?.key ?? .min > id
      }
      guard stream.records.last?.id ?? .min > group.lastID else { return false }
      let count =
        remaining[HashedKey(source.key)]
        ?? stream.records.count(after: group.lastID, limit: read.sources.count)
      remaining[HashedKey(source.key)] = count - 1
      return count > 0
    }
  }

  /// Returns whether a command names only existing consumers, and can make no further record pending.
  package func isRedelivery(_ command: Command) -> Bool {
    func exists(_ consumer: MemberName, of group: MemberName, in key: [UInt8]) -> Bool {
      (try? stream(key))?.groups[group]?.consumers[consumer] != nil
    }
    switch command {
    case .write(.readGroup(let read)) where !read.addsPendingRecords:
      let consumer = read.consumer!
      return read.sources.allSatisfy { exists(consumer.name, of: consumer.group, in: $0.key) }
    case .write(.claim(let claim)) where !claim.isForced:
      return exists(claim.target.consumer, of: claim.target.group, in: claim.target.key)
    case .write(.autoClaim(let claim)):
      return exists(claim.target.consumer, of: claim.target.group, in: claim.target.key)
    default: return false
    }
  }

  /// Returns the error of an `XREADGROUP` that names a missing group, or `nil` if the group exists.
  /// As in Redis 8, a blocked consumer gets the same error when its group is removed.
  package func readError(forGroup name: MemberName, in key: [UInt8]) -> CommandError? {
    guard let exists = try? hasGroup(name, in: key) else { return .wrongType }
    return exists ? nil : .noKeyOrGroup(key, name, suffix: " in XREADGROUP with GROUP option")
  }
}

extension ConsumerGroup {
  /// Delivers records that follow `lastID`.
  fileprivate mutating func deliver(
    _ list: RecordList, to consumer: StreamRead.Consumer, _ stream: RecordStream, _ now: Int64
  ) {
    let delivery = Delivery(consumer: touchConsumer(consumer.name, at: now), time: now, count: 1)
    for (id, _) in IteratorSequence(list) {
      move(to: id, readCount: stream.readCount(of: self, through: id))
      if consumer.acknowledges { deliver(id, delivery) }
    }
  }

  /// Delivers a consumer's pending records again.
  fileprivate mutating func redeliver(
    after id: StreamID, to name: MemberName, _ limit: Int, _ bytesMax: Int, _ stream: RecordStream,
    _ now: Int64
  ) -> [RecordList.Element] {
    let name = touchConsumer(name, at: now)
    guard let first = id.next else { return [] }
    var (elements, bytes, cursor) = ([RecordList.Element](), 0, RecordIndex.Cursor())
    for (id, _) in consumers[name]!.pending.ascending(from: first).prefix(limit) {
      guard elements.isEmpty || bytes < bytesMax else { break }
      let location = stream.records.location(of: id, &cursor)
      elements.append((id, location))
      bytes += Int(location?.size ?? 0)
    }
    // Change the group only after the scan, whose iterator would force a copy of its pages.
    for (id, location) in elements where location != nil {
      deliverAgain(id, at: now)
    }
    return elements
  }
}
