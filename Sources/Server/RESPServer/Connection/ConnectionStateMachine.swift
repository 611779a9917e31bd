import LogFormat
import NIOCore
import RESPCodec
import RESPKeyspace
import RaftLog

/// The protocol logic of one client connection, without I/O.
///
/// The caller feeds in received bytes and operation results, and executes the actions that `next`
/// returns.
///
/// At most one operation is in flight, so requests execute in order. Requests that arrive in the
/// meantime are buffered. Consecutive keyspace commands among them are then batched into one
/// operation, which lets pipelined writes share a log entry.
///
/// Reading pauses while the client is not accepting replies. The work per event loop turn is
/// limited so that one client cannot starve the node or other clients.
struct ConnectionStateMachine: ~Copyable {
  /// Identifies an operation and carries the connection settings that it needs.
  struct Ticket {
    /// The operation's sequence number, used to ignore stale results.
    var number: UInt64
    var version: ProtocolVersion
    /// Whether reads use the local state and skip ReadIndex.
    var readsLocally: Bool
  }

  /// An action for the caller to execute.
  enum Action {
    case send(ByteBuffer)
    /// Execute the batch. For `EXEC`, the queued transaction is also given, and the batch consists
    /// of a single request that holds the transaction's commands.
    case execute(RequestBatch, QueuedTransaction?, Ticket)
    /// Evaluate the remaining replies of a transaction that has already been applied.
    case evaluateReplies([PendingReply], Ticket)
    /// Start a `StreamPoll`.
    case poll(StreamPoll.Request, Ticket)
    /// Read the keyspace's version, and pass it to `confirmWatch`.
    case watch(Ticket)
    /// Load the next part of the reply, and pass it to `addPart`.
    case loadPart(StreamedReply)
    /// Execute a server request asynchronously.
    case serverRequest(ServerRequest, Ticket)
    /// Yield the event loop, then begin a new turn.
    case yield
    /// Wait for more input, an operation result, or the channel to become writable.
    case wait
    /// Close the connection. All replies have been handed to the caller.
    case close
  }

  /// The part of a batch that is deferred until the earlier replies have been sent.
  enum Remainder {
    /// Requests that have not been executed yet.
    case requests(RequestBatch)
    /// The unsent replies of a transaction that has been applied, and the memory that they retain.
    case replies([PendingReply], bytes: Int)

    var memoryBytes: Int {
      switch self {
      case .requests(let batch): batch.allocatedBytes
      case .replies(_, let bytes): bytes
      }
    }
  }

  private enum State {
    /// No operation is in flight.
    case idle
    case inFlight(UInt64)
    /// The connection produces no more replies.
    case closed
  }

  private(set) var client: ClientState
  private var inbox = RequestInbox()
  private var outbox = Outbox()
  private let encoder: ReplyEncoder
  private var remainder: Remainder?
  /// The requests that were split off the batch in flight. They come after `remainder`.
  private var postponed: RequestBatch?
  private var state = State.idle
  private var isLoadingPart = false
  /// Whether the operation in flight evaluates the remainder of an earlier one.
  private var isEvaluatingReplies = false
  private var lastTicketNumber: UInt64 = 0
  /// The memory used by the in-flight operation or its remainder, in bytes.
  private(set) var operationBytes = 0
  /// Whether the connection ignores new input and closes after its last reply.
  private(set) var isClosing = false
  /// The number of requests processed so far.
  private(set) var requestCount: UInt64 = 0

  // The state of the current event loop turn.
  private var dispatchCount = 0
  private var sentBytes = 0
  /// The memory after which a batch takes no further request.
  private var batchBytesMax = 0
  /// Whether the inbox has run out of complete requests.
  private var needsInput = false

