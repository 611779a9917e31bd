import LogBuffers
import LogFormat
import NIOCore
import NIOEmbedded
import Raft
import RaftLog
import RaftNode
import RaftTransport
import Testing

/// Tests inbound peer connections: handshake, sender validation and resource limits.
@Suite struct PeerListenerTests {
  private final class Node: StubPeerDelegate, @unchecked Sendable {
    let loop = EmbeddedEventLoop()
    var handshakeError: HandshakeError?
    var violation: ProtocolViolation?
    var members: Set<NodeID> = [2]
    private(set) var packets: [Packet] = []
    private(set) var disconnectedPeers: [NodeID] = []
    private(set) var partialFrameSenders: [NodeID] = []
    private var listener: PeerListener?

    init(connectionsMax: Int = 10) {
      super.init()
      listener = PeerListener(logger: silentLogger, delegate: self, connectionsMax: connectionsMax)
    }

    /// Simulates a new inbound connection.
    func accept() throws -> EmbeddedChannel {
      let channel = EmbeddedChannel(loop: loop)
      try listener!.accept(channel)
      try channel.connect(to: SocketAddress(ipAddress: "127.0.0.1", port: 1)).wait()
      return channel
    }

    private(set) var handshakeCount = 0
    override func validateHandshake(inbound hello: Hello) throws(HandshakeError) {
      handshakeCount += 1
      if let handshakeError { throw handshakeError }
    }
    override func isMember(_ peer: PeerIdentity) -> Bool { members.contains(peer.id) }
    override func received(_ packet: Packet, from incarnation: UID) throws(ProtocolViolation) {
      packets.append(packet)
      if let violation { throw violation }
    }
    override func receivedPartialFrame(_ peer: NodeID, from incarnation: UID) {
      partialFrameSenders.append(peer)
    }
    override func inboundClosed(_ peer: PeerIdentity) { disconnectedPeers.append(peer.id) }
  }

  private func packet(from id: NodeID) -> PeerFrame {
    .packet(Packet(Envelope(from: id, to: 1, term: 1, .timeoutNow)).encoded)
  }

  @Test func packetsAreDeliveredAfterHandshake() throws {
    let node = Node()
    let channel = try node.accept()
    try channel.receive(.hello(hello(2).encoded))
    #expect(try channel.hellos() == [node.hello])
    try channel.receive(packet(from: 2))
    #expect(node.packets.map(\.envelope.from) == [2])
    node.loop.advanceTime(by: .seconds(60))
    #expect(channel.isActive)
    channel.close(promise: nil)
    node.loop.run()
    #expect(node.disconnectedPeers == [2])
  }

  /// A large frame delays the heartbeats that follow it, so partial data must count as evidence
  /// that the peer is alive.
  @Test func partialFrameIsReportedToDelegate() throws {
    let node = Node()
    let channel = try node.accept()
    try channel.receive(.hello(hello(2).encoded))
    try channel.receive(packet(from: 2))
    #expect(node.partialFrameSenders.isEmpty)
    var frame = ByteBuffer()
    frame.writeFrame(.packet(Bytes([UInt8](repeating: 0, count: 100_000))))
    try channel.writeInbound(frame.readSlice(length: 50_000)!)
    #expect(node.partialFrameSenders == [2] && channel.isActive)
  }

  /// A follower takes such a report for a heartbeat, so the pre-votes of a former leader with a
  /// shorter log would keep it from ever campaigning.
  @Test func partialPreVoteIsNotReported() throws {
    let node = Node()
    let channel = try node.accept()
    try channel.receive(.hello(hello(2).encoded))
    let request = VoteRequest(term: 2, last: LogPosition(), voterIncarnation: UID(high: 1, low: 1))
    var frame = ByteBuffer()
    frame.writeFrame(.packet(Packet(Envelope(from: 2, to: 1, term: 1, .preVote(request))).encoded))
    while let byte = frame.readSlice(length: 1) { try channel.writeInbound(byte) }
    #expect(node.packets.count == 1 && node.partialFrameSenders.isEmpty)
  }

  /// The listener keeps only a peer's two newest connections. Otherwise an impostor could occupy
  /// every connection slot and lock out the real member.
  @Test func peerIsLimitedToTwoConnections() throws {
    let node = Node()
    let channels = try (0..<5).map { _ in try node.accept() }
    for channel in channels { try channel.receive(.hello(hello(2).encoded)) }
    node.loop.run()
    #expect(channels.map(\.isActive) == [false, false, false, true, true])
    #expect(node.disconnectedPeers.isEmpty)
  }

