import LogFormat
import Logging
import NIOCore
import NIOEmbedded
import RESPServer
import RaftLog
import RaftLogTesting
import Testing

/// Tests the clients of a follower while the leader changes or is out of reach.
@Suite struct WaitingTests {
  private let world = SimulatedWorld(seed: 1)
  private let cluster: TestCluster<ReplicatedStateMachine<KeyspaceMachine>>
  private let leader: NodeID
  private let follower: NodeID
  private let service: ClientService

  init() throws {
    cluster = try TestCluster(nodes: 3, seed: 1, in: world) {
      var configuration = $0
      configuration.requestTimeout = .zero
      configuration.clientAddress = "node\($0.id):6379"
      return ReplicatedStateMachine(configuration: configuration)
    }
    leader = try cluster.leader()
    follower = leader % 3 + 1
    cluster.advance(by: .seconds(1))
    service = ClientService(
      cluster[follower], on: cluster.host(of: follower), ServerOptions(host: "", port: 0),
      logger: Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() })
  }

  private func connect(sending command: String, through pacer: ReadPacer? = nil) throws
    -> EmbeddedChannel
  {
    let channel = EmbeddedChannel()
    if let pacer { try channel.pipeline.syncOperations.addHandler(pacer) }
    try channel.pipeline.syncOperations.addHandler(service.makeHandler())
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    try channel.writeInbound(ByteBuffer(string: command + "\r\n"))
    return channel
  }

  private func replies(_ channel: EmbeddedChannel) throws -> String {
    var text = ""
    while let chunk = try channel.readOutbound(as: ByteBuffer.self) {
      text += String(buffer: chunk)
    }
    return text
  }

  @Test(arguments: [
    ("GET a", "$-1"), ("SET a 1", "+OK"), ("SENTINEL GET-MASTER-ADDR-BY-NAME raftlog", "*2"),
  ])
  func requestsWithoutALeaderShareOneTimerAndRetryLessOften(command: String, reply: String) throws {
    cluster.isolate(follower)
    cluster.advance(by: .seconds(1))
    let clients = try (0..<1000).map { _ in try connect(sending: command) }
    let (timers, handOffs) = (world.count(of: .timer), world.count(of: .handOff))
    cluster.advance(by: .milliseconds(500))
    #expect(world.count(of: .timer) - timers < clients.count)
    // An attempt every 10 ms would take at least 50 for each client.
    #expect(world.count(of: .handOff) - handOffs < 25 * clients.count)
    #expect(try clients.allSatisfy { try replies($0).isEmpty })
    cluster.heal()
    cluster.advance(by: .seconds(1))
    #expect(try clients.allSatisfy { try replies($0).hasPrefix(reply) })
  }

  @Test func slowTransactionsAreProposedOnlyAsFastAsTheyAreApplied() async throws {
    _ = try connect(sending: "SET a 1")
    cluster.advance(by: .milliseconds(100))
    cluster.host(of: follower).stall(.stateMachine, until: world.now + 1_000_000_000)
    let node = cluster[leader]
    let before = try await cluster.run { try await node.status()!.last.index }
    let clients = try (0..<100).map { _ in try connect(sending: "MULTI\nINCR n\nKEYS n\nEXEC") }
    cluster.advance(by: .milliseconds(200))
    #expect(try await cluster.run { try await node.status()!.last.index } == before + 8)
    for client in clients[8..<50] { client.close(promise: nil) }
    cluster.advance(by: .seconds(2))
    #expect(try replies(clients[99]).contains(":58"))
  }

  @Test func steadyFlowOfRetriesDoesNotPostponeTheFirst() {
    var hasRetried = false
    for _ in 0..<60 {
      for _ in 0..<300 { cluster[follower].preparedRuntime.retryLater { hasRetried = true } }
      cluster.advance(by: .milliseconds(10))
    }
    #expect(hasRetried)
  }

  @Test func evictedConnectionAnswersTheInputThatWaitsForATurn() throws {
    let turns = cluster.host(of: follower).turns
    var isBusy = true
    func occupyQueue() {
      turns.charge(.seconds(1))
      if isBusy { turns.enqueue(in: .handshakes, isFirst: true, occupyQueue) }
    }
    cluster.isolate(follower)
    cluster.advance(by: .seconds(2))
    turns.enqueue(in: .handshakes, occupyQueue)
    let client = try connect(sending: "GET a", through: ReadPacer(turns, queue: .handshakes))
    cluster.advance(by: .seconds(3))
    try #require(cluster[follower].preparedRuntime.outage != nil)
    isBusy = false
    cluster.advance(by: .seconds(4))
    #expect(try replies(client).hasPrefix("-CLUSTERDOWN") && !client.isActive)
  }

  @Test func removalOfTheLeaderIsAnnouncedOnceAndNamesOnlyLeaders() throws {
    let subscriber = try connect(sending: "SUBSCRIBE +switch-master")
    // The removal stays uncommitted for longer than the interval at which the master is looked up.
    cluster.setWriteDelay(.milliseconds(120), of: 6 - leader - follower)
    let (node, leader) = (cluster[leader], leader)
    _ = cluster.start { try await node.remove(leader) }
    let client = try connect(sending: "PING")
    for _ in 0..<200 {
      try client.writeInbound(ByteBuffer(string: "SENTINEL GET-MASTER-ADDR-BY-NAME raftlog\r\n"))
      cluster.advance(by: .milliseconds(10))
      guard try replies(client).contains("node\(follower)") else { continue }
      #expect(cluster[follower].preparedRuntime.leaderTerm != nil)
    }
    let successor = try #require(cluster[follower].preparedRuntime.currentStatus?.leader)
    let events = try replies(subscriber).split(separator: "\r\n").filter { $0.hasPrefix("raftlog") }
    #expect(events == ["raftlog node\(leader) 6379 node\(successor) 6379"])
  }
}
