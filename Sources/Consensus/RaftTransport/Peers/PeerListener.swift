import LogBuffers
import LogFormat
package import Logging
package import NIOCore
import NIOPosix
import Raft
import RaftNode
package import RaftRuntime

/// Accepts the connections on which peers send packets to this node.
///
/// Invariants:
/// - A peer must complete the handshake within five seconds, and before it sends a packet.
/// - The sender ID of every packet matches the handshake.
/// - A peer that violates the protocol is sent the reason and disconnected.
/// - Non-members cannot displace members, and `LargeFrameLimiter` bounds their memory use.
/// - All state is confined to the event loop.
package final class PeerListener: @unchecked Sendable {
  private static let backlog: Int32 = 64

  private let logger: Logger
  private weak var delegate: (any PeerDelegate)?
  private let encryption: ServerTLS?
  private let guestsMax: Int
  /// The open connections, oldest first.
  private var guests: [InboundConnection] = []
  private lazy var line = LargeFrameLimiter { [weak self] in self?.isMember($0) ?? false }
  /// The time at which each recent rejection was logged.
  private var told: [String: NIODeadline] = [:]
  private static let toldMax = 100
  /// Allows a peer to reconnect before its old connection is known to be dead. The limit is low
  /// because each connection can buffer a large frame.
  private static let connectionsMax = 2

  /// The default for `connectionsMax` exceeds the size of any cluster, but leaves half of the usual
  /// 1,024 file descriptors for the log.
  package init(
    logger: Logger, delegate: any PeerDelegate, encryption: ServerTLS? = nil, guestsMax: Int = 512
  ) {
    self.logger = logger
    self.delegate = delegate
    self.encryption = encryption
    self.guestsMax = guestsMax
  }

  func listen(on address: PeerAddress, loop: any EventLoop) -> EventLoopFuture<any Channel> {
    ServerBootstrap(group: loop, childGroup: loop)
      .serverChannelOption(.backlog, value: Self.backlog)
      .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
      .serverChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.pipeline.syncOperations.addHandler(AcceptBackoffHandler())
        }
      }
      .childChannelOption(.tcpOption(.tcp_nodelay), value: 1)
      .childChannelOption(.socketOption(.so_keepalive), value: 1)
      .childChannelOption(
        .recvAllocator,
        value: AdaptiveRecvByteBufferAllocator(minimum: 1024, initial: 2048, maximum: 1 << 20)
      )
      .childChannelOption(TCPKeepalive.option, value: TCPKeepalive.limit)
      .childChannelOption(TCPKeepalive.idle, value: TCPKeepalive.seconds)
      .childChannelOption(TCPKeepalive.interval, value: TCPKeepalive.seconds)
      .childChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture { try self.receive(channel) }
      }
      .bind(host: address.host, port: address.port)
  }

  /// Registers an accepted connection and sets up its pipeline.
  ///
  /// - Throws: `FrameError` if the connection limit is reached and all connections belong to
  ///   members.
  package func receive(_ channel: any Channel) throws {
    guard let delegate, makesRoom() else { throw FrameError(reason: "too many connections") }
    let connection = InboundConnection(channel)
    guests.append(connection)
    channel.closeFuture.assumeIsolated().whenComplete { [self] _ in left(connection) }
    try encryption?.take(channel, from: .peers)
    let decoder = FrameDecoder(isGreeted: { connection.hello != nil }) { [weak self] in
      self?.isArriving(from: connection)
    }
    try channel.pipeline.syncOperations.addHandlers(
      ByteToMessageHandler(decoder), PeerHandler(connection, self, delegate, logger))
  }

  /// Evicts the oldest non-member if the connection limit is reached. Returns false if the limit is
  /// reached and there is no non-member.
  private func makesRoom() -> Bool {
    if guests.count < guestsMax { return true }
    guard let nonMember = guests.first(where: { !isMember($0) }) else { return false }
    guests.removeAll { $0 === nonMember }
    nonMember.channel.close(promise: nil)
    return true
  }

  private func isMember(_ connection: InboundConnection) -> Bool {
    guard let hello = connection.hello else { return false }
    return delegate?.isMember(hello.identity) ?? false
  }

  /// Handles progress on a large frame. Non-members are limited rather than rejected, because a
  /// lagging node's configuration may not include the current leader.
  private func isArriving(from connection: InboundConnection) {
    line.wait(connection)
    if let peer = connection.peerToHear() {
      delegate?.receivedPartialFrame(peer.id, from: peer.incarnation)
    }
  }

  fileprivate func hasArrived(from connection: InboundConnection) { line.leave(connection) }

  /// Limits each distinct rejection to one log message per minute, because peers keep retrying.
  fileprivate func isNews(_ rejection: String) -> Bool {
    let now = NIODeadline.now()
    told = told.filter { now - $0.value < .minutes(1) }
    // Bound the table, because a peer can provoke any number of distinct reasons.
    guard told[rejection] == nil, told.count < Self.toldMax else { return false }
    told[rejection] = now
    return true
  }

  /// Closes the oldest connections from the same incarnation if it has too many.
  fileprivate func speaks(_ connection: InboundConnection) {
    let duplicates = guests.filter { $0.incarnation == connection.incarnation }
    for old in duplicates.dropLast(Self.connectionsMax) { old.channel.close(promise: nil) }
  }

  /// Unregisters a closed connection.
  ///
  /// - Returns: True if no other connection from the same incarnation remains.
  @discardableResult
  fileprivate func left(_ connection: InboundConnection) -> Bool {
    guests.removeAll { $0 === connection }
    line.leave(connection)
    return !guests.contains { $0.incarnation == connection.incarnation }
  }
}

