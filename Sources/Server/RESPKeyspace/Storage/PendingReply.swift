package import RESPCodec

/// A reply whose evaluation can be deferred until the client is ready to receive it.
///
/// Deferring reads makes a transaction cheaper to apply. The node that serves the client defers the
/// reads of strings that follow the last write. Other reads run immediately and share a budget
/// of `Keyspace.replyBytesMax`. The other nodes execute only the writes. A deferred read sees the
/// keyspace as of the read's position in the log.
package enum PendingReply: Sendable {
  /// A reply that has already been computed.
  case ready(Reply)
  /// A read that has not run yet, with a copy-on-write copy of the keyspace to run it against.
  indirect case deferred(ReadCommand, Keyspace)
  /// The replies to the commands of an `EXEC`, which are sent as one array.
  case exec([PendingReply])
}

extension PendingReply {
  /// The default and the highest value of `Keyspace.replyBytesMax`.
  package static let bytesMax = 64 << 20

  /// The same reply without references to values that it does not read.
  ///
  /// Use this for a reply that may wait for a slow client. A copy of the entire keyspace would keep
  /// every value in memory that is modified or deleted in the meantime.
  package var detached: PendingReply {
    switch self {
    case .ready: self
    case .exec(let items): .exec(items.map(\.detached))
    case .deferred(let read, let keyspace):
      .deferred(read, keyspace.stringSubset(Command.read(read).keys))
    }
  }

  /// Calls `body` with the records of the replies that have been computed.
  package func forEachRecordList(_ body: (RecordList) -> Void) {
    switch self {
    case .ready(let reply): reply.forEachDeferred { body($0 as! RecordList) }
    case .exec(let items): for item in items { item.forEachRecordList(body) }
    case .deferred: break
    }
  }

  /// Returns the memory that `detached` replies of one transaction keep alive.
  package static func retainedBytes(of pending: [PendingReply]) -> Int {
    // The deferred reads of a transaction see the same state, so they share the value of a key.
    var keys: Set<[UInt8]> = []
    func bytes(of reply: PendingReply) -> Int {
      switch reply {
      case .ready(let reply): return reply.estimatedSize
      case .exec(let items): return items.reduce(0) { $0 + bytes(of: $1) }
      case .deferred(let read, let keyspace):
        return Command.read(read).keys.reduce(0) { total, key in
          let value = keys.insert(key).inserted ? keyspace[key] : nil
          return total + 128 + key.count + (value?.memoryBytes ?? 0)
        }
      }
    }
    return pending.reduce(0) { $0 + bytes(of: $1) }
  }

  /// The reply, with all deferred reads evaluated.
  ///
  /// The reply to a write is included even if it exceeds the budget, because it may hold the only
  /// copy of an overwritten value.
  package var reply: Reply {
    var (bytes, steps) = (0, Int.max)
    return reply(counting: &bytes, &steps)
  }

  /// Evaluates the reply and adds its cost to `bytes`, the cost of the same request so far. Its
  /// work is deducted from `steps`.
  private func reply(counting bytes: inout Int, _ steps: inout Int) -> Reply {
    switch self {
    case .ready(let reply):
      bytes += reply.estimatedSize
      return reply
    case .deferred(let read, let keyspace):
      var budget = ReadBudget(bytes: keyspace.replyBytesMax - bytes, steps: steps)
      defer { (bytes, steps) = (keyspace.replyBytesMax - budget.bytes, budget.steps) }
      return keyspace.execute(read, &budget)
    case .exec(let items): return .array(items.map { $0.reply(counting: &bytes, &steps) })
    }
  }

  /// Evaluates replies in order until their total size reaches `bytesMax`.
  ///
  /// - Parameters:
  ///   - pending: The replies to evaluate. The first is always evaluated.
  ///   - bytesMax: The total size in bytes at which to stop.
  ///   - emit: Called with each evaluated reply.
  package static func evaluate(
    _ pending: [PendingReply], bytesMax: Int = .max, _ emit: (Reply) -> Void
  ) {
    evaluate(pending, bytesMax, .max, emit)
  }

  fileprivate static func evaluate(
    _ pending: some Sequence<PendingReply>, _ bytesMax: Int, _ stepsMax: Int,
    _ emit: (Reply) -> Void
  ) {
    var (bytes, steps) = (0, stepsMax)
    for next in pending {
      var cost = 0
      let reply = next.reply(counting: &cost, &steps)
      guard steps >= 0 else { return }
      emit(reply)
      bytes += cost
      if bytes >= bytesMax { return }
    }
  }
}

extension Keyspace {
  /// Executes read-only requests in order until the total size of their replies reaches `bytesMax`.
  ///
  /// - Parameters:
  ///   - requests: The requests, which must not contain writes.
  ///   - bytesMax: The total size in bytes at which to stop. The first request ignores it.
  ///   - stepsMax: The total work, as `ReadBudget` counts it. The request that would exceed it is
  ///     abandoned, even if it is the first, and neither it nor a later one gets a reply.
  ///   - emit: Called with each reply.
  package func execute(
    _ requests: [Request], bytesMax: Int = .max, stepsMax: Int = .max, _ emit: (Reply) -> Void
  ) {
    // Parsing is work too, and comes before any read can stop.
    let replies = requests.lazy.prefix { $0.argumentCount <= stepsMax }.map(deferReads)
    PendingReply.evaluate(replies, bytesMax, stepsMax, emit)
  }

  /// Like `execute`, but rejects the writes with `error`, or else for lack of memory.
  package func executeWithoutGrowth(
    _ requests: [Request], error: Reply? = nil, bytesMax: Int, _ emit: (Reply) -> Void
  ) {
    let replies = requests.lazy.map {
      $0.isWrite ? .ready(resolve(cached: rejection(of: $0, with: error))) : deferReads($0)
    }
    PendingReply.evaluate(replies, bytesMax, .max, emit)
  }

  private func rejection(of request: Request, with reply: Reply?) -> Reply {
    let error = reply ?? CommandError.outOfMemory.reply
    // The error means "not executed", so the retry of an executed request must get its own reply.
    switch request {
    case .exec(_, let options):
      return options.session.flatMap(replyToRetry) ?? reply
        ?? .error("EXECABORT Transaction discarded because of: \(CommandError.outOfMemory.message)")
    case .command(let arguments):
      switch try? Command(arguments) {
      case .write(.session(.perform(_, let number)))?:
        return replyToRetry(of: number) ?? error
      // Consumers create their group when they start, and must be able to drain a full keyspace.
      case .write(.group(let command))? where isRedundant(command):
        return CommandError.groupExists.reply
      default: return error
      }
    }
  }

  private func deferReads(_ request: Request) -> PendingReply {
    switch request {
    case .command(let arguments): deferRead(arguments)
    case .exec(let commands, let options):
      isUnchanged(options.watches) ? .exec(commands.map(deferRead)) : .ready(.nullArray)
    }
  }

  private func deferRead(_ arguments: [[UInt8]]) -> PendingReply {
    do throws(CommandError) {
      guard case .read(let read) = try Command(arguments) else {
        preconditionFailure("write commands must go through the log")
      }
      return .deferred(read, self)
    } catch {
      return .ready(error.reply)
    }
  }
}
