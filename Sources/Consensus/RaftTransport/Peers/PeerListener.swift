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
/// - A packet is delivered only if its sender ID is the ID from the connection's handshake.
/// - A peer that violates the protocol is sent the reason and disconnected.
/// - A member's connection is never closed to make room for a non-member's connection.
/// - `LargeFrameLimiter` bounds the memory that connections from non-members use. Only the
///   nodes of this cluster may send a frame that takes long to process.
/// - A `ReadPacer` bounds the time for which a connection holds the event loop. Members go first.
/// - All state is confined to the event loop.
package final class PeerListener: @unchecked Sendable {
  private static let backlog: Int32 = 64

  private let logger: Logger
  private weak var delegate: (any PeerDelegate)?
  private let tls: ServerTLS?
  private let turns: TurnScheduler?
  private let connectionsMax: Int
  /// The open connections, oldest first.
  private var connections: [InboundConnection] = []
  private lazy var largeFrames = LargeFrameLimiter { [weak self] in self?.isMember($0) ?? false }
  /// The maximum number of connections from one incarnation. A second connection lets a peer
  /// reconnect before the first is known to be dead. The limit is low because each connection can
  /// buffer a large frame.
  private static let connectionsPerPeerMax = 2

  /// Creates a listener that keeps at most `connectionsMax` connections open.
  package init(
    logger: Logger, delegate: any PeerDelegate, tls: ServerTLS? = nil, turns: TurnScheduler? = nil,
    connectionsMax: Int = DescriptorBudget.current.peers
  ) {
    self.logger = logger
    self.delegate = delegate
    self.tls = tls
    self.turns = turns
    self.connectionsMax = connectionsMax
  }

  func bootstrap(on loop: any EventLoop, shared: SharedEventLoop?, policy: (any BindPolicy)?)
    -> ServerBootstrap
  {
    ServerBootstrap(group: loop, childGroup: loop)
      .serverChannelOption(.backlog, value: Self.backlog)
      .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
      .serverChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.closeOnExec()
          try shared?.register(channel)
          try channel.pipeline.syncOperations.addHandler(AcceptBackoffHandler())
          try policy?.apply(to: channel, .peer)
        }
      }
      .childChannelOption(.tcpOption(.tcp_nodelay), value: 1)
      .childChannelOption(.socketOption(.so_keepalive), value: 1)
      .childChannelOption(TCPKeepalive.userTimeout, value: TCPKeepalive.userTimeoutValue)
      .childChannelOption(TCPKeepalive.idle, value: TCPKeepalive.probeSeconds)
      .childChannelOption(TCPKeepalive.interval, value: TCPKeepalive.probeSeconds)
      .childChannelInitializer { channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.closeOnExec()
          try shared?.register(channel)
          try self.accept(channel)
        }
      }
  }

  /// Registers an accepted connection and sets up its pipeline.
  ///
  /// - Throws: `FrameError` if the connection limit is reached and all connections belong to
  ///   members.
  package func accept(_ channel: any Channel) throws {
    guard let delegate, ensureCapacity() else { throw FrameError(reason: "too many connections") }
    let connection = InboundConnection(
      channel, turns.map { ReadPacer($0, queue: .otherPeers, readBytes: 64 << 10) })
    connections.append(connection)
    channel.closeFuture.assumeIsolated().whenComplete { [self] _ in remove(connection) }
    if let pacer = connection.pacer { try channel.pipeline.syncOperations.addHandler(pacer) }
    try tls?.addServerHandler(channel, for: .peer)
    let decoder = FrameDecoder(
      isHandshakeComplete: { connection.hello != nil },
      isStranger: { [weak self] in self?.isStranger(connection) ?? true },
      onPartialFrame: { [weak self] in self?.receivedPartialFrame(on: connection) })
    try channel.pipeline.syncOperations.addHandlers(
      ByteToMessageHandler(decoder), PeerHandler(connection, self, delegate, logger))
  }

  /// Makes room for a new connection if the limit is reached, by closing the oldest connection that
  /// does not belong to a member.
  ///
  /// - Returns: False if the limit is reached and all connections belong to members.
  private func ensureCapacity() -> Bool {
    if connections.count < connectionsMax { return true }
    guard let nonMember = connections.first(where: { !isMember($0) }) else { return false }
    connections.removeAll { $0 === nonMember }
    nonMember.channel.close(promise: nil)
    return true
  }

  private func isMember(_ connection: InboundConnection) -> Bool {
    guard let hello = connection.hello else { return false }
    return delegate?.isMember(hello.identity) ?? false
  }

  private func isStranger(_ connection: InboundConnection) -> Bool {
    guard let peer = connection.hello?.identity, let delegate else { return true }
    return !delegate.isMember(peer) && (peer.group == nil || peer.group != delegate.acceptedGroup)
  }

  /// Tells the limiter, and periodically the node, that part of a large frame has arrived.
  ///
  /// Large frames from non-members are limited rather than rejected. This node's configuration may
  /// list neither the current leader nor the peer that has the only intact copy of an entry.
  private func receivedPartialFrame(on connection: InboundConnection) {
    largeFrames.receivedPartialFrame(connection)
    if let peer = connection.peerIfReportIsDue() {
      delegate?.receivedPartialFrame(peer.id, from: peer.incarnation)
    }
  }

  fileprivate func receivedFrame(on connection: InboundConnection) {
    largeFrames.remove(connection)
  }

  /// Call this after each frame, because a peer can become a member after its handshake.
  fileprivate func promoteIfMember(_ connection: InboundConnection) {
    guard let pacer = connection.pacer, pacer.queue != .members, isMember(connection) else {
      return
    }
    pacer.promote(connection.channel, to: .members)
  }

  /// Enforces `connectionsPerPeerMax` for the peer that has just identified itself on `connection`,
  /// by closing that peer's oldest connections.
  fileprivate func handshakeCompleted(_ connection: InboundConnection) {
    let duplicates = connections.filter { $0.incarnation == connection.incarnation }
    for old in duplicates.dropLast(Self.connectionsPerPeerMax) { old.channel.close(promise: nil) }
  }

  /// Unregisters a closed connection.
  ///
  /// - Returns: True if no other connection from the same incarnation remains.
  @discardableResult
  fileprivate func remove(_ connection: InboundConnection) -> Bool {
    connections.removeAll { $0 === connection }
    largeFrames.remove(connection)
    return !connections.contains { $0.incarnation == connection.incarnation }
  }
}

