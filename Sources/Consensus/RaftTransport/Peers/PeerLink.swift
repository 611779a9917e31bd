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
    case apart
    /// The link is connected and waiting for the reply to its handshake.
    case greeting(any Channel)
    case open(any Channel)
    case closed
  }

  /// The ID of the peer, or 0 for a probe, which accepts any node.
  package let peer: NodeID
  private let loop: any EventLoop
  private let dial: Dial
  private let logger: Logger
  private weak var delegate: (any PeerDelegate)?
  private var state = State.apart
  /// The candidate addresses. The first is the one in use, or the next to try.
  private var places: [PeerAddress]
  /// The number of failed attempts since the last successful handshake.
  private var failures = 0
  /// Allows only one attempt at a time, even if the peer keeps advertising new addresses.
  private var isDialing = false
  /// The number of the latest attempt. Retry timers from earlier attempts are ignored.
  private var attempt = 0
  private var delay = PeerLink.delayMin
  /// The number of packet bytes that have not been written to the socket yet.
  private var pendingBytes = 0
  /// The last failure logged for each address, so that retries do not repeat the message.
  private var troubles: [PeerAddress: String] = [:]

  private static let delayMin = TimeAmount.milliseconds(20)
  private static let delayMax = TimeAmount.seconds(1)
  private static let patience = TimeAmount.seconds(5)
  /// Bounds the memory used for a peer that does not read. A single larger packet is allowed.
  private static let bytesMax = 64 << 20

  /// Creates a disconnected link. `addresses` must not be empty, and all must have the peer's ID.
  package init(
    _ addresses: [PeerAddress], loop: any EventLoop, logger: Logger, delegate: any PeerDelegate,
    dial: @escaping Dial
  ) {
    self.places = addresses
    peer = addresses[0].id
    self.loop = loop
    self.dial = dial
    self.logger = logger
    self.delegate = delegate
  }

  // MARK: Sending

  /// Queues a packet until the next `flush`.
  ///
  /// - Returns: False if the packet was dropped because the link is not open or its buffer is full.
  package func send(_ packet: Packet) -> Bool {
    guard case .open(let channel) = state else { return false }
    let bytes = packet.encoded
    guard pendingBytes + bytes.count <= Self.bytesMax || pendingBytes == 0 else { return false }
    pendingBytes += bytes.count
    let written = loop.makePromise(of: Void.self)
    written.futureResult.whenComplete { [self] _ in pendingBytes -= bytes.count }
    write(.packet(bytes), to: channel, written)
    return true
  }

  /// Repeats the handshake with the node's current identity.
  package func announce() {
    guard let delegate else { return }
    switch state {
    // The identity can change while the first handshake is still waiting for its reply.
    case .greeting(let channel), .open(let channel):
      write(.hello(delegate.hello.encoded), to: channel, nil)
      channel.flush()
    case .apart, .closed: break
    }
  }

  package func flush() { if case .open(let channel) = state { channel.flush() } }

  private func write(
    _ frame: PeerFrame, to channel: any Channel, _ promise: EventLoopPromise<Void>?
  ) {
    var buffer = channel.allocator.buffer(capacity: 0)
    buffer.writeFrame(frame)
    channel.write(buffer, promise: promise)
  }

  // MARK: Connecting

  /// Replaces the candidate addresses. An existing connection to any of them is kept.
  package func move(to addresses: [PeerAddress]) {
    let current = self.places[0]
    self.places = addresses
    troubles = troubles.filter { addresses.contains($0.key) }
    switch state {
    case .greeting(let channel), .open(let channel):
      if !turn(to: current) { leave(channel) }
    case .apart:
      delay = Self.delayMin
      // The host makes the first attempt, once it is listening.
      if attempt > 0 { connect() }
    case .closed: break
    }
  }

  /// Rotates `address` to the start of the list. Returns false if it is no longer a candidate.
  private func turn(to address: PeerAddress) -> Bool {
    guard let i = places.firstIndex(of: address) else { return false }
    places = Array(places[i...] + places[..<i])
    return true
  }

  /// Closes a connection to an obsolete address and reconnects immediately.
  private func leave(_ channel: any Channel) {
    state = .apart
    channel.close(promise: nil)
    pendingBytes = 0
    delay = Self.delayMin
    // Defer the callback to avoid reentering the delegate while it is updating the addresses.
    loop.execute { [weak delegate, peer] in delegate?.lost(peer) }
    connect()
  }

  package func connect() {
    guard case .apart = state, !isDialing else { return }
    isDialing = true
    attempt += 1
    let address = places[0]
    dial(address) { [self] channel in
      channel.eventLoop.makeCompletedFuture {
        let decoder = FrameDecoder(isGreeted: { false })
        try channel.pipeline.syncOperations.addHandlers(
          ByteToMessageHandler(decoder), PeerLinkHandler(self))
      }
    }.whenComplete { [self] in dialed($0, at: address) }
  }

  private func dialed(_ result: Result<any Channel, any Error>, at address: PeerAddress) {
    isDialing = false
    // The candidate addresses may have changed during the attempt.
    let isCandidate = turn(to: address)
    switch result {
    case .success(let channel) where isCandidate: greet(channel)
    case .failure(let error) where isCandidate:
      tell("peer unreachable", SocketError.reason(of: error), .info)
      retry(elsewhere: true)
    case .success(let channel):
      channel.close(promise: nil)
      connect()
    case .failure: connect()
    }
  }

  private func greet(_ channel: any Channel) {
    guard case .apart = state, let delegate else {
      channel.close(promise: nil)
      return
    }
    state = .greeting(channel)
    write(.hello(delegate.hello.encoded), to: channel, nil)
    channel.flush()
    loop.scheduleTask(in: Self.patience) { [weak self] in
      guard let self, case .greeting(let current) = state, current === channel else { return }
      end(because: "the handshake timed out")
    }
  }

  /// Schedules the next attempt, at the next candidate address if `useNextAddress` is true.
  private func retry(elsewhere: Bool) {
    guard case .apart = state else { return }
    if elsewhere {
      places.append(places.removeFirst())
      failures += 1
    }
    // Increase the backoff only after all addresses have been tried.
    let triedAllAddresses = failures % places.count == 0
    let pause = triedAllAddresses ? delay : Self.delayMin
    if triedAllAddresses { delay = min(delay * 2, Self.delayMax) }
    let attempt = attempt
    loop.scheduleTask(in: pause) { [weak self] in
      if let self, attempt == self.attempt { connect() }
    }
  }

  private func tell(_ message: Logger.Message, _ reason: String, _ level: Logger.Level) {
    let address = places[0]
    guard troubles[address] != reason else { return }
    troubles[address] = reason
    logger.log(
      level: level, message,
      metadata: ["peer": "\(peer)", "address": "\(address.address)", "reason": "\(reason)"])
  }

  /// Closes the link permanently.
  package func close() {
    let previous = state
    state = .closed
    switch previous {
    case .greeting(let channel), .open(let channel): channel.close(promise: nil)
    case .apart, .closed: break
    }
  }

  // MARK: Channel events

  fileprivate func received(_ frame: PeerFrame) {
    switch frame {
    case .hello(let bytes):
      do throws(FormatError) {
        answered(try Hello(decoding: bytes.span))
      } catch {
        end(because: error.message)
      }
    case .refusal(let reason): end(because: "rejected by the peer: \(reason)")
    case .packet: end(because: "unexpected packet on an outbound connection")
    }
  }

  private func answered(_ hello: Hello) {
    guard peer == 0 || hello.identity.id == peer else {
      return end(
        because: "expected node \(peer), found node \(hello.identity.id); check the peer addresses")
    }
    do {
      try delegate?.validateHandshake(hello, at: places[0])
    } catch {
      return end(because: error.description)
    }
    guard case .greeting(let channel) = state else { return }
    state = .open(channel)
    delay = Self.delayMin
    failures = 0
    troubles = [:]
    logger.debug("peer connected", metadata: ["peer": "\(peer)"])
  }

  private func end(because reason: String) {
    tell("peer connection closed", reason, .warning)
    switch state {
    case .greeting(let channel), .open(let channel): channel.close(promise: nil)
    case .apart, .closed: break
    }
  }

  /// Filters out the extra channels that Happy Eyeballs opens and closes when a host name resolves
  /// to several addresses.
  private func isOurs(_ channel: any Channel) -> Bool {
    switch state {
    case .greeting(let current), .open(let current): current === channel
    case .apart, .closed: false
    }
  }

  fileprivate func disconnected(_ channel: any Channel) {
    guard isOurs(channel) else { return }
    let wasOpen = if case .open = state { true } else { false }
    state = .apart
    pendingBytes = 0
    delegate?.lost(peer)
    if troubles[places[0]] == nil { tell("peer unreachable", "connection lost", .info) }
    retry(elsewhere: !wasOpen)
  }

  fileprivate func failed(_ channel: any Channel, _ error: any Error) {
    if isOurs(channel) { end(because: SocketError.reason(of: error)) }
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
