import RESPCodec

/// The arguments that `XCLAIM` and `XAUTOCLAIM` have in common.
package struct ClaimTarget: Hashable, Sendable {
  let key: [UInt8]
  let group: MemberName
  package let consumer: MemberName
  /// The time since the last delivery from which a record can be claimed, in milliseconds.
  let idleMin: Int64
  /// Whether to reply with IDs only. Such a claim does not count as a delivery.
  var returnsIDs = false

  fileprivate init(_ arguments: inout Arguments, command: String) throws(CommandError) {
    (key, group, consumer) = (
      arguments.next(), try arguments.nextMemberName(), try arguments.nextMemberName()
    )
    idleMin = try arguments.nextInteger(or: "Invalid min-idle-time argument for \(command)")
  }

  fileprivate func isIdle(_ delivery: ConsumerGroup.Delivery, at now: Int64) -> Bool {
    // A delivery in the future has a wrong time, and must not stay pending until that time.
    idleMin <= 0 || (now - delivery.time).magnitude >= idleMin
  }

  fileprivate func reply(_ claimed: [RecordList.Element], _ stream: RecordStream) -> Reply {
    returnsIDs ? .array(claimed.map(\.id.reply)) : RecordList(claimed, of: stream).reply
  }
}

/// An `XCLAIM` command, which transfers the given pending records to a consumer.
package struct Claim: Hashable, Sendable {
  fileprivate enum DeliveryTime: Hashable {
    case idle(Int64)
    case unix(Int64)
  }

  package private(set) var target: ClaimTarget
  package private(set) var ids: [StreamID] = []
  fileprivate var time = DeliveryTime.idle(0)
  fileprivate var deliveryCount: Int64?
  /// Whether to claim records that are not pending.
  package private(set) var isForced = false
  fileprivate var lastID = StreamID.min

  init(_ arguments: inout Arguments) throws(CommandError) {
    target = try ClaimTarget(&arguments, command: "XCLAIM")
    while let id = arguments.consumeStreamID() { ids.append(id) }
    while !arguments.isAtEnd {
      if arguments.consumeKeyword("FORCE") {
        isForced = true
      } else if arguments.consumeKeyword("JUSTID") {
        target.returnsIDs = true
      } else if arguments.consumeOption("IDLE") {
        time = .idle(try arguments.nextInteger(or: "Invalid IDLE option argument for XCLAIM"))
      } else if arguments.consumeOption("TIME") {
        time = .unix(try arguments.nextInteger(or: "Invalid TIME option argument for XCLAIM"))
      } else if arguments.consumeOption("RETRYCOUNT") {
        let count = try arguments.nextInteger(or: "Invalid RETRYCOUNT option argument for XCLAIM")
        deliveryCount = count < 0 ? nil : count
      } else if arguments.consumeOption("LASTID") {
        lastID = try StreamID(arguments.next(), defaultSequence: 0)
      } else {
        throw CommandError("ERR Unrecognized XCLAIM option '\(arguments.next().quoted)'")
      }
    }
  }

  /// Returns the time to record for the delivery. As in Redis, an impossible time becomes `now`.
  fileprivate func deliveryTime(at now: Int64) -> Int64 {
    switch time {
    case .idle(let idle): (0...now).contains(idle) ? now - idle : now
    case .unix(let time): (0...now).contains(time) ? time : now
    }
  }
}

/// An `XAUTOCLAIM` command, which scans the pending records and claims the idle ones.
package struct AutoClaim: Hashable, Sendable {
  package private(set) var target: ClaimTarget
  fileprivate let start: StreamID
  private(set) var count = 100

  /// The memory of as many deliveries as the command can make.
  package var growthBytesMax: Int {
    min(count, Keyspace.deliveriesMax) * ConsumerGroup.deliveryBytes
  }

  /// The number of pending records to examine for each one that may be claimed.
  fileprivate static let attemptsFactor = 10
  /// Finding scattered pending records decodes the records between them. After this many in one
  /// entry, a scan returns its cursor early. Replicas must agree on this, so a change needs a version.
  fileprivate static let scannedRecordsMax = 1 << 16

  init(_ arguments: inout Arguments) throws(CommandError) {
    target = try ClaimTarget(&arguments, command: "XAUTOCLAIM")
    start = try StreamID(rangeStart: arguments.next())
    while !arguments.isAtEnd {
      if arguments.consumeOption("COUNT") {
        count = Int(try arguments.nextInteger(or: "COUNT must be > 0"))
        guard (1...Int.max / 16).contains(count) else {
          throw CommandError("ERR COUNT must be > 0")
        }
      } else if arguments.consumeKeyword("JUSTID") {
        target.returnsIDs = true
      } else {
        throw .syntax
      }
    }
  }
}

