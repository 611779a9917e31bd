import LogIO
import Logging
import RaftLogTesting
import TestSupport
import Testing

@Suite(.timeLimit(.minutes(10))) struct AddressTests {
  private let directory = TemporaryDirectory()

  /// Reports each message, and then blocks until its latch is open.
  private struct BlockingHandler: LogHandler {
    let latch = Latch()
    let messages = Recorded<String>()
    var logLevel = Logger.Level.warning
    var metadata = Logger.Metadata()

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
      get { metadata[key] }
      set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
      messages.append("\(event.message)")
      _ = latch.wait()
    }
  }

  @Test(arguments: ["1=::1:7001", "1=[::1:7001", "1=a b:1", "1=a,b:1", "1=a\r\nb:1", "1=[]:1"])
  func ambiguousAddressIsRejected(text: String) { #expect(PeerAddress(text) == nil) }

  @Test(arguments: ["0.0.0.0:7001", "[::]:7001", "[0:0::0]:7001"])
  func wildcardMemberIsRejected(address: String) async {
    let node = Sum.node(.forTests(directory.path, members: [1: address, 2: "127.0.0.1:7002"]))
    let error = await #expect(throws: NodeError.self) { try await node.run() }
    #expect(error?.code == .invalidOptions && error?.message.contains("listenAddress") == true)
  }

  @Test func everyMemberLearnsTheCurrentClientAddresses() async throws {
    var port = 6379
    let cluster = try TestCluster { configuration in
      var configuration = configuration
      configuration.clientAddress = "[fd00::\(configuration.id)]:\(port)"
      return Sum.node(configuration)
    }
    port = 6380
    _ = try cluster.leader()
    cluster.kill(2)
    try cluster.restart(2)
    cluster.advance(by: .seconds(2))
    for id in cluster.nodes {
      let node = cluster[id]
      let addresses = try await cluster.run { try await node.status()?.clientAddresses }
      #expect(addresses == [1: "[fd00::1]:6379", 2: "[fd00::2]:6380", 3: "[fd00::3]:6379"])
    }
  }

  @Test func nodeWaitsForItsAddressAndStopsWhileItsLogHandlerIsBlocked() async throws {
    let handler = BlockingHandler()
    defer { handler.latch.open(.done) }
    var configuration = NodeConfiguration.forTests(directory.path, members: [1: "192.0.2.1:7001"])
    configuration.logger = Logger(label: "test") { _ in handler }
    let node = Sum.node(configuration)
    try await node.withRunning {
      while handler.messages.all.isEmpty { try await Task.sleep(for: .milliseconds(1)) }
      let total = try await node.perform(1)
      #expect(total == 1)
    }
    #expect(handler.messages.all == ["cannot listen yet; retrying"])
  }
}
