import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import Logging
import NIOCore
import NIOPosix
import Raft
import RaftClusterTools
import RaftLog
import RaftNode
import RaftTransport
import TestSupport
import Testing

/// Tests node startup, shutdown and handshakes with real threads, disks and loopback sockets.
@Suite struct ReplicatedLogTests {
  private typealias Node = ReplicatedStateMachine<Counter>

  /// Returns loopback addresses for `count` nodes, on reserved ports.
  static func addresses(_ count: Int) async throws -> [PeerAddress] {
    try await LocalCluster.reservePorts(count).enumerated().map {
      PeerAddress(id: NodeID($0.offset + 1), host: "127.0.0.1", port: $0.element)
    }
  }

  /// A reserved port stays in `TIME_WAIT` for one minute. Concurrent tests can delay the bind past
  /// that time, so a slow attempt is inconclusive and is repeated.
  @Test func reservedPortCanBeBoundOnlyWithReuseAddr() async throws {
    let server = ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
    var port: Int
    var didBindFail: Bool
    var begin: ContinuousClock.Instant
    repeat {
      begin = .now
      port = try await Self.addresses(1)[0].port
      do {
        try await server.bind(host: "127.0.0.1", port: port).get().close()
        didBindFail = false
      } catch {
        didBindFail = true
      }
    } while begin.duration(to: .now) > .seconds(30)
    #expect(didBindFail)
    let reusingServer = server.serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
    try await reusingServer.bind(host: "127.0.0.1", port: port).get().close()
  }

  /// Bootstraps a single-node cluster, then reopens the node with a peer list that includes
  /// non-members.
  private static func makeSoleMember(
    in directory: TemporaryDirectory, _ peers: [PeerAddress]
  ) async throws -> Node {
    let first = Node(Self.makeConfiguration(1, directory, [peers[0]]))
    async let bootstrapTask: Void = first.run()
    _ = try await first.perform("first")
    first.stop()
    try await bootstrapTask
    return Node(Self.makeConfiguration(1, directory, peers))
  }

  private static func makeConfiguration(
    _ id: NodeID, _ directory: TemporaryDirectory, _ peers: [PeerAddress]
  ) -> NodeConfiguration {
    NodeConfiguration.forTests(id: id, path: directory.path, peers: peers, logger: silentLogger)
  }

