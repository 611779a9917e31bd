// PeerListenerTests: what a node hears, and from whom it hears nothing.

import LogBuffers
import LogFormat
import NIOCore
import NIOEmbedded
import Raft
import RaftLog
import RaftNode
import RaftTransport
import Testing

@Suite struct PeerListenerTests {
  private final class Node: SilentPeer, @unchecked Sendable {
    let loop = EmbeddedEventLoop()
    var refusal: HandshakeError?
    var fault: ProtocolViolation?
    var members: Set<NodeID> = [2]
    private(set) var packets: [Packet] = []
    private(set) var losses: [NodeID] = []
    private(set) var arriving: [NodeID] = []
    private var listener: PeerListener?

    init(guestsMax: Int = 10) {
      super.init()
      listener = PeerListener(logger: silent, delegate: self, guestsMax: guestsMax)
    }

    /// Somebody connects.
    func guest() throws -> EmbeddedChannel {
      let channel = EmbeddedChannel(loop: loop)
      try listener!.receive(channel)
      try channel.connect(to: SocketAddress(ipAddress: "127.0.0.1", port: 1)).wait()
      return channel
    }

    private(set) var greetings = 0
    override func validateHandshake(by hello: Hello) throws(HandshakeError) {
      greetings += 1
      if let refusal { throw refusal }
    }
    override func isMember(_ peer: PeerIdentity) -> Bool { members.contains(peer.id) }
    override func received(_ packet: Packet, from incarnation: UID) throws(ProtocolViolation) {
      packets.append(packet)
      if let fault { throw fault }
    }
    override func receivedPartialFrame(_ peer: NodeID, from incarnation: UID) {
      arriving.append(peer)
    }
    override func inboundClosed(_ peer: PeerIdentity) { losses.append(peer.id) }
  }

  private func packet(from id: NodeID) -> PeerFrame {
    .packet(Packet(Envelope(from: id, to: 1, term: 1, .timeoutNow)).encoded)
  }

  @Test func whoGreetsIsHeard() throws {
    let node = Node()
    let guest = try node.guest()
    try guest.hear(.hello(hello(2).encoded))
    #expect(try guest.hellos() == [node.hello])
    try guest.hear(packet(from: 2))
    #expect(node.packets.map(\.envelope.from) == [2])
    node.loop.advanceTime(by: .seconds(60))
    #expect(guest.isActive)
    guest.close(promise: nil)
    node.loop.run()
    #expect(node.losses == [2])
  }

  /// Heartbeats wait behind a long message: whoever sends that is there all the same.
  @Test func whoSaysSomethingLongIsHeardMeanwhile() throws {
    let node = Node()
    let guest = try node.guest()
    try guest.hear(.hello(hello(2).encoded))
    try guest.hear(packet(from: 2))
    #expect(node.arriving.isEmpty)
    var frame = ByteBuffer()
    frame.writeFrame(.packet(Bytes([UInt8](repeating: 0, count: 100_000))))
    try guest.writeInbound(frame.readSlice(length: 50_000)!)
    #expect(node.arriving == [2] && guest.isActive)
  }

  /// Whoever takes all connections keeps the real one out.
  @Test func aNodeSpeaksOnTwoConnectionsAtMost() throws {
    let node = Node()
    let guests = try (0..<5).map { _ in try node.guest() }
    for guest in guests { try guest.hear(.hello(hello(2).encoded)) }
    node.loop.run()
    #expect(guests.map(\.isActive) == [false, false, false, true, true])
    #expect(node.losses.isEmpty)
  }

  /// The network may tell late that a connection broke; by then there is another one.
  @Test func whoSpeaksOnANewConnectionIsNotLost() throws {
    let node = Node()
    let (old, new) = (try node.guest(), try node.guest())
    for guest in [old, new, new] { try guest.hear(.hello(hello(2).encoded)) }
    old.close(promise: nil)
    node.loop.run()
    #expect(node.losses.isEmpty)
    new.close(promise: nil)
    node.loop.run()
    #expect(node.losses == [2])
  }

  @Test func whoSaysNothingIsCutOff() throws {
    let node = Node()
    let guest = try node.guest()
    node.loop.advanceTime(by: .seconds(4))
    #expect(guest.isActive)
    node.loop.advanceTime(by: .seconds(2))
    #expect(!guest.isActive && node.losses.isEmpty)
  }

  @Test func nothingIsHeardBeforeAGreeting() throws {
    let node = Node()
    let guest = try node.guest()
    try guest.hear(packet(from: 2))
    #expect(!guest.isActive && node.packets.isEmpty)
    #expect(try guest.refusal() == "a packet before the greeting")
  }

  @Test func whoIsNotWantedIsToldWhy() throws {
    let node = Node()
    node.refusal = .notInitialMember(9)
    let guest = try node.guest()
    try guest.hear(.hello(hello(9).encoded))
    #expect(!guest.isActive)
    #expect(try guest.refusal() == HandshakeError.notInitialMember(9).description)
  }

  @Test func nobodySpeaksInTheNameOfOthers() throws {
    let node = Node()
    let guest = try node.guest()
    try guest.hear(.hello(hello(2).encoded))
    try guest.hear(packet(from: 3))
    #expect(!guest.isActive && node.packets.isEmpty)
    let other = try node.guest()
    try other.hear(.hello(hello(2).encoded))
    try other.hear(.hello(hello(3).encoded))
    #expect(try other.refusal() == "two nodes on one connection")
  }

