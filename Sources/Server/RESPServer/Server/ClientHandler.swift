import LogBuffers
import LogFormat
import Logging
import NIOCore
import RESPCodec
import RESPKeyspace
import RaftLog
import RaftTransport

/// The channel handler for one client connection.
///
/// The handler feeds input to a `ConnectionStateMachine` and executes the resulting actions. It
/// disconnects a client that stops reading replies or exceeds the shared memory budget. Closing the
/// connection cancels any blocking command.
///
/// Use the handler only on its event loop.
final class ClientHandler: ChannelDuplexHandler, @unchecked Sendable {
  typealias InboundIn = ByteBuffer
  typealias OutboundIn = ByteBuffer
  typealias OutboundOut = ByteBuffer

  let id: UInt64
  private let service: ClientService
  private var context: ChannelHandlerContext?
  private var connection: ConnectionStateMachine
  /// The command with which the client waits or polls for records.
  private var poll: StreamPoll?
  private var isProcessing = false
  /// Whether any input has arrived, which shows that a TLS handshake has finished.
  private var hasInput = false
  /// Whether the handler is waiting for a turn on the event loop.
  private var isYielding = false
  /// Whether the client has half-closed the connection.
  private(set) var isInputClosed = false
  /// The channel's writability, cached because querying the channel is slower.
  private var isWritable = true
  /// Whether a channel read has been postponed to apply backpressure.
  private var isReadPending = false
  /// The size of the channel's write buffer when it was last sampled.
  private var sampledWriteBufferBytes = 0
  private var bytesWrittenSinceSample = 0
  private var sentBytes = 0
  /// The small replies that wait while the socket is full. The channel limits only the bytes of its
  /// writes, but each write also takes hundreds of bytes of memory.
  private var coalesced: ByteBuffer?
  private var sampleTimer: ClientTimers.Timer?
  /// The bytes currently charged to this client in the shared memory budget.
  private(set) var chargedBytes = 0
  /// The size of an operation that has outlived the connection. It retains the handler until it ends.
  private var abandonedBytes = 0
  /// Runs while the connection waits for the client to read; see `checkWriteProgress`.
  private var writeStallTimer: ClientTimers.Timer?
  /// Disconnects a client whose replies wait too long to be evaluated (`Remainder.replies`), even
  /// if it reads, because those replies can keep a copy of the keyspace in memory.
  private var remainderTimer: ClientTimers.Timer?
  /// Runs while a large request is incomplete; see `checkUploadProgress`.
  private var uploadTimer: ClientTimers.Timer?
  private var lingerTimer: ClientTimers.Timer?
  /// Whether the connection is about to close, so that no command may block.
  private var isDraining = false
  /// The log index of this client's latest write, for `WAIT`.
  private var lastWriteIndex: LogIndex = 0
  /// The part of `chargedBytes` that is reserved for the part of a reply that is being loaded.
  private var reservedPartBytes = 0
  /// Keeps the records of the unsent replies in the log.
  private var pin: LogPin?
  private var nextPinAdvance = Duration.zero
  /// The next part of a long reply, while it waits for the client to read the earlier parts.
  private var pausedReply: StreamedReply?
  /// Whether the rest of a large value waits for the client to read its start.
  private var isValuePaused = false
  /// The outage because of which the connection closes after its current operation.
  private(set) var eviction: Outage?
  /// The reply that ends a blocked read once the connection is closing.
  private var closingReply = Reply.nullArray
  private let connectedAt: Duration
  private var lastReadAt: Duration