extension Keyspace {
  mutating func apply(_ claim: Claim, at now: Int64) throws(CommandError) -> Reply {
    let target = claim.target
    guard try hasGroup(target.group, in: target.key) else {
      throw .noKeyOrGroup(target.key, target.group)
    }
    return try modifyGroup(target.group, in: target.key) { group, stream in
      if claim.lastID > group.lastID { group.move(to: claim.lastID, readCount: group.readCount) }
      func isClaimable(_ previous: ConsumerGroup.Delivery?) -> Bool {
        previous.map { target.isIdle($0, at: now) } ?? claim.isForced
      }
      // Find the records in ascending order, which is much faster than in that of the arguments.
      var (locations, cursor) = ([StreamID: RecordLocation](), RecordIndex.Cursor())
      for id in claim.ids.sorted() {
        if let location = stream.records.location(of: id, &cursor) {
          if isClaimable(group.pending[id]) { locations[id] = location }
        } else {
          group.acknowledge(id)
        }
      }
      var claimed: [RecordList.Element] = []
      for id in claim.ids {
        guard let location = locations[id] else { continue }
        // An ID can be named twice.
        let previous = group.pending[id]
        guard isClaimable(previous) else { continue }
        let count = claim.deliveryCount ?? (previous?.count ?? 1) &+ (target.returnsIDs ? 0 : 1)
        let consumer = group.touchConsumer(target.consumer, at: now)
        group.deliver(
          id, .init(consumer: consumer, time: claim.deliveryTime(at: now), count: count))
        claimed.append((id, location))
      }
      return target.reply(claimed, stream)
    }
  }

  mutating func apply(_ claim: AutoClaim, at now: Int64) throws(CommandError) -> Reply {
    let target = claim.target
    guard try hasGroup(target.group, in: target.key) else {
      throw .noKeyOrGroup(target.key, target.group)
    }
    let limit = max(min(claim.count, deliveryBudget), 1)
    let decodedMax = max(AutoClaim.scannedRecordsMax - entryWork.scannedRecords, 1)
    var (attempts, cursor) = (0, RecordIndex.Cursor())
    defer {
      deliveryBudget -= attempts / AutoClaim.attemptsFactor
      entryWork.scannedRecords += cursor.decodedCount
    }
    return try modifyGroup(target.group, in: target.key) { group, stream in
      var (claimed, deleted) = ([RecordList.Element](), [StreamID]())
      var next = StreamID.min
      // Change the group only after the scan, whose iterator would force a copy of its pages.
      for (id, previous) in group.pending.ascending(from: claim.start) {
        guard attempts < limit * AutoClaim.attemptsFactor, claimed.count + deleted.count < limit,
          cursor.decodedCount < decodedMax
        else {
          next = id
          break
        }
        attempts += 1
        if let location = stream.records.location(of: id, &cursor) {
          if target.isIdle(previous, at: now) { claimed.append((id, location)) }
        } else {
          deleted.append(id)
        }
      }
      for id in deleted { group.acknowledge(id) }
      let consumer =
        claimed.isEmpty ? target.consumer : group.touchConsumer(target.consumer, at: now)
      for (id, _) in claimed {
        let count = group.pending[id]!.count &+ (target.returnsIDs ? 0 : 1)
        group.deliver(id, .init(consumer: consumer, time: now, count: count))
      }
      attempts = max(attempts, (claimed.count + deleted.count) * AutoClaim.attemptsFactor)
      return .array([
        next.reply, target.reply(claimed, stream), .array(deleted.map(\.reply)),
      ])
    }
  }
}
