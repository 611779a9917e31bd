// PeerListener: takes the connections on which peers speak to this node.
//
// What must always hold: nothing is heard before a greeting, which has to come soon; what a peer says is
// said in its own name; who says what no node says is cut off, with the reason; whoever is no member keeps no member
// out, and takes no more memory than `LargeFrameLimiter` allows.

import LogBuffers
import LogFormat
package import Logging
package import NIOCore
import NIOPosix
import Raft
import RaftNode
package import RaftRuntime

/// Touched on its event loop only.
package final class PeerListener: @unchecked Sendable {
  /// Connections that may wait to be taken.
  private static let backlog: Int32 = 64

  private let logger: Logger
  private weak var delegate: (any PeerDelegate)?
  private let encryption: ServerTLS?
  private let guestsMax: Int
  /// Those that are connected, in the order in which they came.
  private var guests: [InboundConnection] = []
  private lazy var line = LargeFrameLimiter { [weak self] in self?.isMember($0) ?? false }
  /// Refusals that were logged, and when.
  private var told: [String: NIODeadline] = [:]
  private static let toldMax = 100
  /// Connections on which one directory may speak: an old one may break long after there is a new one, and each may have a
  /// frame under way.
  private static let connectionsMax = 2

  /// - Parameter guestsMax: connections that are held; by default more than a group has members, and no
  ///   more than half of the descriptors that a process mostly may have: the log needs some.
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

  /// Listens on a connection that somebody has made.
  ///
  /// - Throws: `FrameError` if there are too many.
  package func receive(_ channel: any Channel) throws {
    guard let delegate, makesRoom() else { throw FrameError(reason: "too many connections") }
    let guest = InboundConnection(channel)
    guests.append(guest)
    channel.closeFuture.assumeIsolated().whenComplete { [self] _ in left(guest) }
    try encryption?.take(channel, from: .peers)
    let decoder = FrameDecoder(isGreeted: { guest.hello != nil }) { [weak self] in
      self?.isArriving(from: guest)
    }
    try channel.pipeline.syncOperations.addHandlers(
      ByteToMessageHandler(decoder), PeerHandler(guest, self, delegate, logger))
  }

  /// - Returns: false if there are too many connections, all of them of members.
  private func makesRoom() -> Bool {
    if guests.count < guestsMax { return true }
    guard let stranger = guests.first(where: { !isMember($0) }) else { return false }
    guests.removeAll { $0 === stranger }
    stranger.channel.close(promise: nil)
    return true
  }

  private func isMember(_ guest: InboundConnection) -> Bool {
    guard let hello = guest.hello else { return false }
    return delegate?.isMember(hello.identity) ?? false
  }

  /// More has come of something long. Members may say that at any time, and others one after the other: a node that lags
  /// behind may not know yet who leads it.
  private func isArriving(from guest: InboundConnection) {
    line.wait(guest)
    if let peer = guest.peerToHear() {
      delegate?.receivedPartialFrame(peer.id, from: peer.incarnation)
    }
  }

  /// Something has arrived whole.
  fileprivate func hasArrived(from guest: InboundConnection) { line.leave(guest) }

  /// Whoever is refused tries again and again: that is said once a minute.
  fileprivate func isNews(_ refusal: String) -> Bool {
    let now = NIODeadline.now()
    told = told.filter { now - $0.value < .minutes(1) }
    // Strangers can make up as many reasons as they like.
    guard told[refusal] == nil, told.count < Self.toldMax else { return false }
    told[refusal] = now
    return true
  }

  /// A directory speaks on one more connection: of too many the oldest ends.
  fileprivate func speaks(_ guest: InboundConnection) {
    let same = guests.filter { $0.incarnation == guest.incarnation }
    for old in same.dropLast(Self.connectionsMax) { old.channel.close(promise: nil) }
  }

  /// A connection has ended.
  ///
  /// - Returns: true if its directory speaks on no other one.
  @discardableResult
  fileprivate func left(_ guest: InboundConnection) -> Bool {
    guests.removeAll { $0 === guest }
    line.leave(guest)
    return !guests.contains { $0.incarnation == guest.incarnation }
  }
}

private final class PeerHandler: ChannelInboundHandler {
  typealias InboundIn = PeerFrame
  typealias OutboundOut = ByteBuffer

  private let guest: InboundConnection
  private let listener: PeerListener
  private let logger: Logger
  private weak var delegate: (any PeerDelegate)?
  private var patience: Scheduled<Void>?
  /// Frames that came with the last one may still be handed over.
  private var isOver = false

  private static let patienceTime = TimeAmount.seconds(5)

  init(
    _ guest: InboundConnection, _ listener: PeerListener, _ delegate: any PeerDelegate,
    _ logger: Logger
  ) {
    self.guest = guest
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
        throw FormatError(.inconsistent, "a refusal (\(reason)), and nobody asked")
      }
    } catch {
      refuse(error.message, context)
    }
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    // A connection that breaks is nobody's fault.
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
      return refuse("two nodes on one connection", context)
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
      throw FormatError(.inconsistent, "a packet before the greeting")
    }
    // One that came too early is lost, as on any network.
    guard let delegate, let group = delegate.acceptedGroup else { return }
    let packet = try Packet(decoding: bytes, group: group)
    guard packet.envelope.from == peer.id else {
      throw FormatError(
        .inconsistent, "node \(peer.id) speaks in the name of node \(packet.envelope.from)")
    }
    do {
      try delegate.received(packet, from: peer.incarnation)
    } catch {
      throw FormatError(.inconsistent, error.description)
    }
  }

  private func refuse(_ reason: String, _ context: ChannelHandlerContext) {
    let who = guest.hello.map { "\($0.identity.id)" } ?? "unknown"
    let address = context.remoteAddress?.ipAddress ?? "unknown"
    if listener.isNews("\(who) \(address) \(reason)") {
      logger.warning(
        "refused a peer",
        metadata: ["peer": "\(who)", "address": "\(address)", "reason": "\(reason)"])
    }
    write(.refusal(reason), context)
    isOver = true
    context.close(promise: nil)
  }

  private func write(_ frame: PeerFrame, _ context: ChannelHandlerContext) {
    // Who asks and does not read gets no more answers.
    guard context.channel.isWritable else { return context.close(promise: nil) }
    var buffer = context.channel.allocator.buffer(capacity: 0)
    buffer.writeFrame(frame)
    context.writeAndFlush(wrapOutboundOut(buffer), promise: nil)
  }
}
