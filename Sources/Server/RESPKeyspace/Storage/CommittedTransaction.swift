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
    case exec(count: Int, ExecOptions)
  }

  fileprivate let payloadBytes: Int
  fileprivate var steps: Deque<Step> = []

  /// Decodes an entry payload, or returns `nil` if the payload is not a transaction.
  ///
  /// - Throws: `FormatError` if the transaction is malformed or from another raftlog version. The
  ///   caller must not skip the entry, because other nodes may have applied it.
  package init?(decoding bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    guard reader.consume(magic: Transaction.magic) else { return nil }
    let version = try reader.u8()
    guard version == Transaction.version else {
      throw FormatError(.unsupported, "unsupported transaction version \(version)")
    }
    payloadBytes = bytes.byteCount
    for _ in 0..<(try reader.u32()) {
      let exec = try reader.execHeader()
      if let exec {
        // A command takes at least eight bytes.
        steps.reserveCapacity(min(exec.count, reader.remaining / 8) + 1)
        steps.append(.exec(count: exec.count, exec.options))
      }
      for _ in 0..<(exec?.count ?? 1) { steps.append(.command(try reader.command())) }
    }
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "trailing bytes after the last request", at: reader.offset)
    }
  }

  /// The commands in execution order.
  package var commands: [Command] {
    steps.compactMap { if case .command(let command) = $0 { command } else { nil } }
  }
}

extension ByteReader {
  @_lifetime(self: copy self)
  fileprivate mutating func command() throws(FormatError) -> Command {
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
  fileprivate var droppedReply: Reply {
    .error(
      "REPLYDROPPED the request was executed, but the replies of its pipeline exceed "
        + "\(replyBytesMax) bytes; read less data per pipeline")
  }

  /// Applies a transaction. As in Redis, a failed command does not stop the remaining commands.
  ///
  /// - Parameters:
  ///   - transaction: The transaction to apply.
  ///   - index: The index of its entry.
  ///   - time: The time of its entry, which is the keyspace's only source of time.
  ///   - isAwaited: Whether a client on this node waits for the replies. If not, reads are skipped.
  /// - Returns: One reply per request, or an empty array if `isAwaited` is `false`.
  package mutating func apply(
    _ transaction: consuming CommittedTransaction, at index: LogIndex, time: LogTime,
    isAwaited: Bool = true
  ) -> [PendingReply] {
    appliedIndex = index
    defer { entryWork = (0, 0) }
    advanceClock(to: Int64(clamping: time.milliseconds))
    let payloadBytes = transaction.payloadBytes
    var run = TransactionRun(
      consume transaction, time: time.milliseconds, isAwaited: isAwaited, budget: replyBytesMax)
    var replies: [PendingReply] = []
    while let reply = run.applyNextRequest(to: &self) { if isAwaited { replies.append(reply) } }
    logUsage.didApplyEntry(bytes: payloadBytes)
    return replies
  }
}

/// The state of a transaction while it is applied.
private struct TransactionRun {
  /// Popping each step leaves the keyspace as the only owner of the values that it stores, so later
  /// commands can modify those values in place.
  private var steps: Deque<CommittedTransaction.Step>
  private let time: UInt64
  private let isAwaited: Bool
  private var remainingWrites = 0
  /// The remaining allowance for the replies that are built now.
  private var budget: ReadBudget
  /// The size of the cached lists that retries have returned.
  private var retriedBytes = 0

  /// The budget of an `EXEC` in a session. It is a constant, because every replica caches the reply.
  private static let sessionBudget = 4 << 20

  init(_ transaction: consuming CommittedTransaction, time: UInt64, isAwaited: Bool, budget: Int) {
    (self.time, self.isAwaited) = (time, isAwaited)
    self.budget = ReadBudget(bytes: budget, steps: ReadBudget.entrySteps)
    steps = exchange(&transaction.steps, with: [])
    guard isAwaited else { return }
    remainingWrites = steps.count { if case .command(.write) = $0 { true } else { false } }
  }

  mutating func applyNextRequest(to keyspace: inout Keyspace) -> PendingReply? {
    keyspace.resetDeliveryBudget()
    switch steps.popFirst() {
    case .command(let command): return apply(command, to: &keyspace)
    case .exec(let count, let options): return applyExec(count, options, to: &keyspace)
    case nil: return nil
    }
  }

