import NIOCore
import RESPCodec
import RESPKeyspace

/// The protocol logic of one client connection, without I/O.
///
/// The caller feeds in received bytes and operation results, and executes the actions that `next`
/// returns.
///
/// At most one operation is in flight. Requests that arrive in the meantime are batched into the
/// next operation, which preserves their order and lets pipelined writes share a log entry. Reading
/// pauses while the client is not accepting replies. The work per event loop turn is limited so
/// that one client cannot starve the node or other clients.
struct ConnectionStateMachine: ~Copyable {
  /// Identifies an operation and carries the connection settings that it needs.
  struct Ticket {
    /// The operation's sequence number, used to ignore stale results.
    var number: UInt64
    var version: ProtocolVersion
    /// Whether reads use the local state and skip ReadIndex.
    var isLocal: Bool
  }

  /// An action for the caller to execute.
  enum Step {
    case send(ByteBuffer)
    /// Execute the batch. If a transaction is given, the batch contains only its `EXEC`.
    case run(RequestBatch, QueuedTransaction?, Ticket)
    /// Evaluate the remaining replies of a transaction that has already been applied.
    case lookUp([PendingReply], Ticket)
    /// Start an `XREAD BLOCK`.
    case follow(StreamRead, Ticket)
    /// Execute a server request asynchronously.
    case ask(ServerRequest, Ticket)
    /// Execute the subcommand and pass its reply to `enqueue` before calling `next` again.
    case tell(ClientSubcommand)
    /// Yield the event loop, then begin a new turn.
    case pause
    /// Wait for more input, an operation result, or the channel to become writable.
    case wait
    /// Close the connection. All replies have been handed to the caller.
    case end
  }

  /// The part of a batch that is deferred until the earlier replies have been sent.
  enum Rest {
    /// Reads that have not been executed yet.
    case requests(RequestBatch)
    /// The unsent replies of a transaction that has been applied.
    case replies([PendingReply])

    var bytes: Int {
      switch self {
      case .requests(let batch): batch.bytes
      case .replies(let pending): pending.reduce(0) { $0 + $1.size }
      }
    }
  }

  private enum Work {
    /// No operation is in flight.
    case none
    case underWay(UInt64)
    /// The connection produces no more replies.
    case over
  }

  private(set) var session: ClientState
  private var inbox = RequestInbox()
  private var outbox = Outbox()
  private let encoder: ReplyEncoder
  private var rest: Rest?
  private var work = Work.none
  private var lastNumber: UInt64 = 0
  /// The memory used by the in-flight operation or its remainder, in bytes.
  private var workBytes = 0
  /// Whether the connection ignores new input and closes after its last reply.
  private(set) var isLeaving = false
  /// The number of requests processed so far.
  private(set) var requests: UInt64 = 0

  // The state of the current event loop turn.
  private var takenCount = 0
  private var saidBytes = 0
  /// Whether the inbox has run out of complete requests.
  private var isDry = false

  /// The amount of unparsed input at which reading pauses.
  private static let unparsedBytesMax = 1 << 20
  // Requests from unauthenticated clients have much lower limits.
  private static let strangerBytes = 16 << 10
  private static let strangerArguments = 10
  /// The number of bytes to send before yielding the event loop.
  private static let turnBytes = 1 << 20
  /// The number of requests or batches to dispatch before yielding the event loop.
  private static let requestsAtOnce = 256

  init(_ client: consuming ClientState, _ encoder: ReplyEncoder) {
    self.session = client
    self.encoder = encoder
    setLimits()
  }

  private mutating func setLimits() {
    let bytes = session.server.requestBytesMax
    if session.isAuthenticated {
      inbox.limit(requestBytes: bytes, arguments: bytes / 16)
    } else {
      inbox.limit(requestBytes: Self.strangerBytes, arguments: Self.strangerArguments)
    }
  }

  // MARK: Status

  /// The approximate memory used by the connection, in bytes. This is `nil` in the closed state,
  /// because the memory is about to be released.
  var heldBytes: Int? {
    isOver
      ? nil
      : inbox.heldBytes + outbox.heldBytes + workBytes + (session.transaction?.bytes ?? 0)
  }

  var waitingBytes: Int { inbox.waitingBytes }
  var isOver: Bool { if case .over = work { true } else { false } }

  /// Returns whether to read more input, given whether the channel can accept more replies.
  func wantsMore(isWritable: Bool) -> Bool {
    switch work {
    // Read and discard input until the client closes its side.
    case .over: true
    // Read past the limit only to complete a large request. Complete requests that are waiting for
    // the next turn count against the limit.
    case .none: isWritable && (isDry || inbox.waitingBytes < Self.unparsedBytesMax)
    case .underWay: isWritable && inbox.waitingBytes < Self.unparsedBytesMax
    }
  }

  // MARK: Events

  /// Buffers bytes received from the client.
  mutating func hear(_ bytes: ByteBuffer) {
    if !isLeaving { inbox.add(bytes) }
  }

  /// Queues the reply to the current request, or an unsolicited error.
  mutating func add(_ reply: Reply) { add(OutboundReply(reply, session.version)) }

  private mutating func add(_ reply: consuming OutboundReply) {
    if session.hearsNext() { outbox.add(reply, encoder) }
  }

  func isUnderWay(_ number: UInt64) -> Bool {
    if case .underWay(number) = work { true } else { false }
  }

