import DequeModule
package import NIOCore
package import RaftRuntime

/// Passes a connection's input to its pipeline in the turns of a `TurnScheduler`, and stops reading
/// while input waits for a turn.
///
/// Add this handler first, so that the turns include TLS. Input that is still waiting when the
/// connection closes is dropped, but a half-close is delivered after the input.
package final class ReadPacer: ChannelDuplexHandler {
  package typealias InboundIn = ByteBuffer
  package typealias InboundOut = ByteBuffer
  package typealias OutboundIn = ByteBuffer

  private let turns: TurnScheduler
  private(set) var queue: TurnScheduler.Queue
  /// The size of the largest read. SwiftNIO keeps a buffer of that size until the connection closes.
  private let readBytes: Int
  private var held = Deque<ByteBuffer>()
  private var isWaiting = false
  private var isReadPending = false
  private var isHalfClosePending = false
  private var passedBytes = 0
  /// The value of `passedBytes` for which `afterArrivedInput` waits, and its completion.
  private var mark: (bytes: Int, completion: () -> Void)?

  /// The limit on `TurnScheduler.heldBytes`, apart from one read per connection.
  private static let heldBytesMax = 16 << 20

  package init(_ turns: TurnScheduler, queue: TurnScheduler.Queue, readBytes: Int = 4 << 10) {
    (self.turns, self.queue, self.readBytes) = (turns, queue, readBytes)
  }

  /// The most input to pass on at once. A Redis connection can pause within its input, but the
  /// others process all of it immediately.
  private var pieceBytes: Int {
    switch queue {
    case .clients: 64 << 10
    case .members: 16 << 10
    default: 4 << 10
    }
  }

  package func handlerAdded(context: ChannelHandlerContext) {
    limitReads(of: context.channel, count: 1, bytes: readBytes)
  }

  /// Moves a connection whose handshake has finished to another queue. A member also reads more at a
  /// time, and starts a turn without waiting.
  package func promote(_ channel: any Channel, to queue: TurnScheduler.Queue) {
    self.queue = queue
    if queue == .members { limitReads(of: channel, count: 4, bytes: 1 << 20) }
  }

  /// Calls `completion` once the input that has arrived so far has been passed on, including the
  /// input in the socket. Does not call it if the input ends or the channel closes first.
  package func afterArrivedInput(of channel: any Channel, _ completion: @escaping () -> Void) {
    let heldEnd = held.reduce(passedBytes) { $0 + $1.readableBytes }
    let bytes = max(heldEnd, SocketCounters(of: channel).receivedBytes)
    if bytes > passedBytes { mark = (bytes, completion) } else { completion() }
  }

  private func limitReads(of channel: any Channel, count: UInt, bytes: Int) {
    let allocator = AdaptiveRecvByteBufferAllocator(minimum: 1024, initial: 4096, maximum: bytes)
    // Setting an option fails only if the channel has closed.
    try? channel.syncOptions?.setOption(.maxMessagesPerRead, value: count)
    try? channel.syncOptions?.setOption(.recvAllocator, value: allocator)
  }

  package func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    let bytes = unwrapInboundIn(data)
    turns.heldBytes += bytes.readableBytes
    held.append(bytes)
    // SwiftNIO reads a half-closed socket to its end, even if no read was requested.
    // Only closing it stops that.
    guard turns.heldBytes > Self.heldBytesMax, held.count > 2, queue != .members else { return }
    while let bytes = held.popFirst() { turns.heldBytes -= bytes.readableBytes }
    context.close(promise: nil)
  }

  package func channelReadComplete(context: ChannelHandlerContext) {
    guard !isWaiting else { return }
    if !turns.runNow(isUrgent: queue == .members, { takeTurn(context) }) { waitForTurn(context) }
  }

  package func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
    guard isWaiting, case ChannelEvent.inputClosed? = event as? ChannelEvent else {
      return context.fireUserInboundEventTriggered(event)
    }
    isHalfClosePending = true
  }

  package func channelInactive(context: ChannelHandlerContext) {
    while let bytes = held.popFirst() { turns.heldBytes -= bytes.readableBytes }
    mark = nil
    context.fireChannelInactive()
  }

  package func read(context: ChannelHandlerContext) {
    if isWaiting { isReadPending = true } else { context.read() }
  }

  private func waitForTurn(_ context: ChannelHandlerContext) {
    isWaiting = true
    turns.enqueue(in: queue) { [self] in if context.channel.isActive { takeTurn(context) } }
  }

  private func takeTurn(_ context: ChannelHandlerContext) {
    repeat { passPiece(context) } while !held.isEmpty && !turns.isTurnOver
    context.fireChannelReadComplete()
    if let bytes = mark?.bytes, passedBytes >= bytes { mark.take()?.completion() }
    guard held.isEmpty else { return waitForTurn(context) }
    isWaiting = false
    if exchange(&isHalfClosePending, with: false) {
      context.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
    }
    if exchange(&isReadPending, with: false) { context.read() }
  }

  private func passPiece(_ context: ChannelHandlerContext) {
    guard var piece = held.popFirst() else { return }
    if piece.readableBytes > pieceBytes, let first = piece.readSlice(length: pieceBytes) {
      held.prepend(exchange(&piece, with: first))
    }
    turns.heldBytes -= piece.readableBytes
    passedBytes += piece.readableBytes
    // The loop reads from all ready sockets at once. Counting that work limits the number of
    // sockets that one slice lets read again.
    if queue != .members { turns.charge(.nanoseconds(piece.readableBytes)) }
    context.fireChannelRead(wrapInboundOut(piece))
  }
}