  /// The amount of unparsed input at which reading pauses.
  private static let unparsedBytesMax = 1 << 20
  /// The same while a read blocks. A consumer's disconnect shows only at the end of its input, and
  /// until then it would be given records.
  private static let blockedBytesMax = 16 << 20
  // Requests from unauthenticated clients have much lower limits.
  private static let unauthenticatedBytesMax = 16 << 10
  private static let unauthenticatedArgumentsMax = 10
  /// The number of bytes to send before yielding the event loop.
  private static let bytesPerTurnMax = 1 << 20
  /// The number of requests or batches to dispatch before yielding the event loop.
  private static let dispatchesPerTurnMax = 256
  /// The parser's work for one dispatch, which is enough for a full batch.
  private static let parserStepsMax = 1 << 15

  init(_ client: consuming ClientState, _ encoder: ReplyEncoder) {
    self.client = client
    self.encoder = encoder
    updateLimits()
  }

  private mutating func updateLimits() {
    let bytes = client.options.requestBytesMax
    if client.isAuthenticated {
      inbox.setLimits(requestBytes: bytes, arguments: bytes / 16)
    } else {
      inbox.setLimits(
        requestBytes: Self.unauthenticatedBytesMax, arguments: Self.unauthenticatedArgumentsMax)
    }
  }

  // MARK: Status

  /// The approximate memory used by the connection, in bytes. This is `nil` in the closed state,
  /// because the memory is about to be released.
  var memoryBytes: Int? {
    isClosed
      ? nil
      : inbox.memoryBytes + outbox.memoryBytes + operationBytes
        + (postponed?.allocatedBytes ?? 0) + (client.transaction?.allocatedBytes ?? 0)
        + client.watches.memoryBytes
  }

  /// The values that keep the unsent replies in memory.
  var unsentReplies: (Outbox, Remainder?) { (outbox, remainder) }
  /// The memory of a request or transaction of which only the client can supply the rest.
  var incompleteBytes: Int {
    needsInput && !isBusy ? inbox.memoryBytes + (client.transaction?.allocatedBytes ?? 0) : 0
  }
  var unparsedBytes: Int { inbox.unparsedBytes }
  /// Whether any reply of a finished operation has not been handed to the caller.
  var hasUnsentReplies: Bool { !outbox.isBacklogEmpty || remainder != nil || isEvaluatingReplies }
  /// The first entry that holds a record of those replies, or `nil` while that is unknown.
  var firstUnsentIndex: LogIndex? {
    var index = outbox.firstIndex
    if case .replies(let replies, _)? = remainder {
      for reply in replies { reply.forEachRecordList { index = min(index, $0.indexMin) } }
    }
    return isEvaluatingReplies ? nil : index
  }
  /// Whether reading has paused because of the requests that wait to be processed.
  var isInputFull: Bool { inbox.unparsedBytes >= Self.unparsedBytesMax }
  /// Whether a part of a large reply has been sent, and the rest is in memory.
  var isWithinLargeReply: Bool { outbox.isWithinLargeReply }
  var isBusy: Bool { if case .inFlight = state { true } else { false } }
  var isClosed: Bool { if case .closed = state { true } else { false } }

  /// Returns whether to read more input, given whether the channel can accept more replies.
  func shouldRead(isWritable: Bool, isBlocked: Bool) -> Bool {
    switch state {
    // Read and discard input until the client closes its side.
    case .closed: true
    // Exceed `unparsedBytesMax` only if the parser needs more input to complete a request.
    case .idle: isWritable && (needsInput || inbox.unparsedBytes < Self.unparsedBytesMax)
    case .inFlight:
      isWritable && inbox.unparsedBytes < (isBlocked ? Self.blockedBytesMax : Self.unparsedBytesMax)
    }
  }

  // MARK: Events

  /// Buffers bytes received from the client.
  mutating func receive(_ bytes: ByteBuffer) {
    if !isClosing { inbox.add(bytes) }
  }

  /// Queues the reply to the current request, or an unsolicited error. The reply is dropped if the
  /// client has suppressed it with `CLIENT REPLY`.
  mutating func enqueue(_ reply: Reply) { enqueue(OutboundReply(reply, client.version)) }

  private mutating func enqueue(_ reply: consuming OutboundReply) {
    if client.advanceReplyMode() { outbox.add(reply, encoder) }
  }

