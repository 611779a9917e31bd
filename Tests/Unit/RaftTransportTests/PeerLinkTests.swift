import LogBuffers
import LogFormat
import NIOCore
import NIOEmbedded
import Raft
import RaftLog
import RaftNode
import RaftTransport
import Testing

/// Tests outbound peer connections: handshake, reconnection and backpressure.
@Suite struct PeerLinkTests {
  /// Owns the link under test, and acts as both its delegate and the network.
  private final class Node: StubPeerDelegate, @unchecked Sendable {
    let loop = EmbeddedEventLoop()
    var handshakeError: HandshakeError?
    private(set) var disconnectCount = 0
    /// All established connections, oldest first.
    private(set) var channels: [EmbeddedChannel] = []
    private(set) var attempts = 0
    /// The destination port of each connection attempt.
    private(set) var ports: [Int] = []
    var isReachable = true
    var listsPeer = true
    /// The only port that accepts connections, or `nil` if all ports do.
    var listeningPort: Int?
    /// If not `nil`, connection attempts stay pending and their promises are collected here.
    var pendingConnects: [EventLoopPromise<any Channel>]?
    private var link: PeerLink?

    init(at ports: [Int] = [1], listeningPort: Int? = nil) {
      self.listeningPort = listeningPort
      super.init()
      let link = PeerLink(Self.addresses(ports), loop: loop, logger: silentLogger, delegate: self) {
        [unowned self] in
        dial($0, $1)
      }
      self.link = link
      link.connect()
    }

    var peerLink: PeerLink { link! }

    static func addresses(_ ports: [Int]) -> [PeerAddress] {
      ports.map { PeerAddress(id: 2, host: "peer", port: $0) }
    }

    private func dial(
      _ peer: PeerAddress, _ prepare: @Sendable (any Channel) -> EventLoopFuture<Void>
    ) -> EventLoopFuture<any Channel> {
      attempts += 1
      ports.append(peer.port)
      if pendingConnects != nil {
        let promise = loop.makePromise(of: (any Channel).self)
        pendingConnects?.append(promise)
        return promise.futureResult
      }
      guard isReachable, listeningPort == nil || listeningPort == peer.port else {
        return loop.makeFailedFuture(ChannelError.eof)
      }
      let channel = EmbeddedChannel(loop: loop)
      channels.append(channel)
      let address = try? SocketAddress(ipAddress: "127.0.0.1", port: 1)
      return prepare(channel).flatMap { channel.connect(to: address!) }.map { channel }
    }

    override func validateHandshake(_ hello: Hello, at peer: PeerAddress) throws(HandshakeError) {
      if let handshakeError { throw handshakeError }
    }
    override func isMember(_ peer: PeerIdentity) -> Bool { listsPeer }
    override func connectionLost(_ peer: NodeID) { disconnectCount += 1 }
  }

  private let heartbeat = Packet(
    Envelope(
      from: 1, to: 2, term: 1,
      .append(AppendRequest(previous: LogPosition(), commit: 0, epoch: ReplicationEpoch()))))

  @Test func linkOpensAfterHandshakeReply() throws {
    let node = Node()
    #expect(try node.channels[0].hellos() == [node.hello])
    #expect(!node.peerLink.send(heartbeat), "the handshake is not complete yet")
    try node.channels[0].receive(.hello(hello(2).encoded))
    #expect(node.peerLink.send(heartbeat))
    node.peerLink.flush()
    guard case .packet(heartbeat.encoded)? = try node.channels[0].frames().first else {
      Issue.record("the heartbeat was not sent")
      return
    }
  }

  @Test func repeatedCandidatesDoNotRestartTheSearch() {
    let node = Node(at: [1, 2], listeningPort: 2)
    node.peerLink.updateAddresses(Node.addresses([1, 2]))
    #expect(node.ports == [1, 2])
  }

  /// If the node's identity changes during the handshake, the link sends a new `Hello` without
  /// waiting for the reply. A peer that saw only the old identity would wait forever.
  @Test func identityChangeIsAnnouncedDuringHandshake() throws {
    let node = Node()
    _ = try node.channels[0].hellos()
    node.hello = Hello(
      PeerIdentity(id: 1, incarnation: UID(high: 1, low: 1), group: UID(high: 3, low: 3)))
    node.peerLink.announce()
    #expect(try node.channels[0].hellos() == [node.hello])
  }