  @Test func singleNodeAcceptsAppendsUntilStopped() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let peers = try await Self.addresses(1)
    let node = Node(Self.makeConfiguration(1, directory, peers))
    async let nodeTask: Void = node.run()
    #expect(try await node.perform("first") == 1)
    node.stop()
    try await nodeTask
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await node.perform("late")
    }
    #expect(error?.code == .stopped)
    node.stop()
    let evidence = try DirectoryEvidence.collect(POSIXDirectory(path: directory.path))
    #expect(evidence.manifest?.state.isClosed == true)
  }

  @Test func nodeWithInconsistentStateFailsWithReason() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let peers = try await Self.addresses(1)
    let first = Node(Self.makeConfiguration(1, directory, peers))
    async let nodeTask: Void = first.run()
    _ = try await first.perform("first")
    first.stop()
    try await nodeTask
    try resetHardState(in: directory)
    let second = Node(Self.makeConfiguration(1, directory, peers))
    let error = await #expect(throws: LogError.self) { try await second.run() }
    #expect(error?.code == .corrupt)
    #expect(error?.message.contains("had reached term 1") == true, "\(String(describing: error))")
    let late = await #expect(throws: ReplicatedLogError.self) {
      try await second.perform("late")
    }
    #expect(late?.code == .stopped)
  }

  /// Rewrites both vote files with term 0, which is lower than the term of the log's entries.
  private func resetHardState(in directory: TemporaryDirectory) throws {
    let disk = try POSIXDirectory(path: directory.path)
    for name in VoteFile.names {
      let file = try disk.open(name, .update)
      let bytes = try file.read(Layout.voteFile, at: 0)
      var vote = try VoteFile(decoding: bytes.span)
      vote.state = HardState()
      vote.generation += 2
      try file.write(vote.encoded(), at: 0)
    }
  }

  /// The peer is rejected because its group ID differs. Its unknown node ID would not be a
  /// sufficient reason, because the ID could belong to a newly added member.
  @Test func peerFromAnotherClusterIsRejected() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let peers = try await Self.addresses(1)
    let node = Node(Self.makeConfiguration(1, directory, peers))
    async let nodeTask: Void = node.run()
    _ = try await node.perform("first")
    let foreignHello = Hello(
      PeerIdentity(
        id: 9, incarnation: UID(high: 1, low: 9), group: UID(high: 1, low: 1), isBootstrapped: true)
    )
    let reply = try await handshake(peers[0], with: foreignHello)
    guard case .rejection(let reason)? = reply else {
      Issue.record("expected a rejection, got \(String(describing: reply))")
      return
    }
    #expect(reason.contains("it belongs to group"))
    node.stop()
    try await nodeTask
  }

  /// A node halts if a peer reports having seen it in a term above its stored term. The node must
  /// ignore such a report on an inbound connection, which anyone can open.
  @Test func forgedObservedTermDoesNotHaltNode() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let peers = try await Self.addresses(2)
    let node = try await Self.makeSoleMember(in: directory, peers)
    async let nodeTask: Void = node.run()
    _ = try await node.perform("second")
    var forged = hello(2)
    forged.observedTerm = 1 << 40
    let reply = try await handshake(peers[0], with: forged)
    guard case .hello? = reply else {
      Issue.record("expected a handshake reply, got \(String(describing: reply))")
      return
    }
    _ = try await node.perform("third")
    node.stop()
    try await nodeTask
  }

  /// A handshake reply reports the highest term seen from the peer. Forged packets must not raise
  /// that term, or the real peer would conclude that it had lost its hard state and would halt.
  @Test func forgedTermIsNotEchoedInHandshake() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let peers = try await Self.addresses(2)
    let node = try await Self.makeSoleMember(in: directory, peers)
    async let nodeTask: Void = node.run()
    _ = try await node.perform("second")
    let forged = hello(2, boots: [Boot(counter: 1, random: 1)])
    let term = Term(1) << 40
    for receiver in [3, 2] as [NodeID] {
      let forgedPacket = Packet(Envelope(from: 2, to: receiver, term: term, .timeoutNow))
      _ = try await handshake(peers[0], with: forged, thenSend: forgedPacket)
    }
    guard case .hello(let bytes)? = try await handshake(peers[0], with: forged) else {
      Issue.record("expected a handshake reply")
      return
    }
    let reply = try Hello(decoding: bytes.span)
    #expect(reply.observedTerm < term)
    node.stop()
    try await nodeTask
  }

  /// Sends `hello` and an optional packet on a new connection, and returns the first frame of the
  /// reply.
  private func handshake(
    _ address: PeerAddress, with hello: Hello, thenSend packet: Packet? = nil
  ) async throws -> PeerFrame? {
    let channel = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
      .connect(host: address.host, port: address.port) { channel in
        channel.eventLoop.makeCompletedFuture {
          try NIOAsyncChannel<ByteBuffer, ByteBuffer>(wrappingChannelSynchronously: channel)
        }
      }
    var reply: PeerFrame?
    do {
      try await channel.executeThenClose { inbound, outbound in
        var request = ByteBuffer()
        request.writeFrame(.hello(hello.encoded))
        if let packet { request.writeFrame(.packet(packet.encoded)) }
        try await outbound.write(request)
        var received = ByteBuffer()
        for try await chunk in inbound {
          received.writeImmutableBuffer(chunk)
          var decoder = FrameDecoder(isHandshakeComplete: { false })
          reply = try decoder.decode(buffer: &received)
          if reply != nil { return }
        }
      }
    } catch let error as ChannelError where error == .ioOnClosedChannel && reply != nil {
      // The node closes the connection immediately after it sends a rejection.
    }
    return reply
  }
}