  /// The idle time before TCP keepalive probes start.
  static let keepaliveIdleSeconds: SocketOptionValue = 300
  /// The write buffer sizes at which the handler stops (`high`) and resumes (`low`) reading
  /// requests. They are large because some clients send an entire long pipeline before they read
  /// any reply. Such a client would stall if the handler stopped reading partway through.
  static func writeBufferWaterMark(
    _ options: ServerOptions
  ) -> ChannelOptions.Types.WriteBufferWaterMark {
    let high = min(options.memoryBytesMax / 4, 64 << 20)
    return .init(low: high / 4, high: high)
  }
  /// The memory of an incomplete request that a client may keep for any time.
  private static let idleRequestBytesMax = 64 << 10
  /// The timeout of `writeStallTimer`, `remainderTimer` and `uploadTimer`.
  private static let slowClientTimeout = Duration.seconds(60)
  /// How long to wait for the client to close the connection after the server half-closes it.
  private static let lingerTimeout = Duration.seconds(2)
  /// How long a connection is safe from an outage that begins just after it was opened, so that a
  /// tool has time to send its request.
  private static let evictionAgeMin = Duration.seconds(1)
  /// The size of the write buffer above which the next part of a reply is not loaded yet.
  private static let streamedBytesMax = 128 << 10
  /// The number of bytes that may be written before the write buffer is sampled again.
  private static let sampleIntervalBytes = 4 << 10
  private static let coalescedBytesMax = 8 << 10
  /// The unread replies that a client may have before it authenticates.
  private static let unauthenticatedBytesMax = 16 << 10

  init(_ id: UInt64, _ service: ClientService) {
    self.id = id
    self.service = service
    connection = ConnectionStateMachine(ClientState(id: id, service.options), service.encoder)
    connectedAt = service.host.now
    lastReadAt = connectedAt
  }

  deinit { service.clients.chargeAbandoned(-abandonedBytes) }

  // MARK: Channel events

  func handlerAdded(context: ChannelHandlerContext) { self.context = context }
  func handlerRemoved(context: ChannelHandlerContext) {
    self.context = nil
    isWritable = false
  }

  func channelActive(context: ChannelHandlerContext) {
    service.clients.register(self)
    guard service.isOverClientLimit else { return }
    service.clients.traffic.rejectedConnections += 1
    connection.enqueue(.error("ERR max number of clients reached"))
    connection.closeAfterReplies()
    process()
  }

  func channelInactive(context: ChannelHandlerContext) {
    abandonRequests()
    service.clients.unregister(self)
  }

  private func abandonRequests() {
    poll.take()?.cancel()
    service.timers.cancel(&writeStallTimer)
    service.timers.cancel(&remainderTimer)
    service.timers.cancel(&uploadTimer)
    service.timers.cancel(&lingerTimer)
    service.timers.cancel(&sampleTimer)
    if connection.isBusy {
      abandonedBytes = connection.operationBytes
      service.clients.chargeAbandoned(abandonedBytes)
    }
    // Freeing a list of millions of records takes a millisecond, and all clients can leave at once.
    if connection.hasUnsentReplies {
      let replies = connection.unsentReplies
      service.turns.enqueue(in: .clients) { withExtendedLifetime(replies) {} }
    }
    connection.channelClosed()
    pin.take()?.release()
    pausedReply = nil
    _ = service.clients.charge(-chargedBytes, clientTotal: 0)
    chargedBytes = 0
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    if !exchange(&hasInput, with: true) { pacer?.promote(context.channel, to: .clients) }
    let bytes = unwrapInboundIn(data)
    service.clients.traffic.inputBytes += bytes.readableBytes
    connection.receive(bytes)
  }

  private var pacer: ReadPacer? {
    try? context?.pipeline.syncOperations.handler(type: ReadPacer.self)
  }

  func channelReadComplete(context: ChannelHandlerContext) {
    lastReadAt = service.host.now
    if connection.isInputFull {
      isValuePaused = false
      resumeReply()
    }
    process()
  }

