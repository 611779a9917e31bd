// ReplicatedLogTests: nodes with threads, sockets and a disk of their own, on the loopback.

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

@Suite struct ReplicatedLogTests {
  private typealias Node = ReplicatedLog<Counter>

  /// Addresses for a group, on ports that the kernel chose.
  static func addresses(_ count: Int) async throws -> [PeerAddress] {
    try await LocalCluster.reservePorts(count).enumerated().map {
      PeerAddress(id: NodeID($0.offset + 1), host: "127.0.0.1", port: $0.element)
    }
  }

  /// A port that was chosen is nobody else's: only who reuses addresses, as nodes do, gets it by its number.
  ///
  /// The system keeps it for a minute. Beside the other tests an answer may take longer, and then says nothing.
  @Test func aChosenPortIsKept() async throws {
    let server = ServerBootstrap(group: MultiThreadedEventLoopGroup.singleton)
    var port: Int
    var isRefused: Bool
    var begin: ContinuousClock.Instant
    repeat {
      begin = .now
      port = try await Self.addresses(1)[0].port
      do {
        try await server.bind(host: "127.0.0.1", port: port).get().close()
        isRefused = false
      } catch {
        isRefused = true
      }
    } while begin.duration(to: .now) > .seconds(30)
    #expect(isRefused)
    let node = server.serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
    try await node.bind(host: "127.0.0.1", port: port).get().close()
  }

  /// Appends as soon as somebody leads.
  private static func append(
    _ text: String, to node: Node
  ) async throws(ReplicatedLogError) -> LogPosition {
    try await node.append([Bytes(text)])
  }

  private static func node(_ settings: ReplicatedLogOptions) throws -> Node {
    try ReplicatedLog(settings, machine: Counter())
  }

  /// The only member of its group, started with peers that are none.
  private static func founder(
    in directory: TemporaryDirectory, _ peers: [PeerAddress]
  ) async throws -> Node {
    let first = try Self.node(Self.settings(1, directory, [peers[0]]))
    async let founded: Void = first.run()
    _ = try await Self.append("first", to: first)
    first.stop()
    try await founded
    return try Self.node(Self.settings(1, directory, peers))
  }

  private static func settings(
    _ id: NodeID, _ directory: TemporaryDirectory, _ peers: [PeerAddress]
  ) -> ReplicatedLogOptions {
    ReplicatedLogOptions.forTests(id: id, path: directory.path, peers: peers, logger: silent)
  }

