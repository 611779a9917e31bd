import LogBuffers
import LogFormat
import NIOCore
import Raft
import RaftLog
import RaftRuntime
import TestSupport
import RaftTransport

/// The directories and loopback addresses of a set of nodes, whose IDs start at 1.
final class TCPNodes: @unchecked Sendable {
  typealias Node = ReplicatedStateMachine<Counter>

  let addresses: [PeerAddress]
  private let directories: [TemporaryDirectory]

  init(_ count: Int) async throws {
    addresses = try await ReplicatedLogTests.addresses(count)
    directories = addresses.map { _ in TemporaryDirectory() }
  }

  func node(
    _ id: NodeID, peers: [PeerAddress], join: [PeerAddress] = [],
    on group: (any EventLoopGroup)? = nil
  ) -> Node {
    var configuration = NodeConfiguration.forTests(
      id: id, path: directories[Int(id) - 1].path, peers: peers, logger: silentLogger)
    configuration.join = join.map(\.address)
    configuration.eventLoopGroup = group
    return Node(configuration)
  }

  /// Runs the nodes for the duration of `body`.
  func run(_ nodes: Node..., body: ([Node]) async throws -> Void) async throws {
    try await withThrowingTaskGroup { group in
      for node in nodes { group.addTask { try await node.run() } }
      try await body(nodes)
      for node in nodes { node.stop() }
      try await group.waitForAll()
    }
  }
}