  private mutating func nextCommand() -> Command {
    guard case .command(let command) = steps.popFirst() else {
      preconditionFailure("an EXEC is followed by its commands")
    }
    return command
  }

  private mutating func applyExec(_ count: Int, _ options: ExecOptions, to keyspace: inout Keyspace)
    -> PendingReply
  {
    if let session = options.session, let reply = keyspace.replyToRetry(of: session) {
      steps.removeFirst(count)
      return .ready(admit(reply, isRetry: true, keyspace))
    }
    guard keyspace.isUnchanged(options.watches) else {
      steps.removeFirst(count)
      if let session = options.session { keyspace.record(.nullArray, for: session) }
      return .ready(.nullArray)
    }
    guard let session = options.session else {
      return .exec((0..<count).map { _ in apply(nextCommand(), to: &keyspace) })
    }
    var (replies, budget) = (
      [Reply](), ReadBudget(bytes: Self.sessionBudget, steps: ReadBudget.entrySteps)
    )
    // The limit appears in error messages.
    let localLimit = exchange(&keyspace.replyBytesMax, with: Self.sessionBudget)
    for _ in 0..<count {
      switch nextCommand() {
      case .write(let write): replies.append(Self.apply(write, to: &keyspace, at: time, &budget))
      case .read(let read): replies.append(keyspace.execute(read, &budget))
      }
    }
    keyspace.replyBytesMax = localLimit
    keyspace.record(.array(replies), for: session)
    return .ready(admit(.array(replies), isRetry: false, keyspace))
  }

  private mutating func apply(_ command: consuming Command, to keyspace: inout Keyspace)
    -> PendingReply
  {
    switch consume command {
    case .write(let write):
      remainingWrites -= 1
      var isRetry = false
      if isAwaited, case .session(.perform(_, let number)) = write {
        isRetry = keyspace.replyToRetry(of: number) != nil
      }
      let reply = Self.apply(write, to: &keyspace, at: time, &budget)
      return .ready(admit(reply, isRetry: isRetry, keyspace))
    case .read where !isAwaited: return .ready(.null)
    // Defer a read only if no write follows it. A deferred read holds a copy of the keyspace,
    // which would force later writes to copy the values that they modify.
    case .read(let read) where remainingWrites == 0 && read.returnsStrings:
      do { try budget.spend(steps: read.lookupSteps) } catch { return .ready(error.reply) }
      return .deferred(read, keyspace)
    case .read(let read): return .ready(keyspace.execute(read, &budget))
    }
  }

  /// Charges a list that a write or a retry returns to the budget, and locates its cached records.
  private mutating func admit(_ reply: Reply, isRetry: Bool, _ keyspace: borrowing Keyspace)
    -> Reply
  {
    switch reply {
    case .array, .pairs, .deferred: break
    default: return reply
    }
    guard isAwaited else { return .null }
    // A retry changes nothing, but looks up every record of its reply.
    if isRetry {
      guard
        retriedBytes == 0 || retriedBytes + reply.estimatedSize <= SessionTable<Reply>.replyBytesMax
      else {
        return .error(
          "REPLYDROPPED the request was executed, but the stored replies of its pipeline exceed "
            + "\(SessionTable<Reply>.replyBytesMax) bytes; retry it separately")
      }
      retriedBytes += reply.estimatedSize
    }
    guard budget.bytes > 0 || reply.estimatedSize <= 256 else {
      return keyspace.droppedReply
    }
    let resolved = keyspace.resolve(cached: reply)
    budget.bytes -= resolved.estimatedSize
    return resolved
  }

  private static func apply(
    _ write: consuming WriteCommand, to keyspace: inout Keyspace, at time: UInt64,
    _ budget: inout ReadBudget
  ) -> Reply {
    budget.steps += 1
    let isRead = write.repliesWithStoredValue
    let reply = keyspace.apply(write, at: time)
    // A failed `SET NX GET` changed nothing, and its reply makes the next `APPEND` copy the value.
    // It therefore shares the budget of the reads.
    guard isRead, case .bulk = reply else { return reply }
    guard budget.bytes > 0 else { return keyspace.droppedReply }
    budget.bytes -= reply.estimatedSize
    return reply
  }
}
