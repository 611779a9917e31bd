import LogFormat
import Logging
import NIOCore
import RESPCodec
import RESPKeyspace
import RaftLog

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

  /// The blocking command that the client is waiting on.
  private enum BlockedState {
    case none
    /// `XREAD BLOCK`, with its timer once started. A timeout of zero waits indefinitely.
    case entries(
      ConnectionStateMachine.Ticket, BlockedReader, patience: Int64, Scheduled<Void>? = nil)
    /// `WAIT`, with the task that polls the replication progress.
    case copies(Task<Void, Never>)
  }

  let id: UInt64
  private let service: ClientService
  private var context: ChannelHandlerContext?
  private var conversation: ConnectionStateMachine
  private var vigil = BlockedState.none
  private var isProceeding = false
  /// Whether the handler has yielded the event loop and is scheduled to resume.
  private var isPausing = false
  /// Whether the client has half-closed the connection.
  private var isInputClosed = false
  /// The channel's writability, cached because querying the channel is slower.
  private var isWritable = true
  /// Whether a channel read has been postponed to apply backpressure.
  private var isReadHeld = false
  /// The size of the channel's write buffer when it was last sampled.
  private var unreadBytes = 0
  private var givenBytes = 0
  /// The bytes currently charged to this client in the shared memory budget.
  private var heldBytes = 0
  /// Disconnects the client if the channel is unwritable and its write buffer stops shrinking.
  private var writeStallTimer: Scheduled<Void>?
  /// Disconnects the client if it is too slow to read its final replies, or if it stalls while
  /// deferred replies hold a copy of the keyspace.
  private var drainTimer: Scheduled<Void>?
  /// The log index of this client's latest write, for `WAIT`.
  private var lastWrite: LogIndex = 0
  private let since: Duration
  private var lastSeen: Duration

  /// The idle time before TCP keepalive probes start.
  static let silenceSeconds: SocketOptionValue = 300
  /// The watermarks are high because some clients send an entire long pipeline before they read.
  static let unsentBytes = ChannelOptions.Types.WriteBufferWaterMark(low: 16 << 20, high: 64 << 20)
  /// The timeout of `writeStallTimer` and `drainTimer`.
  private static let patience = TimeAmount.seconds(60)
  /// How long to wait for the client to close the connection after the server half-closes it.
  private static let farewell = TimeAmount.seconds(2)
  /// The number of bytes that may be written before the write buffer is sampled again.
  private static let looseBytes = 4 << 10

  init(_ id: UInt64, _ service: ClientService) {
    self.id = id
    self.service = service
    conversation = ConnectionStateMachine(ClientState(id: id, service.settings), service.encoder)
    since = service.host.now
    lastSeen = since
  }

  // MARK: Channel events

  func handlerAdded(context: ChannelHandlerContext) { self.context = context }
  func handlerRemoved(context: ChannelHandlerContext) {
    self.context = nil
    isWritable = false
  }

  func channelActive(context: ChannelHandlerContext) {
    service.clients.came(self)
    guard service.isFull else { return }
    conversation.add(.error("ERR max number of clients reached"))
    conversation.leave()
    proceed()
  }

  func channelInactive(context: ChannelHandlerContext) {
    stopWaiting()
    writeStallTimer?.cancel()
    drainTimer?.cancel()
    conversation.abandon()
    _ = service.clients.hold(-heldBytes, of: 0)
    heldBytes = 0
    service.clients.left(self)
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    conversation.hear(unwrapInboundIn(data))
  }

  func channelReadComplete(context: ChannelHandlerContext) {
    lastSeen = service.host.now
    proceed()
  }

  func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
    guard case ChannelEvent.inputClosed? = event as? ChannelEvent else {
      return context.fireUserInboundEventTriggered(event)
    }
    // The client will send no more requests, but may still be reading replies.
    isInputClosed = true
    if conversation.isOver { return context.close(promise: nil) }
    dismiss()
  }

  func channelWritabilityChanged(context: ChannelHandlerContext) {
    writeStallTimer?.cancel()
    writeStallTimer = nil
    isWritable = context.channel.isWritable
    if isWritable { proceed() } else { waitForReader(left: .max) }
  }

  /// Disconnects the client unless the write buffer has shrunk, then schedules the next check.
  private func waitForReader(left: Int) {
    let currentBytes = unsent
    guard currentBytes < left else { return cutOff("client is not reading replies") }
    writeStallTimer = context?.eventLoop.scheduleTask(in: Self.patience) { [self] in
      waitForReader(left: currentBytes)
    }
  }

  private var unsent: Int {
    (try? context?.channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) { cutOff() }

  func read(context: ChannelHandlerContext) {
    if conversation.wantsMore(isWritable: isWritable) { context.read() } else { isReadHeld = true }
  }

  // MARK: Request processing

  /// Executes the state machine's actions until it has to wait or yield the event loop.
  private func proceed() {
    // A reentrant call can return early, because the outer call's loop picks up the new work.
    guard !isProceeding, !isPausing else { return }
    isProceeding = true
    conversation.beginTurn()
    while takeStep() {}
    isProceeding = false
    account()
    if isReadHeld, conversation.wantsMore(isWritable: isWritable) {
      isReadHeld = false
      context?.read()
    }
  }

  /// Executes one action. Returns `false` if processing must stop for now.
  private func takeStep() -> Bool {
    switch conversation.next(isWritable: isWritable) {
    case .send(let chunk): send(chunk)
    case .run(let batch, let transaction, let ticket):
      let work =
        batch.isWrite
        ? ClientOperation.Work.write(
          batch.entry(at: service.host.timeOfDay), count: batch.requests.count)
        : .read(batch)
      ClientOperation(work, of: self, ticket, transaction, service).begin()
    case .lookUp(let pending, let ticket):
      ClientOperation(.lookUp(pending), of: self, ticket, nil, service).begin()
    case .follow(let read, let ticket): follow(read, ticket)
    case .ask(let request, let ticket): ask(request, ticket)
    case .tell(let subcommand): conversation.add(service.answer(subcommand, of: self))
    case .pause:
      isPausing = true
      service.host.execute { [self] in
        isPausing = false
        proceed()
      }
      return false
    case .wait: return false
    case .end:
      end()
      return false
    }
    return true
  }

  private func send(_ chunk: consuming ByteBuffer) {
    guard let context else { return }
    givenBytes += chunk.readableBytes
    // Flushing can reenter this handler.
    context.writeAndFlush(wrapOutboundOut(copy chunk), promise: nil)
    conversation.reuse(chunk)
  }

  func isWaiting(for ticket: ConnectionStateMachine.Ticket) -> Bool {
    conversation.isUnderWay(ticket.number)
  }

  /// Delivers the result of an operation. Ignores the result if `ticket` is no longer in flight.
  func finish(_ ticket: ConnectionStateMachine.Ticket, _ output: ClientOperation.Outcome) {
    guard conversation.finish(ticket.number, output.answers, rest: output.rest) else { return }
    if output.index > 0 { lastWrite = output.index }
    // The client has read enough of the earlier replies for this operation to run.
    drainTimer?.cancel()
    drainTimer = nil
    if case .replies? = output.rest {
      drainTimer = context?.eventLoop.scheduleTask(in: Self.patience) { [self] in
        cutOff("client is not reading replies")
      }
    }
    goOn()
  }

  private func finish(_ ticket: ConnectionStateMachine.Ticket, _ reply: Reply) {
    if conversation.finish(ticket.number, reply) { goOn() }
  }

  private func goOn() {
    stopWaiting()
    proceed()
  }

  // MARK: Blocking commands

  private func follow(_ read: StreamRead, _ ticket: ConnectionStateMachine.Ticket) {
    let host = service.host
    let reader = BlockedReader { reply in
      let output = ClientOperation.Outcome(answers: [OutboundReply(reply, ticket.version)])
      host.execute { [self] in finish(ticket, output) }
    }
    vigil = .entries(ticket, reader, patience: read.patience ?? 0)
    ClientOperation(.follow(read, reader), of: self, ticket, nil, service).begin()
  }

  /// Starts the `XREAD BLOCK` timeout once the reader is registered.
  ///
  /// Starting it earlier could send an empty reply before the streams have been checked.
  func isFollowed(_ ticket: ConnectionStateMachine.Ticket) {
    guard isWaiting(for: ticket), case .entries(_, let reader, let timeout, _) = vigil,
      timeout > 0
    else { return }
    let timer = context?.eventLoop.scheduleTask(in: .milliseconds(timeout)) { [self] in
      finish(ticket, .nullArray)
    }
    vigil = .entries(ticket, reader, patience: timeout, timer)
  }

  private func ask(_ request: ServerRequest, _ ticket: ConnectionStateMachine.Ticket) {
    let (service, writeIndex) = (service, lastWrite)
    let task = Task {
      let reply = await service.answer(request, lastWrite: writeIndex)
      service.host.execute { [self] in finish(ticket, reply) }
    }
    // Only `WAIT` can block indefinitely. Other requests run to completion even after a half-close.
    guard case .copies = request else { return }
    vigil = .copies(task)
    // Do not block a connection that is closing.
    if conversation.isLeaving { task.cancel() }
  }

  private func stopWaiting() {
    switch vigil {
    case .none: return
    case .copies(let task): task.cancel()
    case .entries(_, let reader, _, let timer):
      reader.leave()
      timer?.cancel()
    }
    vigil = .none
  }

  // MARK: CLIENT and INFO support

  var isFollowing: Bool { if case .entries = vigil { true } else { false } }
  /// The number of requests processed on this connection.
  var requests: UInt64 { conversation.requests }

  /// Ends a pending `XREAD BLOCK` with an error or as if it had timed out.
  ///
  /// - Returns: `false` if the client was not blocked on streams.
  func unblock(withError: Bool) -> Bool {
    guard case .entries(let ticket, _, _, _) = vigil else { return false }
    let error = Reply.error("UNBLOCKED client unblocked via CLIENT UNBLOCK")
    finish(ticket, withError ? error : .nullArray)
    return true
  }

  var address: String { context?.channel.remoteAddress.map(Self.text) ?? "" }
  var localAddress: String { context?.channel.localAddress.map(Self.text) ?? "" }

  private static func text(_ address: SocketAddress) -> String {
    "\(address.ipAddress ?? ""):\(address.port ?? 0)"
  }

  /// The line that describes this connection in `CLIENT LIST` and `CLIENT INFO`.
  var line: String {
    let now = service.host.now
    func text(_ bytes: [UInt8]) -> String { String(decoding: bytes, as: UTF8.self) }
    let flags =
      isFollowing
      ? "b"
      : conversation.session.transaction != nil
        ? "x" : conversation.session.readsLocally ? "r" : "N"
    return "id=\(id) addr=\(address) laddr=\(localAddress) name=\(text(conversation.session.name)) "
      + "age=\((now - since).components.seconds) "
      + "idle=\((now - lastSeen).components.seconds) flags=\(flags) db=0 "
      + "multi=\(conversation.session.transaction?.count ?? -1) qbuf=\(conversation.waitingBytes) "
      + "tot-mem=\(heldBytes) user=default resp=\(conversation.session.version.rawValue) "
      + "lib-name=\(text(conversation.session.library.name)) "
      + "lib-ver=\(text(conversation.session.library.version))"
  }

  // MARK: Closing

  /// Processes the requests already received, then closes the connection.
  func dismiss() {
    conversation.dismiss()
    // End blocking commands now, because they might never complete.
    if case .copies(let task) = vigil { task.cancel() }
    if !unblock(withError: false) { proceed() }
  }

  /// Discards unprocessed requests and closes the connection after sending the pending replies.
  func leave() { conversation.leave() }

  /// Closes the connection once the channel has flushed its write buffer.
  private func end() {
    guard let context else { return }
    drainTimer?.cancel()
    drainTimer = context.eventLoop.scheduleTask(in: Self.patience) { [self] in
      cutOff("client is not reading its final replies")
    }
    // Half-close if the client may still be sending. A full close with unread input resets the
    // connection, which discards undelivered replies.
    closeAfterLast(context, mode: isInputClosed ? .all : .output)
  }

  private func closeAfterLast(_ context: ChannelHandlerContext, mode: CloseMode) {
    let loop = context.eventLoop.assumeIsolated()
    context.writeAndFlush(wrapOutboundOut(ByteBuffer())).assumeIsolated().whenComplete { _ in
      context.close(mode: mode, promise: nil)
      if mode == .output {
        loop.scheduleTask(in: Self.farewell) { context.close(promise: nil) }
      }
    }
  }

  /// Closes the connection immediately. Logs a warning if `reason` is given.
  func cutOff(_ reason: String? = nil) {
    if let reason {
      service.logger.warning(
        "disconnecting client", metadata: ["address": "\(address)", "reason": "\(reason)"])
    }
    context?.close(promise: nil)
  }

  /// Reports this client's memory use to the registry and disconnects the client if it is over
  /// budget.
  private func account() {
    guard let connectionBytes = conversation.heldBytes else { return }
    // Sampling the write buffer is not worth its cost after only a few small writes.
    if unreadBytes > 0 || givenBytes >= Self.looseBytes {
      (unreadBytes, givenBytes) = (unsent, 0)
    }
    let total = connectionBytes + unreadBytes
    let delta = total - heldBytes
    heldBytes = total
    if !service.clients.hold(delta, of: total) {
      cutOff("total client memory exceeds the limit of \(service.settings.heldBytesMax) bytes")
    }
  }
}