  @Test func whoBreaksTheProtocolIsCutOff() throws {
    let node = Node()
    node.fault = ProtocolViolation(.invalidTerm, "a term that cannot be")
    let guest = try node.guest()
    try guest.hear(.hello(hello(2).encoded))
    try guest.hear(packet(from: 2))
    #expect(try guest.refusal() == "a term that cannot be")
  }

  /// What came together with something that ended the connection is not heard any more.
  @Test func whoWasRefusedIsNotHeard() throws {
    let node = Node()
    node.refusal = .notInitialMember(2)
    let guest = try node.guest()
    var both = ByteBuffer()
    both.writeFrame(.hello(hello(2).encoded))
    both.writeFrame(.hello(hello(2).encoded))
    try guest.writeInbound(both)
    #expect(node.greetings == 1)
    node.refusal = nil
    let other = try node.guest()
    try other.hear(.hello(hello(2).encoded))
    other.close(promise: nil)
    node.loop.run()
    #expect(node.losses == [2])
  }

  /// A stranger's word takes no memory.
  @Test func aStrangersFramesAreSmall() throws {
    let node = Node()
    let guest = try node.guest()
    var buffer = ByteBuffer()
    buffer.writeInteger(UInt32(PeerFrame.strangerBytesMax + 1), endianness: .little)
    buffer.writeRepeatingByte(1, count: 4)
    try guest.writeInbound(buffer)
    #expect(!guest.isActive)
    #expect(try guest.refusal() == "a frame of 1025 bytes")
  }

  /// What a node says that is no member may be long, for it may lead; but not what many say at once.
  @Test func strangersSayLongThingsOneAfterTheOther() throws {
    let node = Node()
    let guests = try (0..<4).map { _ in try node.guest() }
    for (i, guest) in guests.enumerated() {
      try guest.hear(.hello(hello(i == 3 ? 2 : 8).encoded(i)))
    }
    var long = ByteBuffer()
    long.writeFrame(.packet(Bytes([UInt8](repeating: 0, count: 100_000))))
    let (front, back) = (long.readSlice(length: 5000)!, long)
    for guest in guests { try guest.writeInbound(front) }
    // The last one is a member.
    #expect(guests.map(\.isRead) == [true, false, false, true])
    // One reading may bring the rest before it has an end.
    let quick = try node.guest()
    try quick.hear(.hello(hello(8).encoded(4)))
    try quick.writeInbound(front)
    #expect(!quick.isRead)
    try quick.writeInbound(back)
    #expect(quick.isRead)
    // It is no packet, and ends the connection; what counts is that it has arrived.
    try guests[0].writeInbound(back)
    #expect(guests.map(\.isRead) == [true, true, false, true])
    // Whoever does not go on gives way.
    node.loop.advanceTime(by: .seconds(3))
    #expect(!guests[1].isActive && guests[2].isActive && guests[2].isRead)
    node.loop.advanceTime(by: .seconds(60))
    #expect(guests[2].isActive, "nobody waits for it")
  }

  /// Also if it says something all the time.
  @Test func whoNeverComesToAnEndGivesWay() throws {
    let node = Node()
    let (slow, other) = (try node.guest(), try node.guest())
    var long = ByteBuffer()
    long.writeFrame(.packet(Bytes([UInt8](repeating: 0, count: 100_000))))
    for (i, guest) in [slow, other].enumerated() {
      try guest.hear(.hello(hello(8).encoded(i)))
      try guest.writeInbound(long.getSlice(at: 0, length: 5000)!)
    }
    for _ in 0..<5 {
      node.loop.advanceTime(by: .milliseconds(500))
      try slow.writeInbound(ByteBuffer(repeating: 0, count: 10))
    }
    #expect(slow.isActive && !other.isRead)
    node.loop.advanceTime(by: .milliseconds(600))
    #expect(!slow.isActive && other.isRead)
  }

  /// Whoever has said something long, and stays, keeps no memory.
  @Test func whatALongFrameTookIsLetGo() throws {
    var decoder = FrameDecoder(isGreeted: { true })
    var buffer = ByteBuffer()
    buffer.writeFrame(.packet(Bytes([UInt8](repeating: 0, count: 2 << 20))))
    buffer.writeInteger(UInt8(0))
    #expect(try decoder.decode(buffer: &buffer) != nil)
    #expect(buffer.readableBytes == 1 && buffer.capacity < 1 << 20)
  }

  /// So many connections and no more: whoever is no member makes room, and members stay.
  @Test func strangersMakeRoom() throws {
    let node = Node(guestsMax: 2)
    node.members = [2, 3]
    let (member, stranger) = (try node.guest(), try node.guest())
    try member.hear(.hello(hello(2).encoded))
    try stranger.hear(.hello(hello(9).encoded))
    let other = try node.guest()
    node.loop.run()
    #expect([member, stranger, other].map(\.isActive) == [true, false, true])
    try other.hear(.hello(hello(3).encoded))
    #expect(throws: FrameError.self) { _ = try node.guest() }
    member.close(promise: nil)
    node.loop.run()
    _ = try node.guest()
  }
}

extension Hello {
  /// The greeting of one of several directories.
  fileprivate func encoded(_ directory: Int) -> Bytes {
    var hello = self
    hello.identity.incarnation = UID(high: 1, low: UInt64(directory))
    return hello.encoded
  }
}

extension EmbeddedChannel {
  /// False while nothing more is read of it.
  fileprivate var isRead: Bool {
    options.last { $0.option is ChannelOptions.Types.AutoReadOption }?.value as? Bool ?? true
  }
}
