import LogFormat
import RESPKeyspace

/// What the writes among some commands ask of the keyspace.
struct WriteDemand {
  /// What a command can add to the keyspace.
  enum Growth: Comparable {
    case nothing, consumers, pendingRecords, data

    /// The size of the keyspace up to which such a command is admitted. Consumers must be able to
    /// drain a full keyspace, and to claim the records that have used up their reserve.
    func limit(maxmemory: Int) -> Int {
      switch self {
      case .nothing: .max
      case .consumers: maxmemory + min(maxmemory / 4 + (8 << 20), .max - maxmemory)
      case .pendingRecords: maxmemory + min(maxmemory / 8, .max - maxmemory)
      case .data: maxmemory
      }
    }
  }

  /// Whether a command examines an amount of data that its arguments do not limit.
  private(set) var hasScan = false
  private(set) var growth = Growth.nothing
  /// The memory that group reads and claims can add to the keyspace. It also stands for their work.
  private(set) var deliveryBytes = 0
  /// The number of groups and records that the commands look up, even if they change nothing.
  private(set) var lookupCount = 0
  /// Whether the reply, which a session would store, can be large.
  private(set) var returnsValues = false
  private(set) var hasRecords = false
  /// Whether a command adds a session, an expiry time or a setting, which enlarges a snapshot.
  private var addsMetadata = false
  /// The number of groups to which the commands can add a consumer.
  private var groupCount = 0
  /// The size of the names of the consumers that reads can add, and of the records that claims can.
  private var consumerBytes = 0
  private(set) var clears = false
  private var writeCount = 0

  /// What the commands do to the disk. `isInSession` applies to a transaction as a whole.
  func spaceUse(isInSession: Bool) -> SpaceUse {
    // One request must not use up the share of deliveries. An ordinary read stays below these limits.
    if growth == .data || deliveryBytes > 4 << 20 && groupCount > 1024 || consumerBytes > 256 << 10
    {
      return .growth
    }
    if addsMetadata || isInSession && (returnsValues || writeCount > 1) { return .delivery }
    if growth == .consumers, groupCount <= 64, !isInSession { return .claim }
    return growth > .nothing ? .delivery : .deletion
  }

  mutating func add(_ command: Command) {
    switch command {
    case .read(let read): (hasScan, returnsValues) = (hasScan || read.isScan, true)
    case .write(let write): add(write)
    }
  }

  mutating func add(_ write: WriteCommand) {
    if write.canGrow { growth = .data }
    if case .session(.perform(let inner, _)) = write { return add(inner) }
    writeCount += 1
    if write.repliesWithStoredValue || writeCount > 16 { returnsValues = true }
    switch write {
    case .appendToStream: hasRecords = true
    case .session, .expire, .getAndExpire: addsMetadata = true
    case .clear: clears = true
    // The value may have compressed better in the keyspace than it does as a stored reply.
    case .getAndDelete: returnsValues = true
    case .readGroup(let read):
      growth = max(growth, read.addsPendingRecords ? .pendingRecords : .consumers)
      lookupCount += read.sources.count
      groupCount += read.sources.count
      deliveryBytes += read.growthBytesMax
      consumerBytes += read.consumerBytesMax
    case .autoClaim(let claim):
      hasScan = true
      groupCount += 1
      lookupCount += 1
      growth = max(growth, .consumers)
      deliveryBytes += claim.growthBytesMax
    case .claim(let claim):
      groupCount += 1
      growth = max(growth, claim.isForced ? .pendingRecords : .consumers)
      if claim.isForced { consumerBytes += 32 * claim.ids.count }
      lookupCount += max(1, claim.ids.count)
    case .deleteRecords(_, let ids): lookupCount += ids.count
    case .setRetention: (lookupCount, addsMetadata) = (lookupCount + 1, true)
    case .group(let command):
      lookupCount += 1
      // An error repeats the names.
      returnsValues = true
      if !command.isDeletion { addsMetadata = true }
    case .acknowledge, .trimStream, .setStreamID: lookupCount += 1
    case .set, .setIfAbsent, .setMany, .increment, .append, .delete, .deleteIfEqual, .persist: break
    }
  }
}
