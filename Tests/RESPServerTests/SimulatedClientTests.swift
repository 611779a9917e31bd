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
  private let group: TestCluster<KeyspaceMachine>

  init() throws { group = try TestCluster(leaderTimeout: .zero) { _ in KeyspaceMachine() } }

  /// Connects a new client to `node`.
  private func client(of node: NodeID) throws -> EmbeddedChannel {
    let service = ClientService(
      group[node], on: group.host(of: node), ServerOptions(host: "", port: 0),
      logger: Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() })
    let channel = EmbeddedChannel()
    try channel.pipeline.syncOperations.addHandlers([Line(), service.makeHandler()])
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    return channel
  }

  /// Returns the server's output since the previous call.
  private func answer(_ channel: EmbeddedChannel) throws -> String {
    var text = ""
    while let chunk = try channel.readOutbound(as: ByteBuffer.self) {
      text += String(buffer: chunk)
    }
    return text
  }

  @Test func requestsWaitForALeader() throws {
    let leader = try group.leader()
    let others = group.nodes.filter { $0 != leader }
    group.kill(leader)
    let client = try client(of: others[0])
    try client.writeInbound(ByteBuffer(string: "SET a 1\r\nGET a\r\n"))
    #expect(try answer(client) == "")
    group.advance(by: .seconds(2))
    #expect(try answer(client) == "+OK\r\n$1\r\n1\r\n")
    // With two of the three nodes down, no leader can be elected.
    group.kill(others[1])
    group.advance(by: .seconds(10))
    try client.writeInbound(ByteBuffer(string: "SET a 2\r\n"))
    group.advance(by: .seconds(2))
    #expect(try answer(client) == "", "the request should still be waiting for a leader")
    group.advance(by: .seconds(2))
    #expect(try answer(client).hasPrefix("-CLUSTERDOWN "))
  }

  /// The client would never learn that the write took effect.
  @Test func requestIsNotRetriedAfterClientDisconnects() throws {
    let leader = try group.leader()
    let follower = try #require(group.nodes.first { $0 != leader })
    group.isolate(follower)
    group.advance(by: .seconds(10))
    let client = try client(of: follower)
    try client.writeInbound(ByteBuffer(string: "SET a 1\r\n"))
    group.advance(by: .milliseconds(100))
    _ = try client.finish(acceptAlreadyClosed: true)
    group.heal()
    group.advance(by: .seconds(5))
    let other = try self.client(of: follower)
    try other.writeInbound(ByteBuffer(string: "GET a\r\n"))
    group.advance(by: .seconds(1))
    #expect(try answer(other) == "$-1\r\n")
  }

  /// The write may have been committed, so a retry could apply it twice.
  @Test func writeWithUnknownOutcomeIsNotRetried() throws {
    let leader = try group.leader()
    let client = try client(of: leader)
    try client.writeInbound(ByteBuffer(string: "INCR n\r\n"))
    // Let the leader append the entry and start replicating it.
    group.advance(by: .microseconds(10))
    group.isolate(leader)
    group.advance(by: .seconds(5))
    #expect(try answer(client).hasPrefix("-UNKNOWNOUTCOME "))
    group.heal()
    let other = try self.client(of: try group.leader())
    try other.writeInbound(ByteBuffer(string: "GET n\r\n"))
    group.advance(by: .seconds(1))
    #expect(["$-1\r\n", "$1\r\n1\r\n"].contains(try answer(other)))
  }

  /// Backpressure bounds the memory used by a client that sends faster than the server can reply.
  @Test func readsPauseWhileRequestBacklogIsLarge() throws {
    let client = try client(of: try group.leader())
    let socket = try client.pipeline.syncOperations.handler(type: Line.self)
    let count = 300_000
    try client.writeInbound(ByteBuffer(string: String(repeating: "PING\r\n", count: count)))
    client.pipeline.read()
    #expect(socket.reads == 0, "reads should pause until the backlog drains")
    group.advance(by: .seconds(1))
    #expect(try answer(client).utf8.count == count * 7 && socket.reads == 1)
  }

  @Test func readsPauseWhileChannelIsUnwritable() throws {
    let client = try client(of: try group.leader())
    let socket = try client.pipeline.syncOperations.handler(type: Line.self)
    client.isWritable = false
    client.pipeline.fireChannelWritabilityChanged()
    client.pipeline.read()
    #expect(socket.reads == 0)
    try client.writeInbound(ByteBuffer(string: "PING\r\n"))
    #expect(try answer(client) == "")
    client.isWritable = true
    client.pipeline.fireChannelWritabilityChanged()
    #expect(try answer(client) == "+PONG\r\n" && socket.reads == 1)
  }

  /// After `QUIT` or a half-close, a client has one minute to read its remaining replies, and then
  /// two seconds to close the connection.
  @Test(arguments: [false, true]) func closingConnectionDrainsRepliesUntilTimeout(_ isHalfClosed: Bool) throws {
    for readsReplies in [true, false] {
      let client = try client(of: try group.leader())
      let socket = try client.pipeline.syncOperations.handler(type: Line.self)
      socket.isSlow = true
      if isHalfClosed {
        client.pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
      } else {
        try client.writeInbound(ByteBuffer(string: "QUIT\r\n"))
      }
      client.embeddedEventLoop.advanceTime(by: .seconds(30))
      #expect(client.isActive)
      if readsReplies { socket.deliver() }
      client.embeddedEventLoop.advanceTime(by: .seconds(readsReplies ? 2 : 30))
      #expect(!client.isActive)
      socket.deliver()
    }
  }
}

/// Stands in for the client's socket. It counts read requests and can stall writes.
private final class Line: ChannelOutboundHandler {
  typealias OutboundIn = ByteBuffer

  private(set) var reads = 0
  /// Whether writes stay pending until `completeWrites()` is called.
  var isSlow = false
  private var waiting: [EventLoopPromise<Void>] = []

  func read(context: ChannelHandlerContext) {
    reads += 1
    context.read()
  }

  func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
    guard isSlow else { return context.write(data, promise: promise) }
    if let promise { waiting.append(promise) }
  }

  func deliver() {
    for promise in waiting { promise.succeed() }
    waiting = []
  }
}