  /// Before anything is made of it.
  @Test func timeoutsThatCannotBeAreRefused() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    var settings = Self.settings(1, directory, try await Self.addresses(1))
    settings.node.raft.electionTimeout = .milliseconds(50)
    let error = #expect(throws: NodeError.self) { _ = try Self.node(settings) }
    #expect(error?.code == .invalidOptions)
  }

  @Test func aNodeAloneServesUntilItIsStopped() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let peers = try await Self.addresses(1)
    let node = try Self.node(Self.settings(1, directory, peers))
    async let end: Void = node.run()
    // The leader's own entry is the first one.
    let position = try await Self.append("first", to: node)
    #expect(position.index == 2)
    node.stop()
    try await end
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await node.append([Bytes("late")])
    }
    #expect(error?.code == .stopped)
    node.stop()
    let evidence = try DirectoryEvidence.collect(POSIXDirectory(path: directory.path))
    #expect(evidence.manifest?.state.isClosed == true)
  }

  @Test func threeNodesHoldOneLog() async throws {
    let peers = try await Self.addresses(3)
    let directories = peers.map { _ in TemporaryDirectory() }
    defer { withExtendedLifetime(directories) {} }
    let nodes = try zip(peers, directories).map {
      try Self.node(Self.settings($0.id, $1, peers))
    }
    try await withThrowingTaskGroup { group in
      for node in nodes { group.addTask { try await node.run() } }
      var indices: Set<LogIndex> = []
      for (i, node) in nodes.enumerated() {
        indices.insert(try await Self.append("entry \(i)", to: node).index)
      }
      #expect(indices.count == 3)
      for node in nodes { node.stop() }
      try await group.waitForAll()
    }
  }

  /// What a directory holds contradicts itself: the node says so, and ends.
  @Test func aNodeThatCannotTakePartSaysWhy() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let peers = try await Self.addresses(1)
    let first = try Self.node(Self.settings(1, directory, peers))
    async let end: Void = first.run()
    _ = try await Self.append("first", to: first)
    first.stop()
    try await end
    try forgetTerm(in: directory)
    let second = try Self.node(Self.settings(1, directory, peers))
    let error = await #expect(throws: NodeError.self) { try await second.run() }
    #expect(error?.code == .unsound)
    #expect(error?.message.contains("entries of term 1") == true, "\(String(describing: error))")
    let late = await #expect(throws: ReplicatedLogError.self) {
      try await second.append([Bytes("late")])
    }
    #expect(late?.code == .stopped)
  }

  /// The vote file says what no node writes: a term before that of the log.
  private func forgetTerm(in directory: TemporaryDirectory) throws {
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

  /// Who belongs to another group is told so; anybody else may be a member of whom this node has not heard.
  @Test func aStrangerIsRefused() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let peers = try await Self.addresses(1)
    let node = try Self.node(Self.settings(1, directory, peers))
    async let end: Void = node.run()
    _ = try await Self.append("first", to: node)
    let stranger = Hello(
      PeerIdentity(
        id: 9, incarnation: UID(high: 1, low: 9), group: UID(high: 1, low: 1), isBootstrapped: true)
    )
    let answer = try await greet(peers[0], with: stranger)
    guard case .refusal(let reason)? = answer else {
      Issue.record("it was greeted: \(String(describing: answer))")
      return
    }
    #expect(reason.contains("it belongs to group"))
    node.stop()
    try await end
  }

  /// A node that hears of a term that it has forgotten ends, and has to be replaced: that is not for whoever
  /// comes along to say.
  @Test func aGreetingDoesNotEndANode() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let peers = try await Self.addresses(2)
    let node = try await Self.founder(in: directory, peers)
    async let end: Void = node.run()
    _ = try await Self.append("second", to: node)
    var forged = hello(2)
    forged.observedTerm = 1 << 40
    let answer = try await greet(peers[0], with: forged)
    guard case .hello? = answer else {
      Issue.record("it was not greeted: \(String(describing: answer))")
      return
    }
    _ = try await Self.append("third", to: node)
    node.stop()
    try await end
  }

  /// Nor does somebody who speaks in its name, in a term that nobody was ever in: what a node has heard it tells
  /// whose directory that is, and who hears of a term that it has forgotten ends.
  @Test func aTermThatWasMadeUpIsNotRepeated() async throws {
    let directory = TemporaryDirectory()
    defer { withExtendedLifetime(directory) {} }
    let peers = try await Self.addresses(2)
    let node = try await Self.founder(in: directory, peers)
    async let end: Void = node.run()
    _ = try await Self.append("second", to: node)
    let forged = hello(2, boots: [Boot(counter: 1, random: 1)])
    let term = Term(1) << 40
    for receiver in [3, 2] as [NodeID] {
      let lie = Packet(Envelope(from: 2, to: receiver, term: term, .timeoutNow))
      _ = try await greet(peers[0], with: forged, saying: lie)
    }
    guard case .hello(let bytes)? = try await greet(peers[0], with: forged) else {
      Issue.record("it was not greeted")
      return
    }
    let answer = try Hello(decoding: bytes.span)
    #expect(answer.observedTerm < term)
    node.stop()
    try await end
  }

  /// - Returns: the first thing that is answered.
  private func greet(
    _ address: PeerAddress, with hello: Hello, saying packet: Packet? = nil
  ) async throws -> PeerFrame? {
    let channel = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
      .connect(host: address.host, port: address.port) { channel in
        channel.eventLoop.makeCompletedFuture {
          try NIOAsyncChannel<ByteBuffer, ByteBuffer>(wrappingChannelSynchronously: channel)
        }
      }
    var answer: PeerFrame?
    do {
      try await channel.executeThenClose { inbound, outbound in
        var greeting = ByteBuffer()
        greeting.writeFrame(.hello(hello.encoded))
        if let packet { greeting.writeFrame(.packet(packet.encoded)) }
        try await outbound.write(greeting)
        var received = ByteBuffer()
        for try await part in inbound {
          received.writeImmutableBuffer(part)
          var decoder = FrameDecoder(isGreeted: { false })
          answer = try decoder.decode(buffer: &received)
          if answer != nil { return }
        }
      }
    } catch let error as ChannelError where error == .ioOnClosedChannel && answer != nil {
      // Who refuses closes the connection as soon as that is said.
    }
    return answer
  }
}