  /// A peer is reported as disconnected only when its last connection closes, because a broken
  /// connection may be detected after the peer has already reconnected.
  @Test func disconnectIsReportedOnlyForLastConnection() throws {
    let node = Node()
    let (old, new) = (try node.accept(), try node.accept())
    for channel in [old, new, new] { try channel.receive(.hello(hello(2).encoded)) }
    old.close(promise: nil)
    node.loop.run()
    #expect(node.disconnectedPeers.isEmpty)
    new.close(promise: nil)
    node.loop.run()
    #expect(node.disconnectedPeers == [2])
  }

  @Test func connectionWithoutHandshakeTimesOut() throws {
    let node = Node()
    let channel = try node.accept()
    node.loop.advanceTime(by: .seconds(4))
    #expect(channel.isActive)
    node.loop.advanceTime(by: .seconds(2))
    #expect(!channel.isActive && node.disconnectedPeers.isEmpty)
  }

  @Test func packetBeforeHandshakeIsRejected() throws {
    let node = Node()
    let channel = try node.accept()
    try channel.receive(packet(from: 2))
    #expect(!channel.isActive && node.packets.isEmpty)
    #expect(try channel.rejectionReason() == "received a packet before the handshake")
  }

  @Test func rejectedPeerReceivesReason() throws {
    let node = Node()
    node.handshakeError = .notInitialMember(9)
    let channel = try node.accept()
    try channel.receive(.hello(hello(9).encoded))
    #expect(!channel.isActive)
    #expect(try channel.rejectionReason() == HandshakeError.notInitialMember(9).description)
  }

  @Test func senderMustMatchHandshakeIdentity() throws {
    let node = Node()
    let channel = try node.accept()
    try channel.receive(.hello(hello(2).encoded))
    try channel.receive(packet(from: 3))
    #expect(!channel.isActive && node.packets.isEmpty)
    let other = try node.accept()
    try other.receive(.hello(hello(2).encoded))
    try other.receive(.hello(hello(3).encoded))
    #expect(try other.rejectionReason() == "the peer changed its identity after the handshake")
  }

  @Test func protocolViolationIsReportedToPeer() throws {
    let node = Node()
    node.violation = ProtocolViolation(.invalidTerm, "invalid term")
    let channel = try node.accept()
    try channel.receive(.hello(hello(2).encoded))
    try channel.receive(packet(from: 2))
    #expect(try channel.rejectionReason() == "invalid term")
  }

  /// Both frames arrive in one read, so the second is already buffered when the first is rejected.
  @Test func framesAfterRejectionAreIgnored() throws {
    let node = Node()
    node.handshakeError = .notInitialMember(2)
    let channel = try node.accept()
    var both = ByteBuffer()
    both.writeFrame(.hello(hello(2).encoded))
    both.writeFrame(.hello(hello(2).encoded))
    try channel.writeInbound(both)
    #expect(node.handshakeCount == 1)
    node.handshakeError = nil
    let other = try node.accept()
    try other.receive(.hello(hello(2).encoded))
    other.close(promise: nil)
    node.loop.run()
    #expect(node.disconnectedPeers == [2])
  }

  /// The length field alone triggers the rejection, so an unidentified peer cannot make the node
  /// buffer a large frame.
  @Test func largeFrameBeforeHandshakeIsRejected() throws {
    let node = Node()
    let channel = try node.accept()
    var buffer = ByteBuffer()
    buffer.writeInteger(UInt32(PeerFrame.handshakeBytesMax + 1), endianness: .little)
    buffer.writeRepeatingByte(1, count: 4)
    try channel.writeInbound(buffer)
    #expect(!channel.isActive)
    #expect(try channel.rejectionReason() == "frame too large: 1025 bytes (limit 1024)")
  }

  @Test(arguments: [1, 2] as [UInt64])
  func onlyPacketsMayBeLargeAfterHandshake(kind: UInt64) throws {
    let node = Node()
    let channel = try node.accept()
    try channel.receive(.hello(hello(2).encoded))
    var buffer = ByteBuffer()
    buffer.writeInteger(kind << 32 | 1025, endianness: .little)
    try channel.writeInbound(buffer)
    #expect(try channel.rejectionReason() == "frame too large: 1025 bytes (limit 1024)")
  }

