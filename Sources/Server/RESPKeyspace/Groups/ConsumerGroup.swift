import RESPCodec

/// The name of a consumer or a group. Names are ordered by their bytes, as in Redis's replies.
package struct MemberName: Hashable, Comparable, Sendable {
  package let bytes: [UInt8]

  init(_ bytes: [UInt8]) { self.bytes = bytes }

  var reply: Reply { .bulk(bytes) }

  package static func < (a: MemberName, b: MemberName) -> Bool { a.bytes.precedes(b.bytes) }
}

extension Arguments {
  /// Consumes a name. Its length is limited, because it is compared for each delivered record.
  @_lifetime(self: copy self)
  mutating func nextMemberName() throws(CommandError) -> MemberName {
    let (bytes, limit) = (next(), 1024)
    guard bytes.count <= limit else {
      throw CommandError(
        "ERR a group or consumer name has \(bytes.count) bytes (limit \(limit)); use a shorter name"
      )
    }
    return MemberName(bytes)
  }
}

/// The position of a consumer group in its stream, and the records that await acknowledgement.
///
/// Invariant: each pending ID is in the list of exactly the consumer that its delivery names.
struct ConsumerGroup: Sendable {
  /// The latest delivery of a pending record.
  struct Delivery: Sendable {
    var consumer: MemberName
    var time: Int64
    /// The number of times that the record has been delivered.
    var count: Int64
  }

  struct Consumer: Sendable {
    /// The same as the consumer's key. Deliveries share its bytes.
    let name: MemberName
    var seenTime: Int64
    fileprivate(set) var pending = SortedMap<StreamID, Void>()
  }

  /// The ID of the last record that was delivered as new.
  private(set) var lastID: StreamID
  /// The number of records ever appended through `lastID`, if it is known.
  private(set) var readCount: Int64?
  private(set) var pending = SortedMap<StreamID, Delivery>()
  private(set) var consumers = SortedMap<MemberName, Consumer>()
  private var consumerBytes = 0
  /// Whether anything but a consumer's `seenTime` has changed since this property was cleared.
  var hasChanged = false

  /// The memory of a pending record.
  static let deliveryBytes = 96
  /// The memory of a consumer, without its name.
  static let consumerOverheadBytes = 224

  init(lastID: StreamID, readCount: Int64?) { (self.lastID, self.readCount) = (lastID, readCount) }

  var memoryBytes: Int { 256 + consumerBytes + pending.count * Self.deliveryBytes }

  mutating func move(to id: StreamID, readCount: Int64?) {
    (lastID, self.readCount, hasChanged) = (id, readCount, true)
  }

  /// Records that a consumer is active, and creates it if necessary. Returns its stored name.
  @discardableResult
  mutating func touchConsumer(_ name: MemberName, at time: Int64) -> MemberName {
    let stored = consumers.modify(name) { consumer in
      consumer.seenTime = time
      return consumer.name
    }
    if let stored { return stored }
    consumers.updateValue(Consumer(name: name, seenTime: time), forKey: name)
    consumerBytes += Self.consumerOverheadBytes + name.bytes.count
    hasChanged = true
    return name
  }

  /// Removes a consumer and its pending records, and returns their number.
  mutating func removeConsumer(_ name: MemberName) -> Int {
    guard let consumer = consumers.removeValue(forKey: name) else { return 0 }
    for (id, _) in consumer.pending.elements { pending.removeValue(forKey: id) }
    consumerBytes -= Self.consumerOverheadBytes + name.bytes.count
    hasChanged = true
    return consumer.pending.count
  }

  /// Makes a record pending. `delivery.consumer` must be a result of `touchConsumer`.
  mutating func deliver(_ id: StreamID, _ delivery: Delivery) {
    hasChanged = true
    let previous = pending.updateValue(delivery, forKey: id)?.consumer
    guard previous != delivery.consumer else { return }
    if let previous { consumers.modify(previous) { $0.pending.removeValue(forKey: id) } }
    consumers.modify(delivery.consumer) { $0.pending.updateValue((), forKey: id) }
  }

  /// Records another delivery of a pending record to the same consumer.
  mutating func deliverAgain(_ id: StreamID, at time: Int64) {
    hasChanged = true
    pending.modify(id) { ($0.time, $0.count) = (time, $0.count &+ 1) }
  }

  /// Removes a pending record. Returns `false` if it was not pending.
  @discardableResult
  mutating func acknowledge(_ id: StreamID) -> Bool {
    guard let delivery = pending.removeValue(forKey: id) else { return false }
    consumers.modify(delivery.consumer) { $0.pending.removeValue(forKey: id) }
    hasChanged = true
    return true
  }
}

extension Keyspace {
  /// The most records that one request delivers or claims. It bounds the memory and the time that a
  /// short command can take. It is a constant, because replicas must agree.
  package static let deliveriesMax = 16_384
  /// The memory of a pending record.
  package static var deliveryBytes: Int { ConsumerGroup.deliveryBytes }

  /// Returns whether `key` holds a stream with the group.
  func hasGroup(_ name: MemberName, in key: [UInt8]) throws(CommandError) -> Bool {
    try stream(key)?.groups[name] != nil
  }

  /// Modifies a group that exists, in place. Blocked readers are not checked.
  mutating func modifyGroup<T>(
    _ name: MemberName, in key: [UInt8], _ body: (inout ConsumerGroup, RecordStream) -> T
  ) throws(CommandError) -> T {
    var hasChanged = false
    defer { if hasChanged { hasGroupChanged = true } }
    return try modifyStream(key, wakesReaders: false) { stream, _ in
      stream.modifyGroup(name) { group, stream in
        defer { hasChanged = exchange(&group.hasChanged, with: false) }
        return body(&group, stream)
      }!
    }
  }

  mutating func resetDeliveryBudget() { deliveryBudget = Self.deliveriesMax }
}

extension CommandError {
  static func noGroup(_ group: MemberName, in key: [UInt8]) -> CommandError {
    CommandError(
      "NOGROUP No such consumer group '\(group.bytes.quoted)' for key name '\(key.quoted)'")
  }

  static func noKeyOrGroup(_ key: [UInt8], _ group: MemberName, suffix: String = "") -> CommandError
  {
    CommandError(
      "NOGROUP No such key '\(key.quoted)' or consumer group '\(group.bytes.quoted)'\(suffix)")
  }
}