  @Test func linkReconnectsAfterHandshakeTimeout() throws {
    let node = Node()
    node.loop.advanceTime(by: .seconds(4))
    #expect(node.channels[0].isActive)
    node.loop.advanceTime(by: .seconds(2))
    #expect(!node.channels[0].isActive && node.disconnectCount == 1)
    #expect(node.channels.count == 2)
  }

  @Test func establishedLinkOutlivesHandshakeTimeout() throws {
    let node = Node()
    try node.channels[0].receive(.hello(hello(2).encoded))
    node.loop.advanceTime(by: .seconds(60))
    #expect(node.channels[0].isActive && node.channels.count == 1)
  }

  /// The first retry follows the disconnect almost immediately. The delay then grows to one second.
  @Test func linkReconnectsWithBackoff() throws {
    let node = Node()
    try node.channels[0].receive(.hello(hello(2).encoded))
    node.isReachable = false
    node.channels[0].close(promise: nil)
    node.loop.run()
    node.loop.advanceTime(by: .milliseconds(20))
    #expect(node.attempts == 2)
    node.loop.advanceTime(by: .seconds(10))
    let attempts = node.attempts
    #expect(10...20 ~= attempts)
    node.loop.advanceTime(by: .seconds(10))
    #expect(node.attempts == attempts + 10)
    node.isReachable = true
    node.loop.advanceTime(by: .seconds(1))
    #expect(node.channels.count == 2 && node.channels[1].isActive)
  }

  /// The link tries each of the peer's addresses in turn, because any of them may be stale.
  @Test func addressesAreTriedInRotation() throws {
    let node = Node(at: [1, 2, 3], listeningPort: 3)
    node.loop.advanceTime(by: .milliseconds(40))
    #expect(node.ports == [1, 2, 3])
    try node.channels[0].receive(.hello(hello(2).encoded))
    // The last working address is tried first.
    node.channels[0].close(promise: nil)
    node.loop.run()
    node.loop.advanceTime(by: .milliseconds(20))
    #expect(node.ports == [1, 2, 3, 3])
    // A different node now listens at that address, so the link tries the next address.
    try node.channels[1].receive(.hello(hello(3).encoded))
    node.loop.run()
    node.loop.advanceTime(by: .milliseconds(20))
    #expect(node.ports.suffix(2) == [3, 1])
  }

  @Test func changedAddressIsDialedImmediately() throws {
    let node = Node(at: [1], listeningPort: 2)
    node.loop.advanceTime(by: .seconds(60))
    let attempts = node.attempts
    node.peerLink.updateAddresses(Node.addresses([2, 1]))
    #expect(node.attempts == attempts + 1 && node.ports.last == 2)
    try node.channels[0].receive(.hello(hello(2).encoded))
    // An established connection is kept while its address is still listed.
    node.peerLink.updateAddresses(Node.addresses([1, 2]))
    node.loop.advanceTime(by: .seconds(60))
    #expect(node.channels[0].isActive && node.attempts == attempts + 1)
    let losses = node.disconnectCount
    node.listeningPort = 3
    node.peerLink.updateAddresses(Node.addresses([3, 1]))
    #expect(!node.channels[0].isActive && node.ports.last == 3)
    // The address changes again before the handshake completes.
    node.peerLink.updateAddresses(Node.addresses([4, 1]))
    #expect(!node.channels[1].isActive && node.ports.last == 4)
    node.loop.run()
    #expect(node.disconnectCount == losses + 2)
  }

  /// A flood of forged address changes must not cause a flood of connection attempts.
  @Test func onlyOneConnectionAttemptIsInFlight() throws {
    let node = Node(at: [1], listeningPort: 2)
    node.pendingConnects = []
    node.loop.advanceTime(by: .seconds(1))
    let attempts = node.attempts
    for port in 3..<1000 { node.peerLink.updateAddresses(Node.addresses([port])) }
    #expect(node.attempts == attempts)
    let pending = try #require(node.pendingConnects)
    node.pendingConnects = nil
    node.listeningPort = 999
    pending.last?.fail(ChannelError.eof)
    #expect(node.attempts == attempts + 1 && node.ports.last == 999)
    try node.channels[0].receive(.hello(hello(2).encoded))
    #expect(node.peerLink.send(heartbeat))
  }