/// Handles the handshake and the packets of one inbound connection.
private final class PeerHandler: ChannelInboundHandler {
  typealias InboundIn = PeerFrame
  typealias OutboundOut = ByteBuffer

  private let guest: InboundConnection
  private let listener: PeerListener
  private let logger: Logger
  private weak var delegate: (any PeerDelegate)?
  private var patience: Scheduled<Void>?
  /// Set to ignore frames that the decoder still delivers after a rejection or a close.
  private var isOver = false

  private static let patienceTime = TimeAmount.seconds(5)

  init(
    _ connection: InboundConnection, _ listener: PeerListener, _ delegate: any PeerDelegate,
    _ logger: Logger
  ) {
    self.guest = connection
    self.listener = listener
    self.delegate = delegate
    self.logger = logger
  }

  func channelActive(context: ChannelHandlerContext) {
    let channel = context.channel
    patience = context.eventLoop.scheduleTask(in: Self.patienceTime) { channel.close(promise: nil) }
  }

  func channelInactive(context: ChannelHandlerContext) {
    isOver = true
    patience?.cancel()
    guard listener.left(guest), let peer = guest.hello?.identity else { return }
    delegate?.inboundClosed(peer)
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    listener.hasArrived(from: guest)
    guard !isOver else { return }
    do throws(FormatError) {
      switch unwrapInboundIn(data) {
      case .hello(let bytes): greet(try Hello(decoding: bytes.span), context)
      case .packet(let bytes): try hear(bytes)
      case .refusal(let reason):
        throw FormatError(.inconsistent, "unexpected rejection on an inbound connection: \(reason)")
      }
    } catch {
      refuse(error.message, context)
    }
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    // Report only framing and TLS errors. An ordinary network error is not the peer's fault.
    if let reason = (error as? FrameError)?.reason ?? ServerTLS.refusal(error) {
      refuse(reason, context)
    } else {
      context.close(promise: nil)
    }
  }

  private func greet(_ hello: Hello, _ context: ChannelHandlerContext) {
    guard let delegate else { return context.close(promise: nil) }
    if let known = guest.hello?.identity,
      known.id != hello.identity.id || known.incarnation != hello.identity.incarnation
    {
      return refuse("the peer changed its identity after the handshake", context)
    }
    do {
      try delegate.validateHandshake(by: hello)
    } catch {
      return refuse(error.description, context)
    }
    patience?.cancel()
    let isNew = guest.hello == nil
    guest.hello = hello
    if isNew { listener.speaks(guest) }
    write(.hello(delegate.answer(to: hello).encoded), context)
  }

  private func hear(_ bytes: Bytes) throws(FormatError) {
    guard let peer = guest.hello?.identity else {
      throw FormatError(.inconsistent, "received a packet before the handshake")
    }
    // Drop packets until the node has opened its log. Raft tolerates message loss.
    guard let delegate, let group = delegate.acceptedGroup else { return }
    let packet = try Packet(decoding: bytes, group: group)
    guard packet.envelope.from == peer.id else {
      throw FormatError(
        .inconsistent, "node \(peer.id) sent a packet with sender ID \(packet.envelope.from)")
    }
    do {
      try delegate.received(packet, from: peer.incarnation)
    } catch {
      throw FormatError(.inconsistent, error.description)
    }
  }

  private func refuse(_ reason: String, _ context: ChannelHandlerContext) {
    let peer = guest.hello.map { "\($0.identity.id)" } ?? "unknown"
    let address = context.remoteAddress?.ipAddress ?? "unknown"
    if listener.isNews("\(peer) \(address) \(reason)") {
      logger.warning(
        "peer rejected",
        metadata: ["peer": "\(peer)", "address": "\(address)", "reason": "\(reason)"])
    }
    write(.refusal(reason), context)
    isOver = true
    context.close(promise: nil)
  }

  private func write(_ frame: PeerFrame, _ context: ChannelHandlerContext) {
    // Disconnect a peer that does not read its replies, so that they cannot accumulate.
    guard context.channel.isWritable else { return context.close(promise: nil) }
    var buffer = context.channel.allocator.buffer(capacity: 0)
    buffer.writeFrame(frame)
    context.writeAndFlush(wrapOutboundOut(buffer), promise: nil)
  }
}
