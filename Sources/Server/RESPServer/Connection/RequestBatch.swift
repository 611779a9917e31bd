import LogBuffers
import LogFormat
import RESPKeyspace

/// Consecutive requests from one client that execute together, in arrival order.
///
/// If the batch contains a write, the entire batch becomes one log entry, so each read sees the
/// writes before it. A read-only batch bypasses the log.
struct RequestBatch {
  private(set) var requests: [Request] = []
  private(set) var isWrite = false
  private(set) var memoryBytes = 0
  private var argumentCount = 0
  private var deliveryBytes = 0
  private var storedReplyBytes = 0
  /// Set for a transaction, which is always alone in its batch and can be too long to parse again.
  private var transactionDemand: WriteDemand?

  // These limits keep one batch from delaying other clients.
  private static let bytesMax = 256 << 10
  private static let countMax = 1024
  private static let deliveryBytesMax = 4 << 20

  init() {}

  /// Creates a batch from valid requests.
  init(_ requests: some Sequence<Request>) {
    for request in requests {
      switch request {
      case .command(let arguments): add(arguments, isWrite: request.isWrite)
      case .exec(let commands, let options):
        var transaction = QueuedTransaction()
        for command in commands {
          transaction.add(command, parsed: try? Command(command), reply: nil)
        }
        transaction.setWatches(options.watches)
        if let session = options.session { transaction.setSession(session) }
        add(transaction)
      }
    }
  }

  private mutating func count(_ arguments: [[UInt8]]) {
    memoryBytes += arguments.memoryBytes
    argumentCount += arguments.count
    let position = SessionRequest.matches(arguments) ? 4 : 0
    guard position < arguments.count else { return }
    // Avoid parsing other commands. XREADGROUP and XAUTOCLAIM both have ten letters.
    guard position > 0 || arguments[0].count == 10 else { return }
    let demand = Self.demand(of: arguments)
    deliveryBytes += demand.deliveryBytes
    if position > 0 { storedReplyBytes += demand.replyBytes(argumentBytes: 0) }
  }

  private static func demand(of arguments: [[UInt8]]) -> WriteDemand {
    var demand = WriteDemand()
    if case .write(let write)? = try? Command(arguments) { demand.add(write) }
    return demand
  }

  /// Returns the demand of one of the requests. This parses a command, so avoid it on the hot path.
  func demand(of request: Request) -> WriteDemand {
    if case .command(let arguments) = request {
      Self.demand(of: arguments)
    } else {
      transactionDemand!
    }
  }

  /// Returns the most that the batch adds to a snapshot, apart from the text of new data. No key,
  /// stream or pending record has more than 32 bytes of metadata for each argument that creates it.
  func stateBytes(for use: SpaceUse) -> Int {
    switch use {
    // A transaction cannot be divided, so too high a bound would reject it on an empty disk.
    case .growth, .records:
      (transactionDemand?.snapshotBytes ?? deliveryBytes) + storedReplyBytes + 32 * argumentCount
    case .delivery, .claim: deliveryBytes + storedReplyBytes + 16 * argumentCount + memoryBytes
    case .deletion, .reset, .cleaning: 0
    }
  }

  /// Returns the longest run of the first `count` requests whose writes use the disk in the same way,
  /// and together add no more than one such request may. This parses the commands.
  func run(ofFirst count: Int) -> (count: Int, use: SpaceUse) {
    var (use, totalBytes) = (SpaceUse?.none, 0)
    let run = requests[..<count].prefix { request in
      guard isWrite(request) else { return true }
      let (isInSession, bytes) =
        switch request {
        case .command(let arguments): (SessionRequest.matches(arguments), arguments.memoryBytes)
        case .exec(_, let options): (options.session != nil, memoryBytes)
        }
      let demand = demand(of: request)
      // A transaction or a session can skip its commands.
      let isReset = demand.clears && !isInSession && transactionDemand == nil
      let next = demand.spaceUse(isInSession: isInSession, argumentBytes: bytes)
      let nextUse = isReset ? .reset : next.use
      totalBytes += next.snapshotBytes
      let limit = use == .claim ? WriteDemand.claimBytesMax : WriteDemand.snapshotBytesMax
      guard use == nil || use == nextUse && totalBytes <= limit else { return false }
      use = nextUse
      return true
    }
    return (run.count, use ?? .deletion)
  }

  /// Returns whether the batch adds nothing to a snapshot, given the consumers in `keyspace`.
  ///
  /// If such a consumer is deleted in the meantime, the batch only takes the same space again.
  func addsNothing(to keyspace: Keyspace) -> Bool {
    var demand = WriteDemand()
    func add(_ arguments: [[UInt8]]) {
      if let command = try? Command(arguments), !keyspace.isRedelivery(command) {
        demand.add(command)
      }
    }
    for request in requests {
      switch request {
      case .command(let arguments) where !SessionRequest.matches(arguments): add(arguments)
      case .exec(let commands, let options) where options.session == nil: commands.forEach(add)
      default: return false
      }
    }
    return demand.spaceUse(isInSession: false, argumentBytes: 0).use == .deletion
  }

  /// Returns whether one of the requests writes, without parsing a transaction again.
  func isWrite(_ request: Request) -> Bool { requests.count == 1 ? isWrite : request.isWrite }

  /// Whether applying the batch can take tens of milliseconds, even if it changes nothing.
  var isSlow: Bool {
    argumentCount > 8192 || transactionDemand?.hasScan == true
      || deliveryBytes >= Self.deliveryBytesMax
  }
  var isEmpty: Bool { requests.isEmpty }
  /// `memoryBytes` and the allocation of each argument, which dominates if the arguments are short.
  /// It includes a short reply to each request, for which `ReplyBuilder` reserves nothing.
  var allocatedBytes: Int {
    memoryBytes + 40 * argumentCount + OutboundReply.overheadBytes * requests.count
  }
  /// An upper bound on what the batch adds to `Keyspace.usedBytes`. No command stores more than its
  /// arguments, 128 bytes of overhead per argument, and its deliveries.
  var growthBytesMax: Int { memoryBytes + 112 * argumentCount + deliveryBytes }

  func hasCapacity(for arguments: [[UInt8]]) -> Bool {
    isEmpty
      || (requests.count < Self.countMax && memoryBytes + arguments.memoryBytes <= Self.bytesMax
        && deliveryBytes < Self.deliveryBytesMax)
  }

  mutating func add(_ arguments: [[UInt8]], isWrite: Bool) {
    count(arguments)
    requests.append(.command(arguments))
    if isWrite { self.isWrite = true }
  }

  mutating func add(_ transaction: QueuedTransaction) {
    memoryBytes += transaction.memoryBytes
    argumentCount += transaction.argumentCount
    deliveryBytes += transaction.demand.deliveryBytes
    transactionDemand = transaction.demand
    if transaction.options.session != nil {
      storedReplyBytes = transaction.demand.replyBytes(argumentBytes: 0)
    }
    requests.append(.exec(transaction.commands, transaction.options))
    if transaction.isWrite { isWrite = true }
  }

  /// Returns the batch without its first `count` requests, or `nil` if no requests remain.
  func remainder(after count: Int) -> RequestBatch? {
    count == requests.count ? nil : count == 0 ? self : RequestBatch(requests[count...])
  }

  /// Encodes the batch as the payload of a log entry.
  func encodeEntry() -> Bytes { Transaction(requests: requests).encoded }
}
