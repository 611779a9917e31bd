import LogFormat
import Logging
import NIOCore
import NIOEmbedded
import RESPKeyspace
import RESPServer
import RaftLog
import RaftLogTesting
import Synchronization
import Testing

/// Tests `maxmemory` and the memory budget of the clients on a simulated cluster.
@Suite final class MemoryLimitTests {
  private static let limit = 21_000
  private static let oom = "-OOM command not allowed when used memory > 'maxmemory'.\r\n"
  private static let value = String(repeating: "v", count: 1000)

  private let cluster: TestCluster<ReplicatedStateMachine<KeyspaceMachine>>
  private var services: [NodeID: ClientService] = [:]
  private var options = ServerOptions(host: "", port: 0)
  private let limits = Limits()

  /// The limits with which the nodes start. Node 3 has the lowest, and node 1 has none.
  private final class Limits: Sendable {
    let bytes = Mutex<[NodeID: Int]>([2: 1 << 30, 3: MemoryLimitTests.limit])
  }

  init() throws {
    cluster = try TestCluster { [limits] in
      var configuration = $0
      configuration.requestTimeout = .zero
      configuration.options.stateBytesMax = limits.bytes.withLock { $0 }[configuration.id]
      return ReplicatedStateMachine(configuration: configuration)
    }
    _ = try cluster.leader()
  }

