// ClientHandler: the connection of a client, whose conversation it carries to the node and back.
//
// What must always hold: a client that takes nothing of what it is told for a while has to go, and so does whoever makes the
// server keep too much; whatever it waited for is let go with it.

import LogFormat
import Logging
import NIOCore
import RESPCodec
import RESPKeyspace
import RaftLog

/// Touched on its event loop only.
final class ClientHandler: ChannelDuplexHandler, @unchecked Sendable {
  typealias InboundIn = ByteBuffer
  typealias OutboundIn = ByteBuffer
  typealias OutboundOut = ByteBuffer

  /// What the client waits for without an end, or for as long as it said.
  private enum BlockedState {
    case none
    /// Entries of streams, for so many milliseconds at most, or 0.
    case entries(
      ConnectionStateMachine.Ticket, BlockedReader, patience: Int64, Scheduled<Void>? = nil)
    /// Copies of what it has written.
    case copies(Task<Void, Never>)
  }

  let id: UInt64
  private let service: ClientService
  private var context: ChannelHandlerContext?
  private var conversation: ConnectionStateMachine
  private var vigil = BlockedState.none
  private var isProceeding = false
  /// Others have their turn, and it comes back by itself.
  private var isPausing = false
  /// The client has said everything.
  private var isInputClosed = false
  /// What the channel said last: to ask it takes longer than to be told.
  private var isWritable = true
  private var isReadHeld = false
  /// What the system had not taken when that was last looked at, and what it was given since.
  private var (unreadBytes, givenBytes) = (0, 0)
  private var heldBytes = 0
  /// Ends the connection of a client that reads nothing.
  private var writeStallTimer: Scheduled<Void>?
  /// Ends the connection of a client that does not take answers from which a copy of the keys is held.
  private var drainTimer: Scheduled<Void>?
  /// The last entry that this client has written.
  private var lastWrite: LogIndex = 0
  private let since: Duration
  private var lastSeen: Duration

  /// When the system asks whether a client that says nothing is there.
  static let silenceSeconds: SocketOptionValue = 300
  /// Replies that may wait for a client: some send all of a long pipeline before they read.
  static let unsentBytes = ChannelOptions.Types.WriteBufferWaterMark(low: 16 << 20, high: 64 << 20)
  /// A client may take so long to read something of what it is sent, once that is much.
  private static let patience = TimeAmount.seconds(60)
  /// And so long to close its side once ours is closed.
  private static let farewell = TimeAmount.seconds(2)
  /// What may be on its way to a client without being counted.
  private static let looseBytes = 4 << 10

  init(_ id: UInt64, _ service: ClientService) {
    self.id = id
    self.service = service
    conversation = ConnectionStateMachine(ClientState(id: id, service.settings), service.encoder)
    since = service.host.now
    lastSeen = since
  }

  // MARK: The channel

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
    // It has said all that it had to say, and may still listen.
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

  /// Ends the connection of a client that reads nothing for a while.
  private func waitForReader(left: Int) {
    let unsent = unsent
    guard unsent < left else { return cutOff("it does not read its replies") }
    writeStallTimer = context?.eventLoop.scheduleTask(in: Self.patience) { [self] in
      waitForReader(left: unsent)
    }
  }

  private var unsent: Int {
    (try? context?.channel.syncOptions?.getOption(.bufferedWritableBytes)) ?? 0
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) { cutOff() }

  func read(context: ChannelHandlerContext) {
    if conversation.wantsMore(isWritable: isWritable) { context.read() } else { isReadHeld = true }
  }

  // MARK: The conversation

