import LogFormat
import Logging
import NIOCore
import NIOEmbedded
import RESPServer
import RaftLog
import RaftLogTesting
import Testing

/// Tests timing-dependent behavior deterministically, using embedded channels and a simulated
/// cluster.
@Suite struct SimulatedClientTests {
  private let cluster: TestCluster<ReplicatedStateMachine<KeyspaceMachine>>

  init() throws {
    cluster = try TestCluster {
      var configuration = $0
      configuration.requestTimeout = .zero
      return ReplicatedStateMachine(configuration: configuration)
    }
  }

  /// Connects a new client to `node`.
  private func connect(to node: NodeID) throws -> EmbeddedChannel {
    let service = ClientService(
      cluster[node], on: cluster.host(of: node), ServerOptions(host: "", port: 0),
      logger: Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() })
    let channel = EmbeddedChannel()
    try channel.pipeline.syncOperations.addHandlers([MockSocket(), service.makeHandler()])
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    return channel
  }

  /// Returns the server's output since the previous call.
  private func readReplies(_ channel: EmbeddedChannel) throws -> String {
    var text = ""
    while let chunk = try channel.readOutbound(as: ByteBuffer.self) {
      text += String(buffer: chunk)
    }
    return text
  }

  @Test func requestsWaitForALeader() throws {
    let leader = try cluster.leader()
    let others = cluster.nodes.filter { $0 != leader }
    cluster.kill(leader)
    let client = try connect(to: others[0])
    try client.writeInbound(ByteBuffer(string: "SET a 1\r\nGET a\r\n"))
    #expect(try readReplies(client) == "")
    cluster.advance(by: .seconds(2))
    #expect(try readReplies(client) == "+OK\r\n$1\r\n1\r\n")
    // With two of the three nodes down, no leader can be elected.
    cluster.kill(others[1])
    cluster.advance(by: .seconds(10))
    let late = try connect(to: others[0])
    try late.writeInbound(ByteBuffer(string: "SET a 2\r\n"))
    cluster.advance(by: .seconds(2))
    #expect(try readReplies(late) == "", "the request should still be waiting for a leader")
    cluster.advance(by: .seconds(2))
    #expect(try readReplies(late).hasPrefix("-CLUSTERDOWN "))
  }

  /// The server stops retrying a write once its client disconnects. Otherwise the write could take
  /// effect when the client can no longer receive the reply.
  @Test func requestIsNotRetriedAfterClientDisconnects() throws {
    let leader = try cluster.leader()
    let follower = try #require(cluster.nodes.first { $0 != leader })
    cluster.isolate(follower)
    cluster.advance(by: .seconds(10))
    let client = try connect(to: follower)
    try client.writeInbound(ByteBuffer(string: "SET a 1\r\n"))
    cluster.advance(by: .milliseconds(100))
    _ = try client.finish(acceptAlreadyClosed: true)
    cluster.heal()
    cluster.advance(by: .seconds(5))
    let other = try self.connect(to: follower)
    try other.writeInbound(ByteBuffer(string: "GET a\r\n"))
    cluster.advance(by: .seconds(1))
    #expect(try readReplies(other) == "$-1\r\n")
  }

  /// The server reports an unknown outcome instead of retrying. The write may have been committed,
  /// so a retry could apply it twice.
  @Test func writeWithUnknownOutcomeIsNotRetried() throws {
    let leader = try cluster.leader()
    let client = try connect(to: leader)
    try client.writeInbound(ByteBuffer(string: "INCR n\r\n"))
    // Let the leader append the entry and start replicating it.
    cluster.advance(by: .microseconds(10))
    cluster.isolate(leader)
    cluster.advance(by: .seconds(5))
    #expect(try readReplies(client).hasPrefix("-UNKNOWNOUTCOME "))
    cluster.heal()
    let other = try self.connect(to: try cluster.leader())
    try other.writeInbound(ByteBuffer(string: "GET n\r\n"))
    cluster.advance(by: .seconds(1))
    #expect(["$-1\r\n", "$1\r\n1\r\n"].contains(try readReplies(other)))
  }

  /// The server stops reading from the socket while many requests are queued. This bounds the
  /// memory used by a client that sends faster than the server can reply.
  @Test func readsPauseWhileRequestBacklogIsLarge() throws {
    let client = try connect(to: try cluster.leader())
    let socket = try client.pipeline.syncOperations.handler(type: MockSocket.self)
    let count = 300_000
    try client.writeInbound(ByteBuffer(string: String(repeating: "PING\r\n", count: count)))
    client.pipeline.read()
    #expect(socket.readCount == 0, "reads should pause until the backlog drains")
    cluster.advance(by: .seconds(1))
    #expect(try readReplies(client).utf8.count == count * 7 && socket.readCount == 1)
  }

  @Test func readsPauseWhileChannelIsUnwritable() throws {
    let client = try connect(to: try cluster.leader())
    let socket = try client.pipeline.syncOperations.handler(type: MockSocket.self)
    client.isWritable = false
    client.pipeline.fireChannelWritabilityChanged()
    client.pipeline.read()
    #expect(socket.readCount == 0)
    try client.writeInbound(ByteBuffer(string: "PING\r\n"))
    #expect(try readReplies(client) == "")
    client.isWritable = true
    client.pipeline.fireChannelWritabilityChanged()
    #expect(try readReplies(client) == "+PONG\r\n" && socket.readCount == 1)
  }

  /// The input ends at each point of the first read: its check, its proposal and its reply.
  @Test(arguments: [("XREAD", "0"), ("XREADGROUP GROUP g c", ">")])
  func halfClosedConnectionGetsTheAvailableRecords(command: String, position: String) throws {
    let leader = try cluster.leader()
    let follower = try #require(cluster.nodes.first { $0 != leader })
    let writer = try connect(to: leader)
    func read(_ key: String) -> String { "\(command) BLOCK 0 STREAMS \(key) \(position)\r\n" }
    func records(_ key: String) -> String {
      "*1\r\n*2\r\n$1\r\n\(key)\r\n*1\r\n*2\r\n$3\r\n1-0\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n"
    }
    for microseconds in [0, 100, 300, 1000, 3000, 10_000, 100_000] {
      let groups = ["a", "b", "c"].map { "XGROUP CREATE \($0) g 0 MKSTREAM\r\n" }.joined()
      try writer.writeInbound(
        ByteBuffer(string: "FLUSHALL\r\n\(groups)XADD a 1 f v\r\nXADD c 1 f v\r\n"))
      cluster.advance(by: .milliseconds(200))
      let client = try connect(to: follower)
      try client.writeInbound(ByteBuffer(string: read("a") + read("b") + read("c") + read("b")))
      cluster.advance(by: .microseconds(microseconds))
      client.pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
      cluster.advance(by: .seconds(1))
      #expect(try readReplies(client) == records("a") + "*-1\r\n" + records("c") + "*-1\r\n")
      #expect(!client.isActive)
    }
  }

  @Test func halfCloseAfterQuitKeepsUnsentReplies() throws {
    let client = try connect(to: try cluster.leader())
    let socket = try client.pipeline.syncOperations.handler(type: MockSocket.self)
    socket.stallsWrites = true
    try client.writeInbound(ByteBuffer(string: "QUIT\r\n"))
    client.pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
    #expect(client.isActive)
    socket.completeWrites()
    #expect(!client.isActive)
  }

  @Test func failedWatchAbortsOnlyNewTransactions() throws {
    let client = try connect(to: try cluster.leader())
    func lastReply(to lines: String...) throws -> Substring? {
      try client.writeInbound(ByteBuffer(string: lines.map { $0 + "\r\n" }.joined()))
      cluster.advance(by: .seconds(1))
      return try readReplies(client).split(separator: "\r\n").last
    }
    func failWatch() throws {
      #expect(try lastReply(to: "WATCH" + String(repeating: " n", count: 20_000))?.first == "-")
    }
    func increment(_ number: Int) throws -> Substring? {
      try lastReply(to: "MULTI", "RAFT SESSION 1 \(number)", "INCR n", "EXEC")
    }
    #expect(try lastReply(to: "RAFT SESSION", "WATCH n") == "+OK" && increment(1) == ":1")
    try failWatch()
    #expect(try increment(1) == ":1")
    try failWatch()
    #expect(try increment(2) == "*-1" && increment(2) == "*-1")
    try failWatch()
    #expect(try lastReply(to: "MULTI", "INCR n", "EXEC") == "*-1" && increment(3) == ":2")
  }

  /// After `QUIT` or a half-close, a client may pause for one minute before it reads its remaining
  /// replies, and then has two seconds to close the connection.
  @Test(arguments: [false, true]) func closingConnectionDrainsRepliesUntilTimeout(
    _ isHalfClosed: Bool
  ) throws {
    for readsReplies in [true, false] {
      let client = try connect(to: try cluster.leader())
      let socket = try client.pipeline.syncOperations.handler(type: MockSocket.self)
      socket.stallsWrites = true
      if isHalfClosed {
        client.pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
      } else {
        try client.writeInbound(ByteBuffer(string: "QUIT\r\n"))
      }
      cluster.advance(by: .seconds(30))
      #expect(client.isActive)
      if readsReplies { socket.completeWrites() }
      cluster.advance(by: .seconds(readsReplies ? 3 : 31))
      #expect(!client.isActive)
      socket.completeWrites()
    }
  }

  @Test func clientThatStopsWithinALargeRequestIsDisconnected() throws {
    let (large, small) = (try connect(to: 1), try connect(to: 1))
    try small.writeInbound(ByteBuffer(string: "*2\r\n$4\r\nECHO\r\n$9\r\n"))
    try large.writeInbound(ByteBuffer(string: "*2\r\n$4\r\nECHO\r\n$900000\r\n"))
    for _ in 0..<3 {
      try large.writeInbound(ByteBuffer(repeating: 0, count: 100_000))
      cluster.advance(by: .seconds(50))
      #expect(large.isActive)
    }
    cluster.advance(by: .seconds(11))
    #expect(!large.isActive && small.isActive)
  }

  @Test func closingConnectionStaysWhileItsClientReads() throws {
    let client = try connect(to: try cluster.leader())
    let socket = try client.pipeline.syncOperations.handler(type: MockSocket.self)
    let context = try client.pipeline.syncOperations.context(handler: socket)
    func setUnreadBytes(_ count: Int) {
      context.flush()
      context.write(NIOAny(ByteBuffer(repeating: 0, count: count)), promise: nil)
    }
    socket.stallsWrites = true
    setUnreadBytes(2)
    client.pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
    setUnreadBytes(1)
    cluster.advance(by: .seconds(61))
    #expect(client.isActive)
    cluster.advance(by: .seconds(60))
    #expect(!client.isActive)
    socket.completeWrites()
  }
}

/// Stands in for the client's socket. It counts read requests and can stall writes.
private final class MockSocket: ChannelOutboundHandler {
  typealias OutboundIn = ByteBuffer

  private(set) var readCount = 0
  /// Whether writes stay pending until `completeWrites()` is called.
  var stallsWrites = false
  private var pendingWrites: [EventLoopPromise<Void>] = []

  func read(context: ChannelHandlerContext) {
    readCount += 1
    context.read()
  }

  func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
    guard stallsWrites else { return context.write(data, promise: promise) }
    if let promise { pendingWrites.append(promise) }
  }

  func flush(context: ChannelHandlerContext) { if !stallsWrites { context.flush() } }

  func completeWrites() {
    for promise in pendingWrites { promise.succeed() }
    pendingWrites = []
  }
}
