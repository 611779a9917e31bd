import RESPCodec
import RESPKeyspace

/// The commands that a client has queued since `MULTI`.
///
/// Only valid keyspace commands go to the node. The replies to `PING`, `ECHO` and commands with
/// invalid options are computed at queue time and later merged in command order.
struct QueuedTransaction {
  /// The keyspace commands to execute.
  private(set) var commands: [[[UInt8]]] = []
  /// The replies computed at queue time, with their positions in the transaction.
  private var precomputedReplies: [(position: Int, reply: Reply)] = []
  private(set) var options = ExecOptions()
  private(set) var isWrite = false
  private(set) var memoryBytes = 0
  private(set) var argumentCount = 0
  /// Computed as the commands arrive, because that can take too long for one turn.
  private(set) var demand = WriteDemand()
  /// Whether a command was rejected at queue time, which makes `EXEC` fail with `EXECABORT`.
  private(set) var isAborted = false

  var count: Int { commands.count + precomputedReplies.count }
  /// `memoryBytes` and the allocations of each command and argument.
  var allocatedBytes: Int { memoryBytes + 40 * argumentCount + 56 * count }

  /// The state machine cannot pause within a transaction, and even a command that changes nothing
  /// takes it a microsecond.
  private static let countMax = 50_000
  /// A stream operation takes up to ten microseconds.
  private static let lookupsMax = 5_000

  /// Queues a command.
  ///
  /// - Parameters:
  ///   - command: The arguments.
  ///   - parsed: The parsed command, if it is a valid keyspace command.
  ///   - reply: The reply if it is already known, or `nil` if the node must execute the command.
  mutating func add(_ command: [[UInt8]], parsed: Command? = nil, reply: Reply?) {
    guard !isAborted else { return }
    if let reply { precomputedReplies.append((count, reply)) } else { commands.append(command) }
    memoryBytes += command.memoryBytes
    argumentCount += command.count
    guard let parsed else { return }
    demand.add(parsed)
    if parsed.isWrite { isWrite = true }
  }

  /// Throws if the transaction is too large for one log entry.
  func checkLimits(bytesMax: Int) throws(CommandError) {
    func check(_ value: Int, _ limit: Int, _ unit: String) throws(CommandError) {
      guard value > limit else { return }
      throw CommandError(
        "ERR transaction exceeds the limit of \(limit) \(unit); split it into smaller transactions")
    }
    try check(memoryBytes, bytesMax, "bytes")
    try check(count, Self.countMax, "commands")
    try check(demand.lookupCount, Self.lookupsMax, "stream operations other than XADD")
  }

  /// Makes a session cover the transaction. Every replica must then record its reply.
  mutating func setSession(_ request: RequestNumber) {
    (options.session, isWrite) = (request, true)
  }

  mutating func setWatches(_ watches: [Watch]) {
    guard !watches.isEmpty else { return }
    options.watches = watches
    memoryBytes += options.bytes
  }

  /// Drops the queued commands and marks the transaction as aborted.
  mutating func abort() {
    self = QueuedTransaction()
    isAborted = true
  }

  /// Builds the `EXEC` reply by merging the replies to `commands` with the precomputed replies.
  func mergeReplies(_ replies: [Reply]) -> Reply {
    var merged: [Reply] = []
    merged.reserveCapacity(count)
    var remaining = replies[...]
    for precomputed in precomputedReplies {
      let preceding = remaining.prefix(precomputed.position - merged.count)
      merged += preceding
      remaining = remaining.dropFirst(preceding.count)
      merged.append(precomputed.reply)
    }
    return .array(merged + remaining)
  }
}

extension [[UInt8]] {
  /// The approximate memory used by a request, in bytes, including the overhead per argument.
  var memoryBytes: Int { reduce(0) { $0 + $1.count + 16 } }
}
