import LogBuffers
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

  // These limits keep one batch from delaying other clients.
  private static let bytesMax = 256 << 10
  private static let countMax = 1024
  private static let deliveryBytesMax = 4 << 20

  init() {}

  /// Creates a batch from valid requests.
  init(_ requests: some Sequence<Request>) {
    self.requests = Array(requests)
    isWrite = self.requests.contains(where: \.isWrite)
    for request in self.requests {
      switch request {
      case .command(let arguments): count(arguments)
      case .exec(let commands, let options):
        for arguments in commands { count(arguments) }
        memoryBytes += options.bytes
      }
    }
  }

  private mutating func count(_ arguments: [[UInt8]]) {
    memoryBytes += arguments.memoryBytes
    argumentCount += arguments.count
    deliveryBytes += Self.deliveryBytes(of: arguments)
  }

  /// Returns the memory that a command's deliveries to a consumer group can add to the keyspace. The
  /// value also stands for their work, so other slow commands have one too.
  static func deliveryBytes(of arguments: [[UInt8]]) -> Int {
    let position = SessionRequest.matches(arguments) ? 4 : 0
    // Avoid parsing other commands. XREADGROUP, XAUTOCLAIM and XRETENTION all have ten letters.
    guard position < arguments.count, arguments[position].count == 10,
      case .write(var write)? = try? Command(arguments)
    else { return 0 }
    if case .session(.perform(let inner, _)) = write { write = inner }
    return switch write {
    case .readGroup(let read): read.growthBytesMax
    case .autoClaim(let claim): claim.growthBytesMax
    case .setRetention(.setDefault): deliveryBytesMax
    default: 0
    }
  }

  var isEmpty: Bool { requests.isEmpty }
  /// `memoryBytes` and the allocation of each argument, which dominates if the arguments are short.
  var allocatedBytes: Int { memoryBytes + 40 * argumentCount }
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
    deliveryBytes += transaction.deliveryBytes
    requests.append(.exec(transaction.commands, transaction.options))
    if transaction.isWrite { isWrite = true }
  }

  /// Returns the batch without its first `count` requests, or `nil` if no requests remain.
  func remainder(after count: Int) -> RequestBatch? {
    count < requests.count ? RequestBatch(requests[count...]) : nil
  }

  /// Encodes the batch as the payload of a log entry.
  ///
  /// - Parameter time: The current time in milliseconds since the Unix epoch.
  func encodeEntry(at time: UInt64) -> Bytes { Transaction(time: time, requests: requests).encoded }
}
