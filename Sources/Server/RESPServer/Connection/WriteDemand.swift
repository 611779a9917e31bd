import RESPKeyspace

/// What the writes among some commands ask of the keyspace.
struct WriteDemand {
  /// See `WriteCommand.canGrow`.
  private(set) var canGrow = false
  /// The number of streams from which the commands read or claim records for a consumer.
  private(set) var deliveryCount = 0
  /// The memory that those deliveries can add to the keyspace. It also stands for their work.
  private(set) var deliveryBytes = 0
  /// The number of records that the commands look up by ID.
  private(set) var lookupCount = 0

  mutating func add(_ write: WriteCommand) {
    canGrow = canGrow || write.canGrow
    switch write {
    case .session(.perform(let inner, _)): add(inner)
    case .readGroup(let read):
      deliveryCount += read.sources.count
      deliveryBytes += read.growthBytesMax
    case .autoClaim(let claim):
      deliveryCount += 1
      deliveryBytes += claim.growthBytesMax
    case .claim(let claim):
      deliveryCount += 1
      lookupCount += claim.ids.count
    case .deleteRecords(_, let ids): lookupCount += ids.count
    default: break
    }
  }
}
