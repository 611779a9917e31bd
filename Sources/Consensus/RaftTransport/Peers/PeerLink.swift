import DequeModule
import LogBuffers
package import LogFormat
package import Logging
package import NIOCore
import NIOPosix
package import RaftNode
package import RaftRuntime

/// Opens a connection to `address` and sets up its pipeline with `initializer`.
package typealias Dial = (
  _ address: PeerAddress, _ initializer: @escaping @Sendable (any Channel) -> EventLoopFuture<Void>
) -> EventLoopFuture<any Channel>

/// The outbound connection to one peer. The peer sends its own packets on a separate connection.
///
/// The link reconnects with exponential backoff of up to one second, and tries the peer's candidate
/// addresses in turn. It drops packets while it is disconnected or its send buffer is full.
///
/// All state is confined to the event loop.
package final class PeerLink: @unchecked Sendable {
  private enum State {
    /// There is no connection, although an attempt may be in progress.
    case disconnected
    /// The link is connected and waiting for the reply to its handshake.
    case handshaking(any Channel)
    case open(any Channel)
    case closed
  }

  /// The ID of the peer, or 0 for a probe, which accepts any node.
  package let peer: NodeID
  private let loop: any EventLoop
  private let dial: Dial
  private let logger: Logger
  private weak var delegate: (any PeerDelegate)?
  private var state = State.disconnected
  /// The candidate addresses. The first is the one in use, or the next to try.
  private var addresses: [PeerAddress]
  /// The number of failed attempts since the last successful handshake.
  private var failures = 0
  /// True during a connection attempt. Only one attempt runs at a time, even if the peer keeps
  /// advertising new addresses.
  private var isDialing = false
  /// The number of the latest attempt. Retry timers from earlier attempts are ignored.
  private var attempt = 0
  private var backoff = PeerLink.backoffMin
  /// The number of packet bytes that have not been written to the socket yet.
  private var pendingBytes = 0
  /// The rest of a large frame, and the frames behind it. Copying such a frame at once for every peer
  /// would hold the event loop, so it is written in pieces as the socket takes them.
  private var unsent = Deque<Bytes>()
  private var needsFlush = false
  /// The identity in the last reply to a handshake.
  private var identity: PeerIdentity?
  /// The last failure logged for each address, so that retries do not repeat the message.
  private var loggedFailures: [PeerAddress: String] = [:]

  private static let backoffMin = TimeAmount.milliseconds(20)
  private static let backoffMax = TimeAmount.seconds(1)
  private static let handshakeTimeout = TimeAmount.seconds(5)
  /// The limit on `pendingBytes`, which bounds the memory used for a peer that does not read. A
  /// larger packet is allowed if nothing else is pending.
  private static let pendingBytesMax = 64 << 20
  /// Only one link to a non-member at a time may exceed this, because anyone can invent identities.
  private static let nonMemberBytesMax = 256 << 10
  private static let largeFrameBytesMin = 2 << 20
  private static let pieceBytes = 256 << 10

  /// Creates a disconnected link. `addresses` must not be empty, and all must have the peer's ID.
  package init(
    _ addresses: [PeerAddress], loop: any EventLoop, logger: Logger, delegate: any PeerDelegate,
    dial: @escaping Dial
  ) {
    self.addresses = addresses
    peer = addresses[0].id
    self.loop = loop
    self.dial = dial
    self.logger = logger
    self.delegate = delegate
  }

  // MARK: Sending

  /// Queues a packet until the next `flush`.
  ///
  /// - Parameter links: All links of this node. Those to non-members share their limit.
  /// - Returns: False if the packet was dropped because the link is not open or its buffer is full.
  package func send(_ packet: Packet, among links: [PeerLink] = []) -> Bool {
    guard case .open(let channel) = state else { return false }
    if exceedsNonMemberLimit(adding: packet.attachedBytes),
      links.contains(where: { $0 !== self && $0.exceedsNonMemberLimit(adding: 0) })
    {
      return false
    }
    let isWhole = unsent.isEmpty && packet.attachedBytes < Self.largeFrameBytesMin
    let frame = ByteBuffer(framing: packet, withAttachments: isWhole)
    let bytes = frame.readableBytes + (isWhole ? 0 : packet.attachedBytes)
    guard pendingBytes + bytes <= Self.pendingBytesMax || pendingBytes == 0 else { return false }
    pendingBytes += bytes
    needsFlush = true
    if isWhole {
      channel.write(frame).whenComplete { [self] _ in didWrite(bytes, to: channel) }
      return true
    }
    let isWriting = !unsent.isEmpty
    unsent.append(Bytes(frame.readableBytesView))
    packet.forEachAttachment { unsent.append($0) }
    if !isWriting { writeNextPiece(to: channel) }
    return true
  }

  private func exceedsNonMemberLimit(adding bytes: Int) -> Bool {
    guard pendingBytes + bytes > Self.nonMemberBytesMax, let identity else { return false }
    return delegate?.isMember(identity) != true
  }

  private func writeNextPiece(to channel: any Channel) {
    var piece = channel.allocator.buffer(capacity: Self.pieceBytes)
    while piece.readableBytes < Self.pieceBytes, let part = unsent.popFirst() {
      let count = min(part.count, Self.pieceBytes - piece.readableBytes)
      let head: Bytes = part[0..<count]
      piece.writeBytes(head.span)
      if count < part.count { unsent.prepend(part[count..<part.count]) }
    }
    let (bytes, isLast) = (piece.readableBytes, unsent.isEmpty)
    channel.write(piece).whenComplete { [self] result in
      didWrite(bytes, to: channel)
      // A failed write closes the channel.
      guard !isLast, case .success = result else { return }
      loop.execute { [self] in
        guard isCurrent(channel) else { return }
        writeNextPiece(to: channel)
        channel.flush()
      }
    }
  }

  /// Writes to a closed connection can complete after the next one has opened.
  private func didWrite(_ bytes: Int, to channel: any Channel) {
    if isCurrent(channel) { pendingBytes -= bytes }
  }

  /// Repeats the handshake with the node's current identity.
  package func announce() {
    guard let delegate else { return }
    switch state {
    // Send the identity even if the first handshake has not been answered yet, because that
    // handshake may contain an outdated identity.
    case .handshaking(let channel), .open(let channel):
      send(delegate.hello, on: channel)
    case .disconnected, .closed: break
    }
  }

  package func flush() {
    guard needsFlush else { return }
    needsFlush = false
    if case .open(let channel) = state { channel.flush() }
  }

  private func send(_ hello: Hello, on channel: any Channel) {
    var buffer = ByteBuffer()
    buffer.writeFrame(.hello(hello.encoded))
    guard !unsent.isEmpty else { return channel.writeAndFlush(buffer, promise: nil) }
    pendingBytes += buffer.readableBytes
    unsent.append(Bytes(buffer.readableBytesView))
  }

  // MARK: Connecting

  /// Replaces the candidate addresses. An existing connection to any of them is kept.
  package func updateAddresses(_ addresses: [PeerAddress]) {
    let current = self.addresses[0]
    // Every inbound handshake causes a call. Starting over each time would never get past a stale
    // address at which another member listens.
    if Set(addresses) != Set(self.addresses) { self.addresses = addresses }
    loggedFailures = loggedFailures.filter { addresses.contains($0.key) }
    switch state {
    case .handshaking(let channel), .open(let channel):
      if !rotateAddresses(to: current) { closeAndReconnect(channel) }
    case .disconnected:
      backoff = Self.backoffMin
      // Reconnect now, unless the link has never dialed. `TCPHost` starts the first attempt once
      // its listening socket is bound.
      if attempt > 0 { connect() }
    case .closed: break
    }
  }

  /// Rotates `address` to the start of the list. Returns false if it is no longer a candidate.
  private func rotateAddresses(to address: PeerAddress) -> Bool {
    guard let i = addresses.firstIndex(of: address) else { return false }
    addresses = Array(addresses[i...] + addresses[..<i])
    return true
  }

  /// Closes a connection to an obsolete address and reconnects immediately.
  private func closeAndReconnect(_ channel: any Channel) {
    state = .disconnected
    channel.close(promise: nil)
    (pendingBytes, unsent) = (0, [])
    backoff = Self.backoffMin
    // Defer the callback to avoid reentering the delegate while it is updating the addresses.
    loop.execute { [weak delegate, peer] in delegate?.connectionLost(peer) }
    connect()
  }

  package func connect() {
    guard case .disconnected = state, !isDialing else { return }
    isDialing = true
    attempt += 1
    let address = addresses[0]
    dial(address) { [self] channel in
      channel.eventLoop.makeCompletedFuture {
        let decoder = FrameDecoder(isHandshakeComplete: { false })
        try channel.pipeline.syncOperations.addHandlers(
          ByteToMessageHandler(decoder), PeerLinkHandler(self))
      }
    }.whenComplete { [self] in dialCompleted($0, at: address) }
  }

  private func dialCompleted(_ result: Result<any Channel, any Error>, at address: PeerAddress) {
    isDialing = false
    if case .closed = state {
      if case .success(let channel) = result { channel.close(promise: nil) }
      return
    }
    // The candidate addresses may have changed during the attempt.
    let isCandidate = rotateAddresses(to: address)
    switch result {
    case .success(let channel) where isCandidate: startHandshake(channel)
    case .failure(let error) where isCandidate:
      logFailure("peer unreachable", SocketError.reason(of: error), .info)
      scheduleRetry(useNextAddress: true)
      // The attempt can fail inside a call from the delegate.
      loop.execute { [weak delegate, peer] in delegate?.connectionFailed(peer) }
    case .success(let channel):
      channel.close(promise: nil)
      connect()
    case .failure: connect()
    }
  }

  private func startHandshake(_ channel: any Channel) {
    guard case .disconnected = state, let delegate else {
      channel.close(promise: nil)
      return
    }
    state = .handshaking(channel)
    send(delegate.hello, on: channel)
    loop.scheduleTask(in: Self.handshakeTimeout) { [weak self] in
      guard let self, case .handshaking(let current) = state, current === channel else { return }
      closeConnection(reason: "the handshake timed out")
    }
  }

  /// Schedules the next attempt, at the next candidate address if `useNextAddress` is true.
  private func scheduleRetry(useNextAddress: Bool) {
    guard case .disconnected = state else { return }
    if useNextAddress {
      addresses.append(addresses.removeFirst())
      failures += 1
    }
    // Increase the backoff only after all addresses have been tried.
    let triedAllAddresses = failures % addresses.count == 0
    let pause = triedAllAddresses ? backoff : Self.backoffMin
    if triedAllAddresses { backoff = min(backoff * 2, Self.backoffMax) }
    let attempt = attempt
    loop.scheduleTask(in: pause) { [weak self] in
      if let self, attempt == self.attempt { connect() }
    }
  }

  private func logFailure(_ message: Logger.Message, _ reason: String, _ level: Logger.Level) {
    let address = addresses[0]
    guard loggedFailures[address] != reason else { return }
    loggedFailures[address] = reason
    var metadata: Logger.Metadata = ["address": "\(address.address)", "reason": "\(reason)"]
    if peer != 0 { metadata["peer"] = "\(peer)" }
    logger.log(level: level, message, metadata: metadata)
  }

  /// Closes the link permanently.
  package func close() {
    let previous = state
    state = .closed
    switch previous {
    case .handshaking(let channel), .open(let channel): channel.close(promise: nil)
    case .disconnected, .closed: break
    }
  }

  // MARK: Channel events

  fileprivate func received(_ frame: PeerFrame) {
    switch frame {
    case .hello(let bytes):
      do throws(FormatError) {
        handleHandshakeReply(try Hello(decoding: bytes.span))
      } catch {
        closeConnection(reason: error.message)
      }
    case .rejection(let reason): closeConnection(reason: "rejected by the peer: \(reason)")
    case .packet: closeConnection(reason: "unexpected packet on an outbound connection")
    }
  }

  private func handleHandshakeReply(_ hello: Hello) {
    guard peer == 0 || hello.identity.id == peer else {
      return closeConnection(
        reason: "expected node \(peer), found node \(hello.identity.id); check the peer addresses")
    }
    do {
      try delegate?.validateHandshake(hello, at: addresses[0])
    } catch {
      // The next attempt uses another address, as after a failed first handshake.
      if case .open(let channel) = state { state = .handshaking(channel) }
      return closeConnection(reason: error.description)
    }
    identity = hello.identity
    guard case .handshaking(let channel) = state, !hello.isRejection else { return }
    state = .open(channel)
    backoff = Self.backoffMin
    failures = 0
    loggedFailures = [:]
    logger.debug("peer connected", metadata: ["peer": "\(hello.identity.id)"])
  }

  private func closeConnection(reason: String) {
    logFailure("peer connection closed", reason, .warning)
    switch state {
    case .handshaking(let channel), .open(let channel): channel.close(promise: nil)
    case .disconnected, .closed: break
    }
  }

  /// Returns whether `channel` is the link's current connection.
  ///
  /// Events can also come from the extra channels that Happy Eyeballs opens and closes when a host
  /// name resolves to several addresses.
  private func isCurrent(_ channel: any Channel) -> Bool {
    switch state {
    case .handshaking(let current), .open(let current): current === channel
    case .disconnected, .closed: false
    }
  }

  fileprivate func disconnected(_ channel: any Channel) {
    guard isCurrent(channel) else { return }
    let wasOpen = if case .open = state { true } else { false }
    state = .disconnected
    (pendingBytes, unsent) = (0, [])
    delegate?.connectionLost(peer)
    if loggedFailures[addresses[0]] == nil {
      logFailure("peer unreachable", "connection lost", .info)
    }
    scheduleRetry(useNextAddress: !wasOpen)
  }

  fileprivate func failed(_ channel: any Channel, _ error: any Error) {
    if isCurrent(channel) { closeConnection(reason: SocketError.reason(of: error)) }
  }
}

/// Forwards channel events to a `PeerLink`.
private final class PeerLinkHandler: ChannelInboundHandler {
  typealias InboundIn = PeerFrame

  private let link: PeerLink

  init(_ link: PeerLink) { self.link = link }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    link.received(unwrapInboundIn(data))
  }

  func channelInactive(context: ChannelHandlerContext) { link.disconnected(context.channel) }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    link.failed(context.channel, error)
    context.close(promise: nil)
  }
}
