internal import DequeModule
import LogBuffers
package import LogFormat
import RESPCodec

/// A `Transaction` decoded from a committed log entry and ready to apply.
///
/// All commands are parsed before any is applied, so an entry with an unknown command has no
/// effect. No other command runs between the commands of a transaction.
package struct CommittedTransaction: Sendable {
  fileprivate enum Step: Sendable {
    case command(Command)
    /// The start of an `EXEC`. The replies to the next `count` commands form one array.
    case exec(count: Int)
  }

  /// The timestamp in milliseconds since the Unix epoch. It is the keyspace's only source of time.
  package let time: UInt64
  fileprivate var steps: Deque<Step> = []

  /// Decodes an entry payload, or returns `nil` if the payload is not a transaction.
  ///
  /// - Throws: `FormatError` if the transaction is malformed or needs a newer raftlog version. The
  ///   caller must not skip the entry, because other nodes may have applied it.
  package init?(decoding bytes: RawSpan) throws(FormatError) {
    // Debug builds fail to compile a span of a static property here, so use a local copy.
    let magic = Transaction.magic
    guard bytes.byteCount > magic.count,
      bytes.extracting(..<magic.count).hasSameBytes(as: magic.span)
    else { return nil }
    var reader = ByteReader(bytes.extracting(magic.count...))
    let version = try reader.u8()
    guard (Transaction.version...Transaction.sessionsVersion).contains(version) else {
      throw FormatError(.unsupported, "unsupported transaction version \(version)")
    }
    time = try reader.u64()
    for _ in 0..<(try reader.u32()) { try reader.appendRequestSteps(&steps) }
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "trailing bytes after the last request", at: reader.offset)
    }
  }

  /// The commands in execution order.
  package var commands: [Command] {
    steps.compactMap { if case .command(let command) = $0 { command } else { nil } }
  }

  /// Whether any command can add data. See `WriteCommand.canGrow`.
  package var canGrow: Bool { commands.contains(where: \.canGrow) }

  /// The distinct keys of the streams that the transaction may append to.
  package var appendedStreams: [[UInt8]] {
    var seen: Set<[UInt8]> = []
    return commands.compactMap(\.appendedStream).filter { seen.insert($0).inserted }
  }
}

extension Command {
  fileprivate var appendedStream: [UInt8]? {
    switch self {
    case .write(.appendToStream(let append)),
      .write(.session(.perform(.appendToStream(let append), _, _))):
      append.key
    default: nil
    }
  }
}

extension ByteReader {
  @_lifetime(self: copy self)
  fileprivate mutating func appendRequestSteps(
    _ steps: inout Deque<CommittedTransaction.Step>
  ) throws(FormatError) {
    let kind = try u8()
    switch kind {
    case 0: steps.append(.command(try command()))
    case 1:
      let count = Int(try u32())
      steps.append(.exec(count: count))
      for _ in 0..<count { steps.append(.command(try command())) }
    default: throw FormatError(.inconsistent, "unknown request kind \(kind)", at: offset - 1)
    }
  }

  @_lifetime(self: copy self)
  private mutating func command() throws(FormatError) -> Command {
    var arguments = try arguments()
    do throws(CommandError) {
      return try Command(&arguments)
    } catch {
      throw FormatError(
        .unsupported, "unsupported command, probably from a newer version: \(error.message)")
    }
  }
}

extension Keyspace {
  /// Applies a transaction. As in Redis, a failed command does not stop the remaining commands.
  ///
  /// - Parameters:
  ///   - transaction: The transaction to apply.
  ///   - isAwaited: Whether a client on this node waits for the replies. If not, reads are skipped.
  /// - Returns: One reply per request, or an empty array if `isAwaited` is `false`.
  package mutating func apply(
    _ transaction: consuming CommittedTransaction, isAwaited: Bool = true
  ) -> [PendingReply] {
    let time = transaction.time
    // Popping each step leaves the keyspace as the only owner of the values that it stores, so
    // later commands can modify those values in place.
    guard isAwaited else {
      while let step = transaction.steps.popFirst() {
        if case .command(let command) = step { applyIfWrite(command, at: time) }
      }
      return []
    }
    var remainingWrites = transaction.steps.count {
      if case .command(.write) = $0 { true } else { false }
    }
    var budget = replyBytesMax
    func reply(to command: consuming Command, _ keyspace: inout Keyspace) -> PendingReply {
      switch consume command {
      case .write(let write):
        remainingWrites -= 1
        let isRead = write.repliesWithStoredValue
        let reply = keyspace.apply(write, at: time)
        // A failed `SET NX GET` changed nothing, and its reply makes the next `APPEND` copy the
        // value. It therefore shares the budget of the reads.
        guard isRead, case .bulk = reply else { return .ready(reply) }
        guard budget > 0 else { return .ready(keyspace.budgetExceededReply) }
        budget -= reply.estimatedSize
        return .ready(reply)
      // Defer a read only if no write follows it. A deferred read holds a copy of the keyspace,
      // which would force later writes to copy the values that they modify.
      case .read(let read):
        return remainingWrites > 0
          ? .ready(keyspace.execute(read, &budget)) : .deferred(read, keyspace)
      }
    }
    func next(_ keyspace: inout Keyspace, _ steps: inout Deque<CommittedTransaction.Step>)
      -> PendingReply?
    {
      switch steps.popFirst() {
      case .command(let command): reply(to: command, &keyspace)
      case .exec(let count): .exec((0..<count).map { _ in next(&keyspace, &steps)! })
      case nil: nil
      }
    }
    var replies: [PendingReply] = []
    while let reply = next(&self, &transaction.steps) { replies.append(reply) }
    return replies
  }

  private mutating func applyIfWrite(_ command: consuming Command, at time: UInt64) {
    if case .write(let write) = consume command { _ = apply(write, at: time) }
  }
}
