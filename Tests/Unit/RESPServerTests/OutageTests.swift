import LogFormat
import Logging
import NIOCore
import NIOEmbedded
import RESPServer
import RaftLog
import RaftLogTesting
import Testing

/// Tests which connections a node closes when it cannot serve, in a simulated cluster.
@Suite struct OutageTests {
  private let cluster: TestCluster<ReplicatedStateMachine<KeyspaceMachine>>
  private let leader: NodeID
  private let follower: NodeID

  init() throws {
    cluster = try TestCluster {
      var configuration = $0
      configuration.requestTimeout = .zero
      return ReplicatedStateMachine(configuration: configuration)
    }
    let leader = try cluster.leader()
    (self.leader, follower) = (leader, try #require(cluster.nodes.first { $0 != leader }))
    cluster.advance(by: .seconds(1))
  }

  private func serve(_ node: NodeID, leaderTimeout: Duration = .seconds(3)) -> ClientService {
    var options = ServerOptions(host: "", port: 0)
    options.leaderTimeout = leaderTimeout
    return ClientService(
      cluster[node], on: cluster.host(of: node), options,
      logger: Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() })
  }

  private func connect(to service: ClientService, sending commands: String...) throws
    -> EmbeddedChannel
  {
    let channel = EmbeddedChannel(handler: service.makeHandler())
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    try channel.send(commands)
    cluster.advance(by: .milliseconds(100))
    return channel
  }

  @Test func isolatedNodeAnswersAndThenClosesAllButReadOnlyConnections() throws {
    let service = serve(leader)
    let unused = try connect(to: service)
    let pooled = try connect(to: service, sending: "SET a 1")
    let queuing = try connect(to: service, sending: "MULTI", "SET a 2")
    let blocked = try connect(to: service, sending: "XREAD BLOCK 0 STREAMS s $")
    let local = try connect(to: service, sending: "READONLY")
    cluster.isolate(leader)
    cluster.advance(by: .seconds(2))
    // The outage begins while this command waits. The later ones do not wait again.
    try pooled.send(["SET a 3"])
    cluster.advance(by: .milliseconds(100))
    try pooled.send(["PING", "GET a", "PING", "WATCH a"])
    #expect(unused.isActive, "the grace period has not ended")
    cluster.advance(by: .seconds(3))

    #expect([unused, pooled, queuing, blocked].allSatisfy { !$0.isActive })
    let down = "-CLUSTERDOWN"
    #expect(try pooled.replies() == ["+OK", down, "+PONG", down, "+PONG", down])
    #expect(try queuing.replies() == ["+OK", "+QUEUED"])
    #expect(try blocked.replies() == [down])
    try local.send(["SET a 4", "PING", "GET a"])
    cluster.advance(by: .seconds(10))
    #expect(try local.replies() == ["+OK", down, "+PONG", "$1", "1"] && local.isActive)
  }

  @Test func connectionOpenedDuringAnOutageStaysUntilAKeyCommandFails() throws {
    let service = serve(follower)
    cluster.isolate(follower)
    cluster.advance(by: .seconds(10))
    let client = try connect(to: service, sending: "PING")
    cluster.advance(by: .seconds(60))
    #expect(try client.replies() == ["+PONG"] && client.isActive)
    try client.send(["GET a", "PING", "GET a"])
    cluster.advance(by: .seconds(4))
    #expect(try client.replies() == ["-CLUSTERDOWN", "+PONG", "-CLUSTERDOWN"] && !client.isActive)
  }

  @Test func nodeWhoseReadsHangConsumesNoRecords() throws {
    let service = serve(follower)
    _ = try connect(to: service, sending: "XADD s 1 f v", "XGROUP CREATE s g 0")
    cluster.host(of: follower).stall(.reader, until: .max / 2)
    cluster.advance(by: .seconds(10))
    let client = try connect(to: service, sending: "XREADGROUP GROUP g c STREAMS s >")
    #expect(try client.replies() == ["-CLUSTERDOWN"] && !client.isActive)
    #expect(try connect(to: serve(leader), sending: "XPENDING s g - + 1").replies() == ["*0"])
  }

  @Test func connectionStaysIfTheOutageEndsWhileItsCommandWaits() throws {
    let service = serve(follower)
    cluster.isolate(follower)
    cluster.advance(by: .seconds(10))
    let client = try connect(to: service, sending: "SET a 1")
    cluster.heal()
    cluster.advance(by: .seconds(10))
    #expect(try client.replies() == ["+OK"] && client.isActive)
  }

  @Test func commandWaitsForALongLeaderTimeoutBeforeItsConnectionCloses() throws {
    let client = try connect(to: serve(follower, leaderTimeout: .seconds(30)))
    cluster.isolate(follower)
    cluster.advance(by: .seconds(1))
    try client.send(["SET a 1"])
    cluster.advance(by: .seconds(20))
    try client.send(["GET a"])
    #expect(try client.replies() == [] && client.isActive)
    cluster.advance(by: .seconds(15))
    #expect(try client.replies() == ["-CLUSTERDOWN", "-CLUSTERDOWN"] && !client.isActive)
  }

  @Test func writeInFlightReportsItsUnknownOutcomeBeforeTheConnectionCloses() throws {
    let client = try connect(to: serve(follower))
    cluster.host(of: follower).stall(.stateMachine, until: .max / 2)
    try client.send(["SET a 1", "PING", "SET a 2"])
    cluster.advance(by: .seconds(20))
    #expect(try client.replies() == ["-UNKNOWNOUTCOME", "+PONG", "-CLUSTERDOWN"])
    #expect(!client.isActive)
  }

  @Test func electionClosesNoConnectionEvenIfACommandFails() throws {
    let client = try connect(to: serve(follower, leaderTimeout: .milliseconds(1)))
    cluster.advance(by: .seconds(2))
    cluster.kill(leader)
    for _ in 0..<500 {
      try client.send(["GET a"])
      cluster.advance(by: .milliseconds(20))
    }
    let replies = try client.replies()
    #expect(replies.contains("-CLUSTERDOWN") && replies.last == "$-1" && client.isActive)
  }
}

extension EmbeddedChannel {
  fileprivate func send(_ commands: [String]) throws {
    try writeInbound(ByteBuffer(string: commands.map { $0 + "\r\n" }.joined()))
  }

  /// Returns the first word of each line that the server has sent since the previous call.
  fileprivate func replies() throws -> [String] {
    var text = ""
    while let chunk = try readOutbound(as: ByteBuffer.self) { text += String(buffer: chunk) }
    return text.split(separator: "\r\n").map { String($0.prefix { $0 != " " }) }
  }
}