  /// Does what there is to do for the client, as far as it is its turn.
  private func proceed() {
    // What this brings about is looked at before it ends.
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

  /// - Returns: false where there is nothing more to do now.
  private func takeStep() -> Bool {
    switch conversation.next(isWritable: isWritable) {
    case .send(let piece): send(piece)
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
    case .ask(let question, let ticket): ask(question, ticket)
    case .tell(let question): conversation.add(service.answer(question, of: self))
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

  private func send(_ piece: consuming ByteBuffer) {
    guard let context else { return }
    givenBytes += piece.readableBytes
    // This may lead back here.
    context.writeAndFlush(wrapOutboundOut(copy piece), promise: nil)
    conversation.reuse(piece)
  }

  func isWaiting(for ticket: ConnectionStateMachine.Ticket) -> Bool {
    conversation.isUnderWay(ticket.number)
  }

  /// An errand is done; only the one that is under way counts.
  func finish(_ ticket: ConnectionStateMachine.Ticket, _ outcome: ClientOperation.Outcome) {
    guard conversation.finish(ticket.number, outcome.answers, rest: outcome.rest) else { return }
    if outcome.index > 0 { lastWrite = outcome.index }
    // It has taken what came before this.
    drainTimer?.cancel()
    drainTimer = nil
    if case .replies? = outcome.rest {
      drainTimer = context?.eventLoop.scheduleTask(in: Self.patience) { [self] in
        cutOff("it does not read its replies")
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

  // MARK: What is waited for

  private func follow(_ read: StreamRead, _ ticket: ConnectionStateMachine.Ticket) {
    let host = service.host
    let follower = BlockedReader { reply in
      let outcome = ClientOperation.Outcome(answers: [OutboundReply(reply, ticket.version)])
      host.execute { [self] in finish(ticket, outcome) }
    }
    vigil = .entries(ticket, follower, patience: read.patience ?? 0)
    ClientOperation(.follow(read, follower), of: self, ticket, nil, service).begin()
  }

  /// Somebody has looked, and will be told of what comes. Nobody hears before that there is nothing.
  func isFollowed(_ ticket: ConnectionStateMachine.Ticket) {
    guard isWaiting(for: ticket), case .entries(_, let follower, let patience, _) = vigil,
      patience > 0
    else { return }
    let timer = context?.eventLoop.scheduleTask(in: .milliseconds(patience)) { [self] in
      finish(ticket, .nullArray)
    }
    vigil = .entries(ticket, follower, patience: patience, timer)
  }

  private func ask(_ question: ServerRequest, _ ticket: ConnectionStateMachine.Ticket) {
    let (service, last) = (service, lastWrite)
    let task = Task {
      let reply = await service.answer(question, lastWrite: last)
      service.host.execute { [self] in finish(ticket, reply) }
    }
    // Everything else has its answer soon, also for a client that says nothing more.
    guard case .copies = question else { return }
    vigil = .copies(task)
    // Nobody waits without an end with a client that is on its way.
    if conversation.isLeaving { task.cancel() }
  }

  private func stopWaiting() {
    switch vigil {
    case .none: return
    case .copies(let task): task.cancel()
    case .entries(_, let follower, _, let timer):
      follower.leave()
      timer?.cancel()
    }
    vigil = .none
  }

  // MARK: What others see and do

  var isFollowing: Bool { if case .entries = vigil { true } else { false } }
  /// Requests so far.
  var requests: UInt64 { conversation.requests }

  /// It waits no longer for entries of streams.
  ///
  /// - Returns: false if it did not.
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

  /// As CLIENT LIST has it.
  var line: String {
    let now = service.host.now
    func text(_ bytes: [UInt8]) -> String { String(decoding: bytes, as: UTF8.self) }
    let flags =
      isFollowing
      ? "b"
      : conversation.session.transaction != nil
        ? "x" : conversation.session.readsLocally ? "r" : "N"
    return "id=\(id) addr=\(address) laddr=\(localAddress) name=\(text(conversation.session.name)) "
      + "age=\((now - since).components.seconds) idle=\((now - lastSeen).components.seconds) "
      + "flags=\(flags) db=0 multi=\(conversation.session.transaction?.count ?? -1) qbuf=\(conversation.waitingBytes) "
      + "tot-mem=\(heldBytes) user=default resp=\(conversation.session.version.rawValue) "
      + "lib-name=\(text(conversation.session.library.name)) lib-ver=\(text(conversation.session.library.version))"
  }

  // MARK: The end

  /// Answers what has arrived, and ends the connection.
  func dismiss() {
    conversation.dismiss()
    // What may never come is not waited for.
    if case .copies(let task) = vigil { task.cancel() }
    if !unblock(withError: false) { proceed() }
  }

  /// Takes nothing more, and ends behind the last answer.
  func leave() { conversation.leave() }

  /// Ends the connection behind what was said.
  private func end() {
    guard let context else { return }
    drainTimer?.cancel()
    drainTimer = context.eventLoop.scheduleTask(in: Self.patience) { [self] in
      cutOff("it does not read its last replies")
    }
    // Closing both ways while something arrives would have the system throw away what was said.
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

  /// Ends the connection at once.
  func cutOff(_ reason: String? = nil) {
    if let reason {
      service.logger.warning(
        "cut off a client", metadata: ["address": "\(address)", "reason": "\(reason)"])
    }
    context?.close(promise: nil)
  }

  /// Tells how much is held for this client. A little that it has not taken is not worth the look.
  private func account() {
    guard let kept = conversation.heldBytes else { return }
    if unreadBytes > 0 || givenBytes >= Self.looseBytes {
      (unreadBytes, givenBytes) = (unsent, 0)
    }
    let now = kept + unreadBytes
    let change = now - heldBytes
    heldBytes = now
    if !service.clients.hold(change, of: now) {
      cutOff(
        "all clients together have the server keep more than \(service.settings.heldBytesMax) bytes"
      )
    }
  }
}
