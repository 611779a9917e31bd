package import RESPCodec

/// A reply whose evaluation can be deferred until the client is ready to receive it.
///
/// Deferring reads makes a transaction cheaper to apply. The node that serves the client defers the
/// reads that follow the transaction's last write. Earlier reads run immediately and share a budget
/// of `bytesMax`. The other nodes execute only the writes. A deferred read sees the keyspace as of
/// the read's position in the log.
package enum PendingReply: Sendable {
  /// A reply that has already been computed.
  case ready(Reply)
  /// A read that has not run yet, with a copy-on-write copy of the keyspace to run it against.
  case deferred(ReadCommand, Keyspace)
  /// The replies to the commands of an `EXEC`, which are sent as one array.
  case exec([PendingReply])
}

extension PendingReply {
  /// The budget for building one reply, in bytes. Clients must split larger reads.
  static let bytesMax = 64 << 20

  /// The approximate size in bytes of the replies that have already been computed.
  package var estimatedSize: Int {
    switch self {
    case .ready(let reply): reply.estimatedSize
    case .deferred: 0
    case .exec(let items): items.reduce(0) { $0 + $1.estimatedSize }
    }
  }

  /// The reply, with all deferred reads evaluated.
  ///
  /// The reply to a write is included even if it exceeds the budget, because it may hold the only
  /// copy of an overwritten value.
  package var reply: Reply {
    var budget = Self.bytesMax
    return reply(within: &budget)
  }

  private func reply(within budget: inout Int) -> Reply {
    switch self {
    case .ready(let reply):
      budget -= reply.estimatedSize
      return reply
    case .deferred(let read, let keyspace): return keyspace.execute(read, &budget)
    case .exec(let items): return .array(items.map { $0.reply(within: &budget) })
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
    evaluate(pending, bytesMax, emit)
  }

  fileprivate static func evaluate(
    _ pending: some Sequence<PendingReply>, _ bytesMax: Int, _ emit: (Reply) -> Void
  ) {
    var bytes = 0
    for next in pending {
      var budget = Self.bytesMax
      emit(next.reply(within: &budget))
      bytes += Self.bytesMax - budget
      if bytes >= bytesMax { return }
    }
  }
}

extension Keyspace {
  /// Executes read-only requests in order until the total size of their replies reaches `bytesMax`.
  ///
  /// - Parameters:
  ///   - requests: The requests, which must not contain writes. The first is always executed.
  ///   - bytesMax: The total size in bytes at which to stop.
  ///   - emit: Called with each reply.
  package func execute(
    _ requests: [Request], bytesMax: Int = .max, _ emit: (Reply) -> Void
  ) {
    let replies = requests.lazy.map { request -> PendingReply in
      switch request {
      case .command(let arguments): deferRead(arguments)
      case .exec(let commands): .exec(commands.map(deferRead))
      }
    }
    PendingReply.evaluate(replies, bytesMax, emit)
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
