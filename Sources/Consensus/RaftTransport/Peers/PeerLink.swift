// PeerLink: the connection on which a node speaks to one of its peers. What the peer says comes on a
// connection of its own.
//
// What must always hold: a link that breaks is made again, later each time, up to a second, and of several places where the
// peer may be each gets its turn; what could not be sent is lost, as on any network; a peer that does not read costs no
// more than `bytesMax`.

import LogBuffers
package import LogFormat
package import Logging
package import NIOCore
import NIOPosix
package import RaftNode
package import RaftRuntime

/// Makes a connection to somewhere, with what the closure puts on it.
package typealias Dial = (
  _ place: PeerAddress, _ prepare: @escaping @Sendable (any Channel) -> EventLoopFuture<Void>
) -> EventLoopFuture<any Channel>

/// Touched on its event loop only.
package final class PeerLink: @unchecked Sendable {
  private enum State {
    /// Nothing is there, or it is being made.
    case apart
    /// Connected, and not answered yet.
    case greeting(any Channel)
    case open(any Channel)
    case closed
  }

  /// 0 for whoever is there.
  package let peer: NodeID
  private let loop: any EventLoop
  private let dial: Dial
  private let logger: Logger
  private weak var delegate: (any PeerDelegate)?
  private var state = State.apart
  /// Where the peer may be; the first one is where it was, or is looked for next.
  private var places: [PeerAddress]
  /// Places that did not answer since there was a connection.
  private var failures = 0
  /// Whoever says to be elsewhere, again and again, costs no more than one connection that is being made.
  private var isDialing = false
  /// Of several attempts only the last one is followed by another.
  private var attempt = 0
  private var delay = PeerLink.delayMin
  /// Bytes that the system has not taken yet.
  private var pendingBytes = 0
  /// The last trouble with each place that was logged: the same is not said again each second.
  private var troubles: [PeerAddress: String] = [:]

  private static let delayMin = TimeAmount.milliseconds(20)
  private static let delayMax = TimeAmount.seconds(1)
  /// Time for the answer to a greeting.
  private static let patience = TimeAmount.seconds(5)
  private static let bytesMax = 64 << 20

  /// - Parameter places: at least one, and all with the peer's id.
  package init(
    _ places: [PeerAddress], loop: any EventLoop, logger: Logger, delegate: any PeerDelegate,
    dial: @escaping Dial
  ) {
    self.places = places
    peer = places[0].id
    self.loop = loop
    self.dial = dial
    self.logger = logger
    self.delegate = delegate
  }

  // MARK: Speaking

  /// Sends a packet with the next `flush`.
  ///
  /// - Returns: false if it is lost: there is no connection, or the peer does not read.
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

  /// Says how this node stands now.
  package func announce() {
    guard let delegate else { return }
    switch state {
    // What was said first may be out of date before it is answered.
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

  /// The peer may be in other places than before. A connection to one of these stays.
  package func move(to places: [PeerAddress]) {
    let current = self.places[0]
    self.places = places
    troubles = troubles.filter { places.contains($0.key) }
    switch state {
    case .greeting(let channel), .open(let channel):
      if !turn(to: current) { leave(channel) }
    case .apart:
      delay = Self.delayMin
      // Unless it never began.
      if attempt > 0 { connect() }
    case .closed: break
    }
  }

  /// Has one of the places count as the one where the peer is looked for; false if it is none any more.
  private func turn(to place: PeerAddress) -> Bool {
    guard let i = places.firstIndex(of: place) else { return false }
    places = Array(places[i...] + places[..<i])
    return true
  }

  /// The peer is looked for elsewhere, at once.
  private func leave(_ channel: any Channel) {
    state = .apart
    channel.close(promise: nil)
    pendingBytes = 0
    delay = Self.delayMin
    // Whoever moves the link may be in the middle of something.
    loop.execute { [weak delegate, peer] in delegate?.lost(peer) }
    connect()
  }

  package func connect() {
    guard case .apart = state, !isDialing else { return }
    isDialing = true
    attempt += 1
    let place = places[0]
    dial(place) { [self] channel in
      channel.eventLoop.makeCompletedFuture {
        let decoder = FrameDecoder(isGreeted: { false })
        try channel.pipeline.syncOperations.addHandlers(
          ByteToMessageHandler(decoder), PeerLinkHandler(self))
      }
    }.whenComplete { [self] in dialed($0, at: place) }
  }

  private func dialed(_ result: Result<any Channel, any Error>, at place: PeerAddress) {
    isDialing = false
    // It may have moved in the meantime.
    let isMeant = turn(to: place)
    switch result {
    case .success(let channel) where isMeant: greet(channel)
    case .failure(let error) where isMeant:
      tell("no connection", SocketError.reason(of: error), .info)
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
      guard let self, case .greeting(let waiting) = state, waiting === channel else { return }
      end(because: "it does not answer")
    }
  }

  /// - Parameter elsewhere: true where the peer was not found.
  private func retry(elsewhere: Bool) {
    guard case .apart = state else { return }
    if elsewhere {
      places.append(places.removeFirst())
      failures += 1
    }
    // All places get their turn before it takes longer.
    let isRound = failures % places.count == 0
    let pause = isRound ? delay : Self.delayMin
    if isRound { delay = min(delay * 2, Self.delayMax) }
    let attempt = attempt
    loop.scheduleTask(in: pause) { [weak self] in
      if let self, attempt == self.attempt { connect() }
    }
  }

  private func tell(_ what: Logger.Message, _ reason: String, _ level: Logger.Level) {
    let place = places[0]
    guard troubles[place] != reason else { return }
    troubles[place] = reason
    logger.log(
      level: level, what,
      metadata: ["peer": "\(peer)", "at": "\(place.address)", "reason": "\(reason)"])
  }

  /// Ends it for good.
  package func close() {
    let last = state
    state = .closed
    switch last {
    case .greeting(let channel), .open(let channel): channel.close(promise: nil)
    case .apart, .closed: break
    }
  }

  // MARK: What the peer answers

  fileprivate func received(_ frame: PeerFrame) {
    switch frame {
    case .hello(let bytes):
      do throws(FormatError) {
        answered(try Hello(decoding: bytes.span))
      } catch {
        end(because: error.message)
      }
    case .refusal(let reason): end(because: "refused by the peer: \(reason)")
    case .packet: end(because: "a packet on a connection that is for answers")
    }
  }

  private func answered(_ hello: Hello) {
    guard peer == 0 || hello.identity.id == peer else {
      return end(
        because: "node \(hello.identity.id) listens there: check the addresses of the peers")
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
    logger.debug("connected", metadata: ["peer": "\(peer)"])
  }

  private func end(because reason: String) {
    tell("connection ended", reason, .warning)
    switch state {
    case .greeting(let channel), .open(let channel): channel.close(promise: nil)
    case .apart, .closed: break
    }
  }

  /// Of several addresses of a name more than one may answer: the others' connections end, and mean nothing.
  private func isOurs(_ channel: any Channel) -> Bool {
    switch state {
    case .greeting(let own), .open(let own): own === channel
    case .apart, .closed: false
    }
  }

  fileprivate func disconnected(_ channel: any Channel) {
    guard isOurs(channel) else { return }
    let wasOpen = if case .open = state { true } else { false }
    state = .apart
    pendingBytes = 0
    delegate?.lost(peer)
    if troubles[places[0]] == nil { tell("no connection", "it was lost", .info) }
    retry(elsewhere: !wasOpen)
  }

  fileprivate func failed(_ channel: any Channel, _ error: any Error) {
    if isOurs(channel) { end(because: SocketError.reason(of: error)) }
  }
}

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