/// Handles the handshake and the packets of one inbound connection.
private final class PeerHandler: ChannelInboundHandler {
  typealias InboundIn = PeerFrame
  typealias OutboundOut = ByteBuffer

  private let connection: InboundConnection
  private let listener: PeerListener
  private let logger: Logger
  private weak var delegate: (any PeerDelegate)?
  private var handshakeTimer: Scheduled<Void>?
  /// True once the connection has been rejected or closed. The decoder may still deliver buffered
  /// frames after that, and they are ignored.
  private var isClosed = false

  private static let handshakeTimeout = TimeAmount.seconds(5)

  init(
    _ connection: InboundConnection, _ listener: PeerListener, _ delegate: any PeerDelegate,
    _ logger: Logger
  ) {
    self.connection = connection
    self.listener = listener
    self.delegate = delegate
    self.logger = logger
  }

  func channelActive(context: ChannelHandlerContext) {
    let channel = context.channel
    handshakeTimer = context.eventLoop.scheduleTask(in: Self.handshakeTimeout) {
      channel.close(promise: nil)
    }
  }

  func channelInactive(context: ChannelHandlerContext) {
    isClosed = true
    handshakeTimer?.cancel()
    guard listener.remove(connection), let peer = connection.hello?.identity else { return }
    delegate?.inboundClosed(peer)
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    listener.receivedFrame(on: connection)
    guard !isClosed else { return }
    do throws(FormatError) {
      switch unwrapInboundIn(data) {
      case .hello(let bytes): handleHandshake(try Hello(decoding: bytes.span), context)
      case .packet(let bytes): try handlePacket(bytes)
      case .rejection(let reason):
        throw FormatError(.inconsistent, "unexpected rejection on an inbound connection: \(reason)")
      }
      listener.promoteIfMember(connection)
    } catch {
      reject(error.message, context)
    }
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    // Report only framing and TLS errors. An ordinary network error is not the peer's fault.
    if let reason = (error as? FrameError)?.reason ?? (error as? TLSFailure)?.description {
      reject(reason, context)
    } else {
      context.close(promise: nil)
    }
  }

  private func handleHandshake(_ hello: Hello, _ context: ChannelHandlerContext) {
    guard let delegate else { return context.close(promise: nil) }
    if let known = connection.hello?.identity,
      known.id != hello.identity.id || known.incarnation != hello.identity.incarnation
    {
      return reject("the peer changed its identity after the handshake", context)
    }
    do {
      try delegate.validateHandshake(inbound: hello)
    } catch {
      let reply = delegate.handshakeReply(to: hello)
      if reply.isRejection { write(.hello(reply.encoded), context) }
      return reject(error.description, context)
    }
    handshakeTimer?.cancel()
    let isNew = connection.hello == nil
    connection.hello = hello
    if isNew { listener.handshakeCompleted(connection) }
    write(.hello(delegate.handshakeReply(to: hello).encoded), context)
  }

  private func handlePacket(_ bytes: Bytes) throws(FormatError) {
    guard let peer = connection.hello?.identity else {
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

  private func reject(_ reason: String, _ context: ChannelHandlerContext) {
    let peer = connection.hello.map { "\($0.identity.id)" } ?? "unknown"
    let address = context.remoteAddress?.ipAddress ?? "unknown"
    logger.warning(
      "peer rejected",
      metadata: ["peer": "\(peer)", "address": "\(address)", "reason": "\(reason)"])
    write(.rejection(reason), context)
    isClosed = true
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