  func isInFlight(_ number: UInt64) -> Bool {
    if case .inFlight(number) = state { true } else { false }
  }

  /// Completes an operation and queues its replies.
  ///
  /// - Returns: `false` if the operation is no longer in flight. Its replies are then dropped.
  mutating func finish(_ number: UInt64, _ replies: [OutboundReply], remainder: Remainder? = nil)
    -> Bool
  {
    guard isInFlight(number) else { return false }
    (state, isEvaluatingReplies) = (.idle, false)
    self.remainder = remainder
    operationBytes = remainder?.memoryBytes ?? 0
    for reply in replies { enqueue(reply) }
    return true
  }

  mutating func finish(_ number: UInt64, _ reply: Reply) -> Bool {
    finish(number, [OutboundReply(reply, client.version)])
  }

  /// Queues the result of `loadPart`.
  mutating func addPart(_ part: [OutboundReply], isLast: Bool) {
    guard exchange(&isLoadingPart, with: false), !isClosed else { return }
    outbox.addPart(part, isLast: isLast)
  }

  /// Activates the keys of the `WATCH` in flight.
  mutating func confirmWatch(at version: LogIndex) { client.watches.confirm(at: version) }

  /// Takes back the last requests of the batch in flight, to be executed after its replies.
  mutating func postpone(_ batch: RequestBatch) {
    postponed = postponed.map { RequestBatch(batch.requests + $0.requests) } ?? batch
  }

  /// Recycles a buffer that has been written to the channel.
  mutating func reuse(_ sent: consuming ByteBuffer) { outbox.reuse(sent) }

  /// Closes the connection after processing the requests already received.
  mutating func drainAndClose() { isClosing = true }

  /// Discards unprocessed requests and closes the connection after sending the pending replies.
  mutating func closeAfterReplies() {
    isClosing = true
    postponed = nil
    inbox.clear()
  }

  /// Releases all buffered requests and replies when the channel closes.
  mutating func channelClosed() {
    (state, isClosing) = (.closed, true)
    operationBytes = 0
    remainder = nil
    postponed = nil
    inbox.clear()
    outbox.clear()
    client.transaction = nil
  }

  // MARK: Actions

  /// Resets the per-turn limits at the start of an event loop turn.
  mutating func beginTurn(batchBytesMax: Int) {
    (dispatchCount, sentBytes, needsInput) = (0, 0, false)
    self.batchBytesMax = batchBytesMax
  }

  /// Returns the next action, given whether the channel can accept more replies.
  mutating func next(isWritable: Bool, _ turns: TurnScheduler) -> Action {
    while true {
      if sentBytes >= Outbox.chunkBytes, turns.isTurnOver { sentBytes = Self.bytesPerTurnMax }
      let canSend = isWritable && sentBytes < Self.bytesPerTurnMax
      if canSend, let chunk = outbox.nextChunk(allowPartial: false, encoder) { return send(chunk) }
      if canSend, !isLoadingPart, let reply = outbox.awaitedReply {
        isLoadingPart = true
        return .loadPart(reply)
      }
      let canAcceptReply = canSend && outbox.isBacklogEmpty
      if canAcceptReply, !needsInput, dispatchCount < Self.dispatchesPerTurnMax, case .idle = state
      {
        guard dispatchCount == 0 || !turns.isTurnOver else {
          dispatchCount = Self.dispatchesPerTurnMax
          continue
        }
        dispatchCount += 1
        if let action = dispatchNext() { return action }
        continue
      }
      if canSend, let chunk = outbox.nextChunk(allowPartial: true, encoder) { return send(chunk) }
      if dispatchCount == Self.dispatchesPerTurnMax || sentBytes >= Self.bytesPerTurnMax {
        return .yield
      }
      guard isClosing, canAcceptReply, needsInput, case .idle = state else { return .wait }
      state = .closed
      return .close
    }
  }

  private mutating func send(_ chunk: ByteBuffer) -> Action {
    sentBytes += chunk.readableBytes
    return .send(chunk)
  }

