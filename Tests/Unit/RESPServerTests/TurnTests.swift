import LogFormat
import Logging
import NIOCore
import NIOEmbedded
import RESPServer
import RaftLog
import RaftLogTesting
import RaftTransport
import Testing

/// Tests how connections share the event loop. Simulated time stands still during a turn, so only
/// charged time uses up a turn or a slice.
@Suite struct TurnTests {
  private let cluster: TestCluster<ReplicatedStateMachine<KeyspaceMachine>>
  private let turns: TurnScheduler
  private let service: ClientService

  init() throws {
    cluster = try TestCluster {
      var configuration = $0
      configuration.requestTimeout = .zero
      return ReplicatedStateMachine(configuration: configuration)
    }
    let leader = try cluster.leader()
    turns = cluster.host(of: leader).turns
    service = ClientService(
      cluster[leader], on: cluster.host(of: leader), ServerOptions(host: "", port: 0),
      logger: Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() })
  }

  /// Stands in for a socket, and counts the requests to read from it.
  private final class Socket: ChannelOutboundHandler {
    typealias OutboundIn = ByteBuffer

    private(set) var readCount = 0
    var onClose = {}

    func read(context: ChannelHandlerContext) { readCount += 1 }

    func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
      onClose()
      context.close(mode: mode, promise: promise)
    }
  }

  private func connect(_ socket: Socket = Socket(), queue: TurnScheduler.Queue = .clients) throws
    -> EmbeddedChannel
  {
    let channel = EmbeddedChannel()
    try channel.pipeline.syncOperations.addHandlers(
      socket, ReadPacer(turns, queue: queue), service.makeHandler())
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    return channel
  }

  private func replies(_ channel: EmbeddedChannel) throws -> String {
    var text = ""
    while let chunk = try channel.readOutbound(as: ByteBuffer.self) {
      text += String(buffer: chunk)
    }
    return text
  }

  private func useUpSlice() { #expect(turns.runNow { turns.charge(.seconds(1)) }) }

  @Test func loopPausesAfterEachSliceAndQueuesAlternate() {
    let host = cluster.host(of: cluster.nodes[0])
    var started: [(queue: TurnScheduler.Queue, time: Duration)] = []
    for queue in Array(repeating: TurnScheduler.Queue.clients, count: 100) + [.http] {
      turns.enqueue(in: queue) {
        started.append((queue, host.now))
        turns.charge(.milliseconds(1))
      }
    }
    cluster.advance(by: .seconds(1))
    #expect(started.count == 101)
    #expect(Dictionary(grouping: started, by: \.time).values.allSatisfy { $0.count <= 2 })
    #expect(started.prefix(2).contains { $0.queue == .http })
  }

  @Test func onlyUrgentWorkRunsDuringAPause() {
    useUpSlice()
    #expect(!turns.runNow { Issue.record("the turn should wait") })
    #expect(turns.runNow(isUrgent: true) {})
    cluster.advance(by: .milliseconds(1))
    #expect(turns.runNow {})
  }

  @Test func connectionDoesNotReadWhileItsInputWaits() throws {
    let socket = Socket()
    let client = try connect(socket)
    useUpSlice()
    try client.writeInbound(ByteBuffer(string: "PING\r\n"))
    client.pipeline.read()
    #expect(try replies(client) == "" && socket.readCount == 0)
    cluster.advance(by: .milliseconds(1))
    #expect(try replies(client) == "+PONG\r\n" && socket.readCount == 1)
  }

  @Test func halfCloseFollowsTheInputThatWaits() throws {
    let client = try connect()
    useUpSlice()
    for request in ["INCR n\r\n", "INCR n\r\n"] {
      try client.writeInbound(ByteBuffer(string: request))
    }
    client.pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed)
    cluster.advance(by: .seconds(1))
    #expect(try replies(client) == ":1\r\n:2\r\n" && !client.isActive)
  }

  @Test func longInputDoesNotDelayOtherClients() throws {
    let (busy, other) = (try connect(), try connect())
    let echo = "*2\r\n$4\r\nECHO\r\n$3000000\r\n" + String(repeating: "a", count: 3_000_000)
    try busy.writeInbound(ByteBuffer(string: echo + "\r\n"))
    try other.writeInbound(ByteBuffer(string: "PING\r\n"))
    cluster.advance(by: .microseconds(30))
    #expect(try replies(other) == "+PONG\r\n" && replies(busy).isEmpty)
    cluster.advance(by: .seconds(1))
    #expect(try replies(busy).utf8.count == 3_000_012)
  }

  /// A TLS connection starts in the queue of handshakes, and leaves it with its first request.
  @Test func handshakesDoNotDelayEstablishedClients() throws {
    let (established, new) = (try connect(queue: .handshakes), try connect(queue: .handshakes))
    try established.writeInbound(ByteBuffer(string: "PING\r\n"))
    for _ in 0..<100 { turns.enqueue(in: .handshakes) { turns.charge(.milliseconds(1)) } }
    for client in [new, established] { try client.writeInbound(ByteBuffer(string: "PING\r\n")) }
    cluster.advance(by: .microseconds(200))
    #expect(try replies(established) == "+PONG\r\n+PONG\r\n" && replies(new) == "")
    cluster.advance(by: .seconds(1))
    #expect(try replies(new) == "+PONG\r\n")
  }

  @Test func blockedClientIsReadBeyondTheUsualBacklog() throws {
    let socket = Socket()
    let client = try connect(socket)
    try client.writeInbound(ByteBuffer(string: "XREAD BLOCK 0 STREAMS s $\r\n"))
    for bytes in [2 << 20, 14 << 20] {
      try client.writeInbound(ByteBuffer(repeating: 10, count: bytes))
      cluster.advance(by: .seconds(1))
      client.pipeline.read()
      #expect(socket.readCount == 1)
    }
  }

  @Test func clientKillSelectsByTypeUserAndAge() throws {
    let old = try connect()
    cluster.advance(by: .seconds(10))
    let (caller, subscriber, young) = (try connect(), try connect(), try connect())
    try subscriber.writeInbound(ByteBuffer(string: "SUBSCRIBE +switch-master\r\n"))
    func call(_ arguments: String) throws -> String {
      try caller.writeInbound(ByteBuffer(string: "CLIENT \(arguments)\r\n"))
      cluster.advance(by: .milliseconds(10))
      return String(try replies(caller).dropLast())
    }
    #expect(try call("KILL TYPE other") == "-ERR Unknown client type 'other'")
    #expect(try call("KILL USER admin") == "-ERR No such user 'admin'")
    #expect(try call("KILL MAXAGE 0") == "-ERR maxage should be greater than 0")
    #expect(try call("KILL TYPE replica") == ":0")
    #expect(try call("KILL MAXAGE 5") == ":1" && !old.isActive)
    #expect(try call("KILL TYPE normal USER default") == ":1" && !young.isActive)
    #expect(try call("KILL TYPE pubsub") == ":1" && !subscriber.isActive)
  }

  @Test func clientKillTakesManyTurns() throws {
    let caller = try connect()
    let others = try (0..<20).map { _ in
      let socket = Socket()
      socket.onClose = { turns.charge(.milliseconds(1)) }
      return try connect(socket)
    }
    try caller.writeInbound(ByteBuffer(string: "CLIENT KILL SKIPME yes\r\nPING\r\n"))
    cluster.advance(by: .microseconds(200))
    #expect((1..<20).contains(others.count(where: \.isActive)))
    cluster.advance(by: .seconds(1))
    #expect(try replies(caller) == ":20\r\n+PONG\r\n" && !others.contains(where: \.isActive))
  }

  @Test func recordsAndLongValuesInOneReplyAreSentIntact() throws {
    let client = try connect()
    let value = "$600000\r\n" + String(repeating: "v", count: 600_000) + "\r\n"
    try client.writeInbound(
      ByteBuffer(string: "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n\(value)XADD s 1-1 a b\r\nMULTI\r\n"))
    try client.writeInbound(
      ByteBuffer(string: "GET k\r\nXRANGE s - +\r\nGET k\r\nXRANGE s - +\r\nGET k\r\n"))
    cluster.advance(by: .seconds(1))
    _ = try replies(client)
    try client.writeInbound(ByteBuffer(string: "EXEC\r\n"))
    cluster.advance(by: .seconds(1))
    let records = "*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n$1\r\na\r\n$1\r\nb\r\n"
    let isIntact = try replies(client) == "*5\r\n" + value + records + value + records + value
    #expect(isIntact)
  }

  @Test func recordWithLargeFieldsIsSentIntact() throws {
    let client = try connect()
    let (a, b) = (String(repeating: "a", count: 1 << 20), String(repeating: "b", count: 2 << 20))
    let fields = "$\(a.count)\r\n\(a)\r\n$1\r\nv\r\n$1\r\nf\r\n$\(b.count)\r\n\(b)\r\n"
    try client.writeInbound(
      ByteBuffer(
        string: "*7\r\n$4\r\nXADD\r\n$1\r\ns\r\n$1\r\n1\r\n\(fields)XRANGE s - +\r\nPING\r\n"))
    cluster.advance(by: .seconds(1))
    let id = "$3\r\n1-0\r\n"
    let isIntact = try replies(client) == "\(id)*1\r\n*2\r\n\(id)*4\r\n\(fields)+PONG\r\n"
    #expect(isIntact)
  }

  @Test func commandWithTooManyArgumentsIsRejected() throws {
    let client = try connect()
    for count in [65_537, 65_536] {
      let keys = String(repeating: "$1\r\nk\r\n", count: count - 1)
      try client.writeInbound(ByteBuffer(string: "*\(count)\r\n$6\r\nEXISTS\r\n" + keys))
    }
    cluster.advance(by: .seconds(1))
    let error = "-ERR the command has 65537 arguments (limit 65536); split it into several commands"
    #expect(try replies(client) == error + "\r\n:0\r\n")
  }

  @Test(arguments: [
    ("PING", 50_000, "commands"), ("XCLAIM s g c 0 1", 5_000, "stream operations other than XADD"),
  ])
  func transactionWithTooManyCommandsIsRejected(line: String, limit: Int, unit: String) throws {
    let client = try connect()
    try client.writeInbound(
      ByteBuffer(
        string: "MULTI\r\n" + String(repeating: line + "\r\n", count: limit + 1) + "EXEC\r\n"))
    cluster.advance(by: .seconds(1))
    let lines = try replies(client).split(separator: "\r\n")
    #expect(lines[limit] == "+QUEUED" && lines[limit + 2].hasPrefix("-EXECABORT"))
    #expect(lines[limit + 1].hasPrefix("-ERR transaction exceeds the limit of \(limit) \(unit)"))
  }

  @Test func serverCommandRejectsLongArguments() throws {
    let client = try connect()
    try client.writeInbound(
      ByteBuffer(string: "CONFIG GET \(String(repeating: "*", count: 20_000))\r\n"))
    cluster.advance(by: .seconds(1))
    #expect(
      try replies(client).hasPrefix("-ERR the arguments of 'config' take 20009 bytes (limit 16384)")
    )
  }
}
