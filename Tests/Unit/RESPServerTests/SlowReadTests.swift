import LogFormat
import Logging
import NIOCore
import NIOEmbedded
import RESPKeyspace
import RESPServer
import RaftLog
import RaftLogTesting
import Testing

/// Tests that slow reads leave the state machine. The query lane is stalled to make them slow.
@Suite struct SlowReadTests {
  private let cluster: TestCluster<ReplicatedStateMachine<KeyspaceMachine>>
  private let service: ClientService
  private let node: NodeID

  init() throws {
    cluster = try TestCluster {
      var configuration = $0
      configuration.requestTimeout = .zero
      configuration.options.engine.compression = .none
      configuration.options.raft.tailBytesKept = 0
      configuration.options.scrubCycle = nil
      return ReplicatedStateMachine(configuration: configuration, extentBytes: 8 << 10)
    }
    node = try cluster.leader()
    var options = ServerOptions(host: "", port: 0)
    options.inlineStepsMax = 8
    service = ClientService(
      cluster[node], on: cluster.host(of: node), options,
      logger: Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() })
    _ = try send((0..<10).map { "SET k\($0) v" } + ["XADD s 1 f v"])
    let host = cluster.host(of: node)
    host.stall(.query, until: UInt64(host.now.components.seconds + 20) * 1_000_000_000)
  }

  /// Sends a pipeline on a new connection, and gives the node time to execute it.
  private func send(_ lines: [String]) throws -> EmbeddedChannel {
    let channel = EmbeddedChannel()
    try channel.pipeline.syncOperations.addHandler(service.makeHandler())
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    try channel.writeInbound(ByteBuffer(string: lines.map { $0 + "\r\n" }.joined()))
    cluster.advance(by: .milliseconds(200))
    return channel
  }

  private func replies(_ channel: EmbeddedChannel) throws -> String {
    var text = ""
    while let chunk = try channel.readOutbound(as: ByteBuffer.self) {
      text += String(buffer: chunk)
    }
    return text.split(separator: "\r\n").joined(separator: " ")
  }

  @Test func slowReadDelaysNeitherWritesNorOtherReads() throws {
    let pipeline = try send(["SET a 1", "KEYS a", "DEL a"])
    let transaction = try send(["MULTI", "GET a", "KEYS b", "EXEC"])
    #expect(try replies(send(["SET b 2", "GET a"])) == "+OK $1 1")
    #expect(try replies(send(["GET b"])) == "$1 2")
    #expect(try replies(pipeline) == "+OK" && replies(transaction) == "+OK +QUEUED +QUEUED")
    cluster.advance(by: .seconds(20))
    #expect(try replies(pipeline) == "*1 $1 a :1")
    #expect(try replies(transaction).hasSuffix("*1 $1 b"), "a waiting read must hold no copy")
  }

  @Test(arguments: [("XREAD", "$"), ("XREADGROUP GROUP g c", ">")])
  func pollOfManyStreamsBlocksAfterItsReadOnACopy(command: String, id: String) throws {
    let keys = (0..<10).map { "t\($0)" }
    _ = try send(keys.map { "XGROUP CREATE \($0) g $ MKSTREAM" })
    let streams = (keys + keys.map { _ in id }).joined(separator: " ")
    let reader = try send(["\(command) BLOCK 0 STREAMS \(streams)"])
    #expect(try cluster.read(on: node) { $0.keyspace.lookups.hits } < 10)
    cluster.advance(by: .seconds(20))
    #expect(try replies(reader) == "" && replies(send(["XADD t9 1 f v"])) == "$3 1-0")
    #expect(try replies(reader) == "*1 *2 $2 t9 *1 *2 $3 1-0 *2 $1 f $1 v")
  }

  @Test func readOfADisconnectedClientIsSkipped() throws {
    let exists = "EXISTS" + String(repeating: " missing", count: 10)
    let clients = try (0..<3).map { _ in try send([exists]) }
    _ = try clients[1].finish(acceptAlreadyClosed: true)
    cluster.advance(by: .seconds(20))
    #expect(try replies(clients[0]) == ":0" && replies(clients[2]) == ":0")
    #expect(try cluster.read(on: node) { $0.keyspace.lookups.misses } == 20)
  }

  @Test func slowReadKeepsItsRecordsInTheLog() throws {
    let reader = try send(["XRANGE s - +"])
    let value = String(repeating: "j", count: 16_000)
    for _ in 0..<20 { _ = try send(["XADD s * f \(value)"]) }
    #expect(try replies(send(["DEL s"])) == ":1" && replies(reader) == "")
    cluster.advance(by: .seconds(20))
    #expect(try replies(reader) == "*1 *2 $3 1-0 *2 $1 f $1 v")
  }
}