  /// The listener reads a large frame from only one non-member at a time, to bound memory use. It
  /// cannot reject such frames, because the sender may be a leader that this node does not know
  /// yet.
  @Test func nonMembersSendLargeFramesOneAtATime() throws {
    let node = Node()
    let channels = try (0..<4).map { _ in try node.accept() }
    for (i, channel) in channels.enumerated() {
      try channel.receive(.hello(hello(i == 3 ? 2 : 8).encoded(i)))
    }
    var largeFrame = ByteBuffer()
    largeFrame.writeFrame(.packet(Bytes([UInt8](repeating: 0, count: 100_000))))
    let (head, tail) = (largeFrame.readSlice(length: 5000)!, largeFrame)
    for channel in channels { try channel.writeInbound(head) }
    // The last connection belongs to a member and is not paused.
    #expect(channels.map(\.isReading) == [true, false, false, true])
    // A read that is already in progress can complete the frame on a paused connection.
    let quick = try node.accept()
    try quick.receive(.hello(hello(8).encoded(4)))
    try quick.writeInbound(head)
    #expect(!quick.isReading)
    try quick.writeInbound(tail)
    #expect(quick.isReading)
    // The frame is not a valid packet and closes the connection, but completing it still resumes
    // the next sender.
    try channels[0].writeInbound(tail)
    #expect(channels.map(\.isReading) == [true, true, false, true])
    // A stalled sender is disconnected if another sender is waiting.
    node.loop.advanceTime(by: .seconds(3))
    #expect(!channels[1].isActive && channels[2].isActive && channels[2].isReading)
    node.loop.advanceTime(by: .seconds(60))
    #expect(channels[2].isActive, "no other sender is waiting")
  }

  @Test func hugeFrameOfANonMemberIsSkippedUnlessItIsOfThisCluster() throws {
    let node = Node()
    let channel = try node.accept()
    try channel.receive(.hello(hello(8).encoded))
    let junk = Bytes([UInt8](repeating: 0, count: PeerFrame.strangerBytesMax + 1))
    var input = ByteBuffer()
    input.writeFrame(.packet(junk))
    input.writeFrame(packet(from: 8))
    try channel.writeInbound(input.readSlice(length: 5000)!)
    try channel.writeInbound(input)
    #expect(channel.isActive && node.packets.count == 1)
    var joined = hello(8)
    (joined.identity.group, joined.identity.isBootstrapped) = (node.acceptedGroup, true)
    try channel.receive(.hello(joined.encoded))
    try channel.receive(.packet(junk))
    #expect(!channel.isActive, "the frame is decoded, and is invalid")
  }

  /// Sending a few bytes at a time must not extend the deadline for a large frame.
  @Test func tricklingSenderIsDisconnectedWhenAnotherWaits() throws {
    let node = Node()
    let (slow, other) = (try node.accept(), try node.accept())
    var largeFrame = ByteBuffer()
    largeFrame.writeFrame(.packet(Bytes([UInt8](repeating: 0, count: 100_000))))
    for (i, channel) in [slow, other].enumerated() {
      try channel.receive(.hello(hello(8).encoded(i)))
      try channel.writeInbound(largeFrame.getSlice(at: 0, length: 5000)!)
    }
    for _ in 0..<5 {
      node.loop.advanceTime(by: .milliseconds(500))
      try slow.writeInbound(ByteBuffer(repeating: 0, count: 10))
    }
    #expect(slow.isActive && !other.isReading)
    node.loop.advanceTime(by: .milliseconds(600))
    #expect(!slow.isActive && other.isReading)
  }

  /// An idle connection must not retain the memory of its largest frame.
  @Test func bufferShrinksAfterLargeFrame() throws {
    var decoder = FrameDecoder(isHandshakeComplete: { true })
    var buffer = ByteBuffer()
    buffer.writeFrame(.packet(Bytes([UInt8](repeating: 0, count: 2 << 20))))
    buffer.writeInteger(UInt8(0))
    #expect(try decoder.decode(buffer: &buffer) != nil)
    #expect(buffer.readableBytes == 1 && buffer.capacity < 1 << 20)
  }

  @Test func connectionLimitEvictsOnlyNonMembers() throws {
    let node = Node(connectionsMax: 2)
    node.members = [2, 3]
    let (member, nonMember) = (try node.accept(), try node.accept())
    try member.receive(.hello(hello(2).encoded))
    try nonMember.receive(.hello(hello(9).encoded))
    let other = try node.accept()
    node.loop.run()
    #expect([member, nonMember, other].map(\.isActive) == [true, false, true])
    try other.receive(.hello(hello(3).encoded))
    #expect(throws: FrameError.self) { _ = try node.accept() }
    member.close(promise: nil)
    node.loop.run()
    _ = try node.accept()
  }
}

extension Hello {
  /// Encodes the handshake with a distinct incarnation for each number.
  fileprivate func encoded(_ incarnationNumber: Int) -> Bytes {
    var hello = self
    hello.identity.incarnation = UID(high: 1, low: UInt64(incarnationNumber))
    return hello.encoded
  }
}

extension EmbeddedChannel {
  /// Whether `autoRead` is enabled.
  fileprivate var isReading: Bool {
    options.last { $0.option is ChannelOptions.Types.AutoReadOption }?.value as? Bool ?? true
  }
}