  private func send(_ text: String, to node: NodeID) throws -> EmbeddedChannel {
    let service =
      services[node]
      ?? ClientService(
        cluster[node], on: cluster.host(of: node), options,
        logger: Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() })
    services[node] = service
    let channel = EmbeddedChannel()
    try channel.pipeline.syncOperations.addHandler(service.makeHandler())
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    try channel.writeInbound(ByteBuffer(string: text))
    return channel
  }

  private func replies(_ channel: EmbeddedChannel) throws -> String {
    var text = ""
    while let chunk = try channel.readOutbound(as: ByteBuffer.self) {
      text += String(buffer: chunk)
    }
    return text
  }

  private func call(_ lines: String..., on node: NodeID = 1) throws -> String {
    let channel = try send(lines.map { $0 + "\r\n" }.joined(), to: node)
    cluster.advance(by: .seconds(2))
    return try replies(channel)
  }

  private func fill(through node: NodeID = 1) throws -> String {
    try call((10..<50).map { "SET k\($0) \(Self.value)" }.joined(separator: "\r\n"), on: node)
  }

  /// Each key counts as 1,259 bytes, so the seventeenth is the last that starts within the limit.
  @Test(arguments: [1, 2, 3] as [NodeID])
  func pipelineStopsAtTheLowestLimitOfAVoter(_ node: NodeID) throws {
    let expected = String(repeating: "+OK\r\n", count: 17) + String(repeating: Self.oom, count: 23)
    #expect(try fill(through: node) == expected)
    for node in cluster.nodes {
      #expect(try call("INCR n", "DBSIZE", on: node) == Self.oom + ":17\r\n")
    }
  }

  @Test func concurrentConnectionsDoNotOvershoot() throws {
    let clients = try (10..<90).map { try send("SET k\($0) \(Self.value)\r\n", to: 1) }
    cluster.advance(by: .seconds(2))
    let results = try clients.map(replies)
    #expect(results.count { $0 == "+OK\r\n" } == 17 && results.count { $0 == Self.oom } == 63)
  }

  @Test func waitingWritesResumeWhenTheLimitDisappears() throws {
    limits.bytes.withLock { $0 = [:] }
    try cluster.restart(2)
    cluster.advance(by: .seconds(2))
    #expect(try call("SET a 1") == "+OK\r\n")
    // Without a majority, the first write stays in flight and the others wait for it.
    for node: NodeID in [2, 3] { cluster.kill(node) }
    let clients = try (10..<20).map { try send("SET k\($0) \(Self.value)\r\n", to: 1) }
    try cluster.restart(3)
    cluster.advance(by: .seconds(10))
    #expect(try clients.dropFirst().map(replies).allSatisfy { $0 == "+OK\r\n" })
  }

  @Test func readsAndDeletionsWorkAndWritesResume() throws {
    _ = try fill()
    #expect(
      try call("SET a 1", "STRLEN k10", "DEL k10", "SET a 1", "GET a")
        == Self.oom + ":1000\r\n:1\r\n+OK\r\n$1\r\n1\r\n")
    _ = try fill()
    #expect(
      try call("MULTI", "DEL k11", "SET a 2", "EXEC", "EXISTS k11")
        == "+OK\r\n+QUEUED\r\n+QUEUED\r\n-EXECABORT Transaction discarded because of: "
        + Self.oom.dropFirst() + ":1\r\n")
    #expect(try call("MULTI", "FLUSHALL", "EXEC", "INCR n").hasSuffix("*1\r\n+OK\r\n:1\r\n"))
  }

  /// Each pending record counts as 96 bytes, and deliveries may exceed the limit by an eighth.
  @Test func consumersDrainAFullKeyspaceWithinABound() throws {
    _ = try call(
      (1...100).map { "XADD s \($0) f v" }.joined(separator: "\r\n"), "XGROUP CREATE s g 0")
    #expect(try fill().hasSuffix(Self.oom))
    #expect(try call("XGROUP CREATE s g 0 MKSTREAM").hasPrefix("-BUSYGROUP"))
    #expect(try call("XGROUP CREATE s other 0") == Self.oom)
    let read = "XREADGROUP GROUP g c COUNT 5 STREAMS s >"
    let results = try (0..<12).map { _ in try call(read) }
    #expect(results[0].hasPrefix("*1\r\n") && results[11] == Self.oom)
    _ = try call("XACK s g " + (1...60).map(String.init).joined(separator: " "))
    #expect(try call("SET a 1", read).hasPrefix(Self.oom + "*1\r\n"))
  }

  /// One delivery uses up the window, so the others wait although the keyspace is over the limit.
  @Test func concurrentConsumersOfAFullKeyspaceAllGetAReply() throws {
    _ = try call(
      (1...100).map { "XADD s \($0) f v" }.joined(separator: "\r\n"), "XGROUP CREATE s g 0")
    #expect(try fill().hasSuffix(Self.oom))
    let clients = try (0..<300).map { _ in
      try send("XREADGROUP GROUP g c COUNT 1 STREAMS s >\r\n", to: 1)
    }
    cluster.advance(by: .seconds(2))
    let results = try clients.map(replies)
    let served = results.prefix { $0.hasPrefix("*1\r\n") }.count
    #expect(served > 3 && results[served...].allSatisfy { $0 == Self.oom } && served < 100)
  }

  @Test func retryOfAnExecutedRequestIsNotRejected() throws {
    #expect(try call("RAFT SESSION", "RAFT SESSION 1 1 INCR n") == ":1\r\n:1\r\n")
    _ = try fill()
    #expect(
      try call("RAFT SESSION 1 1 INCR n", "RAFT SESSION 1 2 INCR n", "RAFT SESSION 1 2 DEL n")
        == ":1\r\n" + Self.oom + ":1\r\n")
  }

  @Test func restartedNodeRejectsWritesWhileItReplaysItsLog() throws {
    _ = try fill()
    cluster.kill(3)
    try cluster.restart(3)
    #expect(try call("SET a 1", on: 3) == Self.oom)
  }

  @Test func configGetReportsTheLimitOfTheNode() throws {
    #expect(try call("CONFIG GET maxmemory", on: 3).hasSuffix("\r\n21000\r\n"))
    #expect(try call("CONFIG GET maxmemory", on: 1).hasSuffix("\r\n0\r\n"))
  }

  /// The budget has room for three replies. Without the reservation, the lane would encode all
  /// twenty before the event loop could disconnect anyone.
  @Test func largeReadsWaitForTheClientBudget() throws {
    options.memoryBytesMax = 100_000
    #expect(try call("SET k " + String(repeating: "v", count: 30_000)) == "+OK\r\n")
    let clients = try (0..<20).map { _ in try send("GET k\r\n", to: 1) }
    var (sizes, rounds) = (clients.map { _ in 0 }, 0)
    for _ in 0..<1000 {
      cluster.advance(by: .milliseconds(1))
      let received = try clients.map { try replies($0).utf8.count }
      if received.contains(where: { $0 > 0 }) { rounds += 1 }
      sizes = zip(sizes, received).map(+)
    }
    #expect(sizes.allSatisfy { $0 == 30_010 } && rounds > 3)
    #expect(try call("MGET k k k k").hasPrefix("-ERR reply of about"))
  }
}