  /// Completes an operation and queues its replies.
  ///
  /// - Returns: `false` if the operation is no longer in flight. Its replies are then dropped.
  mutating func finish(_ number: UInt64, _ replies: [OutboundReply], rest: Rest? = nil) -> Bool {
    guard isUnderWay(number) else { return false }
    work = .none
    self.rest = rest
    workBytes = rest?.bytes ?? 0
    for reply in replies { add(reply) }
    return true
  }

  mutating func finish(_ number: UInt64, _ reply: Reply) -> Bool {
    finish(number, [OutboundReply(reply, session.version)])
  }

  /// Recycles a buffer that has been written to the channel.
  mutating func reuse(_ sent: consuming ByteBuffer) { outbox.reuse(sent) }

  /// Closes the connection after processing the requests already received.
  mutating func dismiss() { isLeaving = true }

  /// Discards unprocessed requests and closes the connection after sending the pending replies.
  mutating func leave() {
    isLeaving = true
    inbox.clear()
  }

  /// Releases all buffered requests and replies after the channel has closed.
  mutating func abandon() {
    work = .over
    workBytes = 0
    rest = nil
    inbox.clear()
    outbox.clear()
    session.transaction = nil
  }

  // MARK: Actions

  /// Resets the per-turn limits at the start of an event loop turn.
  mutating func beginTurn() { (takenCount, saidBytes, isDry) = (0, 0, false) }

  /// Returns the next action, given whether the channel can accept more replies.
  mutating func next(isWritable: Bool) -> Step {
    while true {
      let canSend = isWritable && saidBytes < Self.turnBytes
      if canSend, let chunk = outbox.next(all: false, encoder) { return send(chunk) }
      let canAcceptReply = canSend && outbox.isEmpty
      if canAcceptReply, !isDry, takenCount < Self.requestsAtOnce, case .none = work {
        takenCount += 1
        if let action = take() { return action }
        continue
      }
      if canSend, let chunk = outbox.next(all: true, encoder) { return send(chunk) }
      if takenCount == Self.requestsAtOnce || saidBytes >= Self.turnBytes { return .pause }
      guard isLeaving, canAcceptReply, isDry, case .none = work else { return .wait }
      work = .over
      return .end
    }
  }

  private mutating func send(_ chunk: ByteBuffer) -> Step {
    saidBytes += chunk.readableBytes
    return .send(chunk)
  }

  private mutating func begin(bytes: Int) -> Ticket {
    lastNumber += 1
    work = .underWay(lastNumber)
    workBytes = bytes
    return Ticket(
      number: lastNumber, version: session.version, isLocal: session.readsLocally)
  }

  /// Dispatches the deferred remainder, if any, or else the next request or batch from the inbox.
  ///
  /// - Returns: `nil` if no complete request is available or the request needs no action.
  private mutating func take() -> Step? {
    switch rest.take() {
    case .requests(let batch): return run(batch)
    case .replies(let pending): return .lookUp(pending, begin(bytes: workBytes))
    case nil: break
    }
    var batch = RequestBatch()
    while let item = inbox.next() {
      if case .request(let arguments) = item {
        let kind = session.step(for: arguments)
        if case .keys(let isWrite) = kind, batch.hasRoom(for: arguments) {
          batch.add(arguments, isWrite: isWrite)
          continue
        }
        if batch.isEmpty { return take(kind, arguments) }
      } else if batch.isEmpty {
        return take(item)
      }
      inbox.putBack(item)
      break
    }
    isDry = batch.isEmpty
    requests += UInt64(batch.requests.count)
    return isDry ? nil : run(batch)
  }

  private mutating func run(_ batch: RequestBatch, _ transaction: QueuedTransaction? = nil) -> Step
  {
    .run(batch, transaction, begin(bytes: batch.bytes))
  }

  /// Reports a protocol error and starts closing, because the remaining input cannot be parsed.
  private mutating func take(_ item: RequestInbox.Item) -> Step? {
    if case .fault(let error) = item { add(.error("ERR Protocol error: \(error)")) }
    leave()
    return nil
  }

  /// Dispatches a request that cannot join a batch of keyspace commands.
  private mutating func take(_ kind: ClientState.Step, _ arguments: [[UInt8]]) -> Step? {
    requests += 1
    if case .follow(let read) = kind { return follow(read, arguments) }
    let wasAuthenticated = session.isAuthenticated
    let result = session.answer(kind, arguments)
    if session.isAuthenticated != wasAuthenticated { setLimits() }
    switch result {
    case .reply(let reply): add(reply)
    case .exec(let transaction):
      var batch = RequestBatch()
      batch.add(transaction)
      return run(batch, transaction)
    case .ask(.clients(let subcommand)): return .tell(subcommand)
    case .ask(let request): return .ask(request, begin(bytes: 0))
    case .end(let finalReply):
      if let finalReply { add(finalReply) }
      leave()
    }
    return nil
  }

  /// Starts an `XREAD BLOCK`.
  private mutating func follow(_ read: StreamRead, _ arguments: [[UInt8]]) -> Step {
    guard !isLeaving else {
      // A closing connection must not block, so execute the command as an ordinary read.
      var batch = RequestBatch()
      batch.add(arguments, isWrite: false)
      return run(batch)
    }
    // Also charge for the state that `BlockedReaders` keeps per stream.
    return .follow(read, begin(bytes: arguments.bytes + arguments.count * 128))
  }
}
