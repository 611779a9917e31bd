import LogFormat
import RESPCodec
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
  /// Whether the reply, which a session would store, can have data from the keyspace.
  private var returnsValues = false
  private(set) var hasRecords = false
  /// Whether a command adds a session or a setting, which enlarges a snapshot.
  private var addsMetadata = false
  /// What consumers, forced claims and metadata can add to a snapshot.
  private var metadataBytes = 0
  private(set) var clears = false
  private var writeCount = 0

  /// The most that a request other than growth may add to a snapshot. `SpaceReport` keeps room for
  /// two such snapshots above the claims. It covers any stored reply.
  static let snapshotBytesMax = SessionTable<Reply>.replyBytesMax + (64 << 10)
  /// The same between claims and deletions.
  static let claimBytesMax = 64 << 10

  private var deliveryCount: Int {
    min(deliveryBytes / Keyspace.deliveryBytes, Keyspace.deliveriesMax)
  }

  /// The most that the commands add to a snapshot, apart from new data and a stored reply.
  var snapshotBytes: Int { metadataBytes + (growth >= .pendingRecords ? 33 * deliveryCount : 0) }

  /// Returns the most that a session stores as the reply. Without values, that has only IDs, errors
  /// and what it repeats from the arguments.
  func replyBytes(argumentBytes: Int) -> Int {
    let bytes = 16 * deliveryCount + 128 * writeCount + 2 * argumentBytes
    return min(returnsValues ? .max : bytes, SessionTable<Reply>.replyBytesMax)
  }

  /// Returns what the commands do to the disk, and the most that they add to a snapshot apart from
  /// new data. `isInSession` applies to a transaction as a whole.
  func spaceUse(isInSession: Bool, argumentBytes: Int) -> (use: SpaceUse, snapshotBytes: Int) {
    guard isInSession || addsMetadata || growth > .nothing else { return (.deletion, 0) }
    let bytes = snapshotBytes + (isInSession ? replyBytes(argumentBytes: argumentBytes) : 0)
    if growth == .data || bytes > Self.snapshotBytesMax { return (.growth, bytes) }
    let isDelivery = addsMetadata || growth == .pendingRecords || bytes > Self.claimBytesMax
    return (isDelivery ? .delivery : .claim, bytes)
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
    if write.repliesWithStoredValue { returnsValues = true }
    switch write {
    case .appendToStream: hasRecords = true
    case .session: addMetadata()
    case .clear: clears = true
    // The value may have compressed better in the keyspace than it does as a stored reply.
    case .getAndDelete: returnsValues = true
    case .readGroup(let read):
      growth = max(growth, read.addsPendingRecords ? .pendingRecords : .consumers)
      lookupCount += read.sources.count
      deliveryBytes += read.growthBytesMax
      metadataBytes += read.sources.count * (64 + (read.consumer?.name.bytes.count ?? 0))
    case .autoClaim(let claim):
      hasScan = true
      lookupCount += 1
      growth = max(growth, .consumers)
      deliveryBytes += claim.growthBytesMax
      metadataBytes += 64 + claim.target.consumer.bytes.count
    case .claim(let claim):
      growth = max(growth, claim.isForced ? .pendingRecords : .consumers)
      lookupCount += max(1, claim.ids.count)
      metadataBytes += 64 + claim.target.consumer.bytes.count
      if claim.isForced { metadataBytes += 33 * claim.ids.count }
    case .deleteRecords(_, let ids): lookupCount += ids.count
    case .setRetention:
      lookupCount += 1
      addMetadata()
    case .group(let command):
      lookupCount += 1
      if !command.isDeletion { addMetadata() }
    case .acknowledge, .trimStream, .setStreamID: lookupCount += 1
    // A snapshot has a deadline field for every key.
    case .expire, .getAndExpire, .persist: break
    case .set, .setIfAbsent, .setMany, .increment, .append, .delete, .deleteIfEqual: break
    }
  }

  private mutating func addMetadata() { (addsMetadata, metadataBytes) = (true, metadataBytes + 32) }
}
