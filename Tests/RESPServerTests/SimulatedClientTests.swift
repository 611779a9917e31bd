// SimulatedClientTests: clients of a group whose time and network are simulated, over channels that are no sockets: what
// depends on when something happens is the same each time.

import LogFormat
import Logging
import NIOCore
import NIOEmbedded
import RESPServer
import RaftLog
import RaftLogTesting
import Testing

@Suite struct SimulatedClientTests {
  private let group: TestCluster<KeyspaceMachine>

  init() throws { group = try TestCluster(leaderTimeout: .zero) { _ in KeyspaceMachine() } }

  /// A client of a node, who says everything at once.
  private func client(of node: NodeID) throws -> EmbeddedChannel {
    let service = ClientService(
      group[node], on: group.host(of: node), ServerOptions(host: "", port: 0),
      logger: Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() })
    let channel = EmbeddedChannel()
    try channel.pipeline.syncOperations.addHandlers([Line(), service.makeHandler()])
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    return channel
  }

  /// What the server has said since somebody asked last.
  private func answer(_ channel: EmbeddedChannel) throws -> String {
    var text = ""
    while let piece = try channel.readOutbound(as: ByteBuffer.self) {
      text += String(buffer: piece)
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
    // Now nobody can lead.
    group.kill(others[1])
    group.advance(by: .seconds(10))
    try client.writeInbound(ByteBuffer(string: "SET a 2\r\n"))
    group.advance(by: .seconds(2))
    #expect(try answer(client) == "", "somebody may lead soon")
    group.advance(by: .seconds(2))
    #expect(try answer(client).hasPrefix("-CLUSTERDOWN "))
  }

  /// It cannot hear that it was done.
  @Test func nothingIsDoneForWhoHasLeft() throws {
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

  /// Nobody knows what becomes of it: to try again would be to do it twice.
  @Test func whatMayHaveBeenDoneIsNotTriedAgain() throws {
    let leader = try group.leader()
    let client = try client(of: leader)
    try client.writeInbound(ByteBuffer(string: "INCR n\r\n"))
    // It is in the leader's log, and on its way.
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

  /// Nobody has the server keep more by asking quicker than it answers.
  @Test func whoAsksForMuchHasToWait() throws {
    let client = try client(of: try group.leader())
    let line = try client.pipeline.syncOperations.handler(type: Line.self)
    let count = 300_000
    try client.writeInbound(ByteBuffer(string: String(repeating: "PING\r\n", count: count)))
    client.pipeline.read()
    #expect(line.reads == 0, "most of it waits for its turn")
    group.advance(by: .seconds(1))
    #expect(try answer(client).utf8.count == count * 7 && line.reads == 1)
  }

  @Test func whoDoesNotReadIsNotListenedTo() throws {
    let client = try client(of: try group.leader())
    let line = try client.pipeline.syncOperations.handler(type: Line.self)
    client.isWritable = false
    client.pipeline.fireChannelWritabilityChanged()
    client.pipeline.read()
    #expect(line.reads == 0)
    try client.writeInbound(ByteBuffer(string: "PING\r\n"))
    #expect(try answer(client) == "")
    client.isWritable = true
    client.pipeline.fireChannelWritabilityChanged()
    #expect(try answer(client) == "+PONG\r\n" && line.reads == 1)
  }

  /// It has a minute to take what it was told, however it has left, and then two seconds to close its side.
  @Test(arguments: [false, true]) func whoLeavesHearsTheEnd(hasClosed: Bool) throws {
    for takesIt in [true, false] {
      let client = try client(of: try group.leader())
      let line = try client.pipeline.syncOperations.handler(type: Line.self)
      line.isSlow = true
      if hasClosed {
        client.pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
      } else {
        try client.writeInbound(ByteBuffer(string: "QUIT\r\n"))
      }
      client.embeddedEventLoop.advanceTime(by: .seconds(30))
      #expect(client.isActive)
      if takesIt { line.deliver() }
      client.embeddedEventLoop.advanceTime(by: .seconds(takesIt ? 2 : 30))
      #expect(!client.isActive)
      line.deliver()
    }
  }
}

/// The way to a client: it counts how often somebody wants to read from there, and may take its time.
private final class Line: ChannelOutboundHandler {
  typealias OutboundIn = ByteBuffer

  private(set) var reads = 0
  /// What is said does not arrive before `deliver`.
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