  private mutating func beginOperation(bytes: Int) -> Ticket {
    lastTicketNumber += 1
    state = .inFlight(lastTicketNumber)
    operationBytes = bytes
    return Ticket(
      number: lastTicketNumber, version: client.version, readsLocally: client.readsLocally)
  }

  /// Dispatches the deferred remainder, if any, or else the next request or batch from the inbox.
  ///
  /// - Returns: `nil` if no complete request is available or the request needs no action.
  private mutating func dispatchNext() -> Action? {
    switch remainder.take() {
    case .requests(let batch): return startBatch(batch)
    case .replies(let pending, let bytes):
      isEvaluatingReplies = true
      return .evaluateReplies(pending, beginOperation(bytes: bytes))
    case nil: break
    }
    if let batch = postponed.take() { return startBatch(batch) }
    var (batch, hasScan, steps) = (RequestBatch(), false, Self.parserStepsMax)
    while batch.allocatedBytes <= batchBytesMax, let item = inbox.next(steps: &steps) {
      if case .request(let arguments) = item {
        let kind = client.classify(arguments)
        // A scan never shares a batch with a write, which would tie it to the state machine lane.
        if case .keyspace(let isWrite, let isScan) = kind, batch.hasCapacity(for: arguments),
          !(isWrite && hasScan), !(isScan && batch.isWrite)
        {
          batch.add(arguments, isWrite: isWrite)
          hasScan = hasScan || isScan
          continue
        }
        // A short poll gains nothing from its own attempt if it can share an entry with earlier writes.
        if case .poll(let command) = kind, batch.isWrite, !command.blocks,
          arguments.memoryBytes <= NarrowedRead.wholeBytesMax, batch.hasCapacity(for: arguments)
        {
          batch.add(arguments, isWrite: true)
          continue
        }
        if batch.isEmpty { return dispatch(kind, arguments) }
      } else if batch.isEmpty {
        return handleProtocolError(item)
      }
      inbox.putBack(item)
      break
    }
    needsInput = batch.isEmpty && steps > 0
    requestCount += UInt64(batch.requests.count)
    return batch.isEmpty ? nil : startBatch(batch)
  }

  private mutating func startBatch(_ batch: RequestBatch, _ transaction: QueuedTransaction? = nil)
    -> Action
  {
    .execute(batch, transaction, beginOperation(bytes: batch.allocatedBytes))
  }

  /// Reports a protocol error and starts closing, because the remaining input cannot be parsed.
  private mutating func handleProtocolError(_ item: RequestInbox.Item) -> Action? {
    if case .protocolError(let error) = item { enqueue(.error("ERR Protocol error: \(error)")) }
    closeAfterReplies()
    return nil
  }

  /// Dispatches a request that cannot join a batch of keyspace commands.
  private mutating func dispatch(_ kind: ClientState.RequestKind, _ arguments: [[UInt8]]) -> Action?
  {
    requestCount += 1
    if case .poll(let command) = kind { return startPoll(command, arguments) }
    let wasAuthenticated = client.isAuthenticated
    let result = client.dispatch(kind, arguments)
    if client.isAuthenticated != wasAuthenticated { updateLimits() }
    switch result {
    case .reply(let reply): enqueue(reply)
    case .exec(let transaction):
      var batch = RequestBatch()
      batch.add(transaction)
      return startBatch(batch, transaction)
    case .watch: return .watch(beginOperation(bytes: 0))
    case .serverRequest(let request): return .serverRequest(request, beginOperation(bytes: 0))
    case .close(let finalReply):
      if let finalReply { enqueue(finalReply) }
      closeAfterReplies()
    }
    return nil
  }

  private mutating func startPoll(_ command: Command, _ arguments: [[UInt8]]) -> Action {
    var batch = RequestBatch()
    batch.add(arguments, isWrite: command.isWrite)
    let request = StreamPoll.Request(command: command, batch: batch)
    let bytes = batch.allocatedBytes + (command.blockingRead?.memoryBytes ?? 0)
    return .poll(request, beginOperation(bytes: bytes))
  }
}