  @Test func linkRejectsPeerWithWrongIDOrIncarnation() throws {
    let node = Node()
    try node.channels[0].receive(.hello(hello(3).encoded))
    #expect(!node.channels[0].isActive)
    node.handshakeError = .incarnationMismatch(2)
    node.loop.advanceTime(by: .seconds(1))
    try node.channels[1].receive(.hello(hello(2).encoded))
    #expect(!node.channels[1].isActive && !node.peerLink.send(heartbeat))
  }

  /// `send` drops the packet and returns `false` while the outbound buffer is full. This bounds the
  /// memory used for a peer that does not read.
  private func largePacket(bytes: Int) -> Packet {
    let info = SnapshotInfo(
      position: LogPosition(term: 1, index: 1),
      configuration: ConfigurationEntry(index: 0, configuration: Configuration()),
      uid: UID(high: 1, low: 1), bytes: 16 << 20)
    let chunk = FileChunk(
      file: .snapshot(info), offset: 0, bytes: bytes, epoch: ReplicationEpoch(),
      firstContactIndex: 0)
    let pattern = (0..<251).map { UInt8($0) }
    var content: [UInt8] = []
    while content.count < bytes { content += pattern }
    return Packet(
      Envelope(from: 1, to: 2, term: 1, .chunk(chunk)), chunk: Bytes(content)[0..<bytes])
  }

  @Test func sendFailsWhileOutboundBufferIsFull() throws {
    let node = Node()
    try node.channels[0].receive(.hello(hello(2).encoded))
    let packet = largePacket(bytes: 16 << 20)
    let accepted = (0..<10).prefix { _ in node.peerLink.send(packet) }.count
    #expect(accepted == 3)
    node.peerLink.flush()
    node.loop.run()
    #expect(node.peerLink.send(packet))
  }

  @Test func onlyOneNonMemberAtATimeHasALargeBacklog() throws {
    let nodes = [Node(), Node(), Node()]
    let (links, large) = (nodes.map(\.peerLink), largePacket(bytes: 1 << 20))
    for node in nodes { try node.channels[0].receive(.hello(hello(2).encoded)) }
    for node in nodes.dropLast() { node.listsPeer = false }
    #expect(links.map { $0.send(large, among: links) } == [true, false, true])
    #expect(links[1].send(heartbeat, among: links))
    let accepted = (0..<100_000).prefix { _ in links[1].send(heartbeat, among: links) }.count
    #expect(accepted < 10_000)
    links[0].flush()
    nodes[0].loop.run()
    #expect(links[1].send(large, among: links))
  }

  @Test func framesBehindALargeOneKeepTheirOrder() throws {
    let node = Node()
    try node.channels[0].receive(.hello(hello(2).encoded))
    _ = try node.channels[0].hellos()
    let large = largePacket(bytes: 3 << 20)
    #expect(node.peerLink.send(large) && node.peerLink.send(heartbeat))
    node.peerLink.announce()
    #expect(node.peerLink.send(large))
    node.peerLink.flush()
    node.loop.run()
    var (sent, expected) = (ByteBuffer(), ByteBuffer())
    while let piece = try node.channels[0].readOutbound(as: ByteBuffer.self) {
      #expect(piece.readableBytes <= 256 << 10)
      sent.writeImmutableBuffer(piece)
    }
    let frames: [PeerFrame] = [
      .packet(large.encoded), .packet(heartbeat.encoded), .hello(node.hello.encoded),
      .packet(large.encoded),
    ]
    for frame in frames { expected.writeFrame(frame) }
    let isEqual = sent == expected
    #expect(isEqual)
  }

  @Test func restOfALargeFrameIsNotSentOnTheNextConnection() throws {
    let node = Node()
    try node.channels[0].receive(.hello(hello(2).encoded))
    #expect(node.peerLink.send(largePacket(bytes: 3 << 20)))
    node.peerLink.flush()
    node.channels[0].close(promise: nil)
    node.loop.advanceTime(by: .seconds(1))
    try node.channels[1].receive(.hello(hello(2).encoded))
    #expect(node.peerLink.send(heartbeat))
    node.peerLink.flush()
    #expect(try node.channels[1].frames().count == 2)
  }

  @Test func closedLinkDoesNotReconnect() {
    let node = Node()
    node.peerLink.close()
    node.loop.advanceTime(by: .seconds(60))
    #expect(!node.channels[0].isActive && node.attempts == 1)
  }
}