  func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
    guard case ChannelEvent.inputClosed? = event as? ChannelEvent else {
      return context.fireUserInboundEventTriggered(event)
    }
    // The client will send no more requests, but may still be reading replies.
    isInputClosed = true
    guard !connection.isClosed else { return flushAndClose(context, mode: .all) }
    connection.drainAndClose()
    stopWaiting()
    process()
  }

  func channelWritabilityChanged(context: ChannelHandlerContext) {
    isWritable = context.channel.isWritable
    if isWritable, !connection.isClosed { process() }
  }

  /// Disconnects the client once it has received nothing for `slowClientTimeout`. A client that keeps
  /// reading can therefore take any time.
  private func checkWriteProgress(since last: (bytes: Int, time: Duration) = (.min, .zero)) {
    let bytes = sentBytes - (coalesced?.readableBytes ?? 0) - undeliveredBytes
    let time = bytes > last.bytes ? service.host.now : last.time
    guard service.host.now - time < Self.slowClientTimeout else {
      return disconnect("client is not reading replies")
    }
    service.timers.set(&writeStallTimer, in: .seconds(2)) { [self] in
      checkWriteProgress(since: (bytes, time))
    }
  }

  /// Disconnects a client that has stopped within a large request, whose memory other clients need.
  private func checkUploadProgress(in delay: Duration) {
    service.timers.set(&uploadTimer, in: delay) { [self] in
      uploadTimer = nil
      guard connection.incompleteBytes > Self.idleRequestBytesMax else { return }
      let rest = lastReadAt + Self.slowClientTimeout - service.host.now
      guard rest > .zero else { return disconnect("client has stopped sending a large request") }
      checkUploadProgress(in: rest)
    }
  }

  private var undeliveredBytes: Int {
    writeBufferBytes + (context.map { SocketCounters(of: $0.channel).undeliveredBytes } ?? 0)
  }

  private var writeBufferBytes: Int {
    (try? context?.channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    let failure = error as? TLSFailure
    disconnect(failure?.kind == .certificate ? failure?.description : nil)
  }

  func read(context: ChannelHandlerContext) {
    isReadPending = true
    resumeReading()
  }

  /// Performs the postponed read, unless backpressure still applies.
  func resumeReading() {
    guard isReadPending,
      connection.shouldRead(isWritable: isWritable, isBlocked: isBlockedOnStreams)
    else { return }
    isReadPending = false
    context?.read()
  }

  // MARK: Request processing

  /// Executes the state machine's actions until it has to wait or yield the event loop.
  private func process() {
    // A reentrant call can return early, because the outer call's loop picks up the new work.
    guard !isProcessing else { return }
    if !isYielding, service.turns.runNow({ takeTurn() }) { return }
    waitForTurn()
    updateMemoryUsage()
  }

  private func waitForTurn() {
    guard !exchange(&isYielding, with: true) else { return }
    service.turns.enqueue(in: .clients) { [self] in
      isYielding = false
      takeTurn()
    }
  }

  private func takeTurn() {
    isProcessing = true
    connection.beginTurn(batchBytesMax: service.clients.batchBytesMax)
    while executeNextAction() {}
    isProcessing = false
    if pin != nil, !connection.hasUnsentReplies { pin.take()?.release() }
    updateMemoryUsage()
    resumeReading()
  }

  /// Executes one action. Returns `false` if processing must stop for now.
  private func executeNextAction() -> Bool {
    switch connection.next(isWritable: isWritable && !isValuePaused, service.turns) {
    case .send(let chunk): send(chunk)
    case .execute(let batch, let transaction, let ticket):
      let work = batch.isWrite ? ClientOperation.Work.admit(batch) : .read(batch)
      let isLarge = batch.memoryBytes >= ClientOperation.largeBatchBytesMin
      let operation = ClientOperation(work, for: self, ticket, transaction, service)
      if isLarge { service.turns.run(in: .clients, operation.start) } else { operation.start() }
    case .evaluateReplies(let pending, let ticket):
      ClientOperation(.evaluateReplies(pending), for: self, ticket, nil, service).start()
    case .poll(let request, let ticket):
      let poll = StreamPoll(request, ticket, for: self, service)
      self.poll = poll
      poll.start()
      if mustNotBlock { stopWaiting() }
    case .watch(let ticket): ClientOperation(.watch, for: self, ticket, nil, service).start()
    case .loadPart(let reply): loadPartIfWanted(of: reply)
    case .serverRequest(let request, let ticket): startServerRequest(request, ticket)
    case .yield:
      waitForTurn()
      return false
    case .wait: return false
    case .close:
      closeGracefully()
      return false
    }
    return true
  }

  private func send(_ chunk: consuming ByteBuffer) {
    guard let context else { return }
    bytesWrittenSinceSample += chunk.capacity
    sentBytes += chunk.readableBytes
    service.clients.traffic.outputBytes += chunk.readableBytes
    if sampledWriteBufferBytes > 0, coalesced == nil { coalesceUntilDrained(context) }
    if case .some = coalesced, chunk.readableBytes < Self.coalescedBytesMax {
      coalesced!.writeImmutableBuffer(chunk)
      if coalesced!.readableBytes >= Self.coalescedBytesMax { flushCoalesced() }
    } else {
      flushCoalesced()
      // Flushing can reenter this handler.
      context.writeAndFlush(wrapOutboundOut(copy chunk), promise: nil)
    }
    connection.reuse(chunk)
    if connection.isWithinLargeReply { pauseValueIfUnread(context) }
  }

  /// Keeps the rest of a large value out of the write buffer, because many clients can share the
  /// value, and the channel flushes and frees its buffer outside of turns.
  private func pauseValueIfUnread(_ context: ChannelHandlerContext) {
    guard !connection.isInputFull, writeBufferBytes > Self.streamedBytesMax else { return }
    isValuePaused = true
    context.writeAndFlush(wrapOutboundOut(ByteBuffer())).whenComplete { [self] _ in
      isValuePaused = false
      if !connection.isClosed { process() }
    }
  }

  private func coalesceUntilDrained(_ context: ChannelHandlerContext) {
    coalesced = ByteBuffer()
    context.writeAndFlush(wrapOutboundOut(ByteBuffer())).whenComplete { [self] _ in
      flushCoalesced(leaving: nil)
    }
  }

  private func flushCoalesced(leaving next: @autoclosure () -> ByteBuffer? = ByteBuffer()) {
    guard case .some = coalesced, let bytes = exchange(&coalesced, with: next()),
      bytes.readableBytes > 0
    else { return }
    context?.writeAndFlush(wrapOutboundOut(bytes), promise: nil)
  }

  func isWaiting(for ticket: ConnectionStateMachine.Ticket) -> Bool {
    connection.isInFlight(ticket.number)
  }

  /// Takes back the requests at the end of the batch in flight that were not admitted.
  func postpone(_ batch: RequestBatch) { connection.postpone(batch) }

  /// Delivers the result of an operation. Ignores the result if `ticket` is no longer in flight.
  func finish(_ ticket: ConnectionStateMachine.Ticket, _ output: ClientOperation.Output) {
    if let poll, isWaiting(for: ticket), poll.retries(after: output) { return }
    guard connection.finish(ticket.number, output.replies, remainder: output.remainder) else {
      _ = service.clients.charge(-output.reservedBytes, clientTotal: 0)
      return
    }
    chargedBytes += output.reservedBytes
    if output.index > 0 { lastWriteIndex = output.index }
    if let version = output.watchVersion { connection.confirmWatch(at: version) }
    // `ClientService.deliver` has kept the records in the log until now.
    if output.pinIndex < .max {
      exchange(&pin, with: service.log.runtime.pinEntries(from: output.pinIndex))?.release()
    }
    // Cancel the timer, because the client has made progress: the operation that just
    // finished could not have started unless the channel had room for more replies.
    service.timers.cancel(&remainderTimer)
    if case .replies? = output.remainder {
      service.timers.set(&remainderTimer, in: Self.slowClientTimeout) { [self] in
        disconnect("client reads the replies of a long pipeline too slowly")
      }
    }
    resumeProcessing()
  }

  func finish(_ ticket: ConnectionStateMachine.Ticket, _ reply: Reply) {
    if connection.finish(ticket.number, reply) { resumeProcessing() }
  }

  private func resumeProcessing() {
    poll.take()?.cancel()
    if eviction != nil { closeAfterArrivedInput() }
    process()
  }

  func makeReplyBuilder(_ ticket: ConnectionStateMachine.Ticket) -> ReplyBuilder {
    ReplyBuilder(service.clients, ticket.version, nil, clientBytes: chargedBytes)
  }

  // MARK: Streamed replies

  /// Loads the next part of a reply, or waits until the client has read the earlier parts. It does
  /// not wait for a client that is itself waiting to send more of a long pipeline.
  private func loadPartIfWanted(of reply: StreamedReply) {
    guard reply.hasStarted, !connection.isInputFull, writeBufferBytes > Self.streamedBytesMax,
      let context
    else { return loadPart(of: reply) }
    pausedReply = reply
    context.writeAndFlush(wrapOutboundOut(ByteBuffer())).whenComplete { [self] _ in
      service.turns.run(in: .clients) { [self] in if pausedReply === reply { resumeReply() } }
    }
  }

  private func resumeReply() {
    guard let reply = pausedReply.take() else { return }
    loadPart(of: reply)
  }

  /// Reserves the memory for the next part and loads it. Many clients can be woken by the same large
  /// record, so they take turns instead of exceeding the budget.
  private func loadPart(of reply: StreamedReply, waitingSince start: Duration? = nil) {
    guard !connection.isClosed else { return }
    let bytes = reply.preparePart()
    guard service.clients.charge(bytes, clientTotal: chargedBytes + bytes) else {
      _ = service.clients.charge(-bytes, clientTotal: 0)
      let start = start ?? service.host.now
      guard service.host.now < start + Self.slowClientTimeout, !service.log.runtime.isStopped else {
        return disconnect("other clients' unread replies leave no memory for this reply")
      }
      return service.log.runtime.retryLater { [self] in loadPart(of: reply, waitingSince: start) }
    }
    (chargedBytes, reservedPartBytes) = (chargedBytes + bytes, bytes)
    loadReservedPart(of: reply)
  }

  private func loadReservedPart(of reply: StreamedReply) {
    let loader = service.keyspaceServices.loader
    reply.loadPart(using: loader, isWanted: { [self] in !connection.isClosed }) { [self] bodies in
      guard case .failure(let failure) = bodies, failure.cause.code == .trimmed else {
        return service.turns.run(in: .clients) { [self] in addPart(of: reply, bodies) }
      }
      // The pin has yielded or expired.
      service.log.readImmediately { [self] machine in
        let hasMoved = (try? reply.relocatePart(in: machine.get().keyspace)) ?? false
        service.deliver { [self] in
          if hasMoved { loadReservedPart(of: reply) } else { addPart(of: reply, bodies) }
        }
      }
    }
  }

  private func addPart(of reply: StreamedReply, _ bodies: Result<[Bytes], RecordLoader.Failure>) {
    reservedPartBytes = 0
    if reply.hasStarted, service.host.now >= nextPinAdvance {
      nextPinAdvance = service.host.now + .milliseconds(500)
      if let index = connection.firstUnsentIndex { pin?.advance(to: index) }
    }
    switch bodies.flatMap(reply.encodePart) {
    case .success(let part): connection.addPart(part.map { .large($0) }, isLast: reply.isComplete)
    case .failure(let error) where !reply.hasStarted:
      // Clients retry after a failover, but not after a failure of the disk.
      let code = error.cause.code == .stopped ? "UNKNOWNOUTCOME" : "IOERR"
      let text = "\(code) \(reply.describe(error)). Any writes were applied"
      connection.addPart([.small(.error(text), .resp2)], isLast: true)
    // The protocol has no way to end a reply early.
    case .failure(let error): return disconnect(reply.describe(error))
    }
    process()
  }

  // MARK: Blocking commands

  private func startServerRequest(_ request: ServerRequest, _ ticket: ConnectionStateMachine.Ticket)
  {
    switch request {
    case .sentinel(.subscribe(let confirmation)):
      service.sentinel.addSubscriber(self)
      finish(ticket, confirmation)
    case .sentinel(let command):
      // Checking the node's readiness can step the node, which a channel event must not do.
      service.deliver { [self] in
        service.sentinel.execute(command, from: self, ticket, since: service.host.now)
      }
    case .clients(let subcommand): service.execute(subcommand, from: self, ticket)
    case .waitForReplicas(let count, let timeout):
      let deadline = timeout == 0 ? nil : service.host.now + .milliseconds(timeout)
      waitForReplicas(atLeast: count, until: deadline, ticket)
    case .info, .raft: finishInTask(ticket, service.prepare(request))
    }
  }

  /// Implements `WAIT`.
  private func waitForReplicas(
    atLeast count: Int64, until deadline: Duration?, _ ticket: ConnectionStateMachine.Ticket
  ) {
    let replicas = service.replicas(of: lastWriteIndex)
    guard replicas.count < count, replicas.mayGrow, !mustNotBlock, eviction == nil,
      deadline.map({ service.host.now < $0 }) ?? true
    else { return finish(ticket, .integer(replicas.count)) }
    service.log.runtime.retryLater { [self] in
      waitForReplicas(atLeast: count, until: deadline, ticket)
    }
  }

  /// A closing connection must not wait, because the client may be gone.
  private var mustNotBlock: Bool { isDraining || connection.isClosing }

  /// Makes a blocked read reply with what is available now.
  private func stopWaiting() { poll?.end(with: closingReply) }

  /// Computes and encodes a reply off the event loop.
  func finishInTask(
    _ ticket: ConnectionStateMachine.Ticket, _ makeReply: @escaping @Sendable () async -> Reply
  ) {
    Task {
      let reply = OutboundReply(await makeReply(), ticket.version)
      service.deliver { [self] in finish(ticket, ClientOperation.Output(replies: [reply])) }
    }
  }

  // MARK: CLIENT and INFO support

  /// Whether the client waits for records, and so will get those that are added from now on.
  var isBlockedOnStreams: Bool { poll?.blockedSince != nil }
  var user: ClientState.User { connection.client.user ?? .default }
  var age: Duration { service.host.now - connectedAt }
  /// The number of requests processed on this connection.
  var requestCount: UInt64 { connection.requestCount }

  /// Ends a blocked read with an error or as if it had timed out.
  ///
  /// - Returns: `false` if the client was not blocked on streams.
  func unblock(withError: Bool) -> Bool {
    guard let poll, poll.isBlocking else { return false }
    let error = Reply.error("UNBLOCKED client unblocked via CLIENT UNBLOCK")
    poll.end(with: withError ? error : .nullArray)
    return true
  }

  var address: String { context?.channel.remoteAddress.map(Self.format) ?? "" }
  var localAddress: String { context?.channel.localAddress.map(Self.format) ?? "" }

  private static func format(_ address: SocketAddress) -> String {
    "\(address.ipAddress ?? ""):\(address.port ?? 0)"
  }

  /// The line that describes this connection in `CLIENT LIST` and `CLIENT INFO`.
  var infoLine: String {
    let now = service.host.now
    func text(_ bytes: [UInt8]) -> String { String(decoding: bytes, as: UTF8.self) }
    let flags =
      isBlockedOnStreams
      ? "b"
      : connection.client.transaction != nil
        ? "x" : connection.client.readsLocally ? "r" : subscriptions.isEmpty ? "N" : "P"
    return "id=\(id) addr=\(address) laddr=\(localAddress) name=\(text(connection.client.name)) "
      + "age=\(age.components.seconds) "
      + "idle=\((now - lastReadAt).components.seconds) flags=\(flags) db=0 "
      + "multi=\(connection.client.transaction?.count ?? -1) qbuf=\(connection.unparsedBytes) "
      + "tot-mem=\(chargedBytes) user=\(user.rawValue) "
      + "resp=\(connection.client.version.rawValue) "
      + "lib-name=\(text(connection.client.library.name)) "
      + "lib-ver=\(text(connection.client.library.version))"
  }

  // MARK: Sentinel support

  var subscriptions: SentinelSubscriptions { connection.client.subscriptions }

  /// The address to which the client has connected.
  var localEndpoint: SentinelView.Address? {
    guard let address = context?.channel.localAddress, let host = address.ipAddress else {
      return nil
    }
    return address.port.map { (host, $0) }
  }

  /// Sends messages that the client has subscribed to.
  func push(_ messages: Reply) {
    guard !connection.isClosing else { return }
    connection.enqueue(messages)
    process()
  }

  // MARK: Outages

  /// Evicts a connection that predates the outage. A later one may be an operator's, so it stays
  /// until one of its key commands fails. A blocked read fails, because it would miss new records.
  func handle(_ outage: Outage) {
    if connectedAt < outage.start, age >= Self.evictionAgeMin {
      evict(in: outage)
    }
    guard let poll, let since = poll.blockedSince,
      eviction != nil || since <= outage.cutoff
    else { return }
    evict(in: outage)
    poll.end(with: outage.error.reply)
  }

  /// Closes the connection once its requests have their replies, because Sentinel clients look for
  /// another node only then. A `READONLY` connection stays, because it can still read.
  func evict(in outage: Outage) {
    guard eviction == nil, !connection.client.readsLocally else { return }
    eviction = outage
    // Keep reading during an operation, so that the requests that arrive meanwhile get errors too.
    if !connection.isBusy { closeAfterArrivedInput() }
  }

  // MARK: Closing

  /// Closes the connection after the replies to all requests that have reached this host, even if
  /// they have not been read yet.
  private func closeAfterArrivedInput() {
    guard let context, !exchange(&isDraining, with: true) else { return }
    stopWaiting()
    func close() {
      connection.drainAndClose()
      process()
    }
    if let pacer { pacer.afterArrivedInput(of: context.channel, close) } else { close() }
  }

  /// Closes the connection. A blocked read fails, because a null reply would look like a timeout.
  func shutDown() {
    closingReply = .error("CLUSTERDOWN the node is shutting down; resume on another node")
    closeAfterArrivedInput()
  }

  /// Discards unprocessed requests and closes the connection after sending the pending replies.
  func closeAfterReplies() { connection.closeAfterReplies() }

  /// Closes the connection once the channel has flushed its write buffer.
  private func closeGracefully() {
    guard let context else { return }
    flushCoalesced()
    checkWriteProgress()
    // Half-close if the client may still be sending. A full close with unread input resets the
    // connection, which discards undelivered replies.
    flushAndClose(context, mode: isInputClosed ? .all : .output)
  }

  private func flushAndClose(_ context: ChannelHandlerContext, mode: CloseMode) {
    context.writeAndFlush(wrapOutboundOut(ByteBuffer())).assumeIsolated().whenComplete { _ in
      context.close(mode: mode, promise: nil)
      if mode == .output, context.channel.isActive { self.linger() }
    }
  }

  /// Closes a half-closed connection, but only once the kernel has delivered the replies.
  private func linger() {
    service.timers.set(&lingerTimer, in: Self.lingerTimeout) { [self] in
      if undeliveredBytes > 0 { linger() } else { disconnect() }
    }
  }

  /// Closes the connection immediately. Logs a warning if `reason` is given.
  func disconnect(_ reason: String? = nil) {
    if let reason {
      service.logger.warning(
        "disconnecting client", metadata: ["address": "\(address)", "reason": "\(reason)"])
    }
    // With TLS, the channel stays active while it waits for the client's last message.
    abandonRequests()
    context?.close(promise: nil)
  }

  /// Reports this client's memory use to the registry and disconnects the client if it is over
  /// budget.
  private func updateMemoryUsage() {
    guard let connectionBytes = connection.memoryBytes else { return }
    // Querying the size of the write buffer is slow. Skip the query if the buffer was empty at the
    // last sample and few bytes have been written since.
    if sampledWriteBufferBytes > 0 || bytesWrittenSinceSample >= Self.sampleIntervalBytes {
      (sampledWriteBufferBytes, bytesWrittenSinceSample) = (writeBufferBytes, 0)
      guard
        sampledWriteBufferBytes <= Self.unauthenticatedBytesMax || connection.client.isAuthenticated
      else { return disconnect("unauthenticated client is not reading replies") }
      if sampledWriteBufferBytes == 0 {
        service.timers.cancel(&writeStallTimer)
      } else if writeStallTimer == nil {
        checkWriteProgress()
      }
    }
    // No event reports that the write buffer has drained, and an idle client must not stay charged.
    if sampledWriteBufferBytes > 0, sampleTimer == nil {
      service.timers.set(&sampleTimer, in: .milliseconds(50)) { [self] in
        sampleTimer = nil
        updateMemoryUsage()
      }
    }
    if connectionBytes > Self.idleRequestBytesMax, uploadTimer == nil {
      checkUploadProgress(in: Self.slowClientTimeout)
    }
    let total = connectionBytes + sampledWriteBufferBytes + reservedPartBytes
    let delta = total - chargedBytes
    chargedBytes = total
    if !service.clients.charge(delta, clientTotal: total) {
      disconnect("total client memory exceeds the limit of \(service.options.memoryBytesMax) bytes")
    }
  }
}
