import LogBuffers
import LogFormat
import NIOCore
import Raft
import RaftLog
import RaftRuntime
import TestSupport
import NIOEmbedded
import NIOPosix
import RaftTransport
import RaftNode
import Testing

@Suite struct SharedEventLoopTests {
  private let group = MultiThreadedEventLoopGroup.singleton

  @Test func shutdownClosesConnectionsAndFreesPorts() async throws {
    let cluster = try await TCPNodes(2)
    let peers = cluster.addresses
    for round in 1...3 {
      var idle: (any Channel)?
      try await cluster.run(
        cluster.node(1, peers: peers, on: group), cluster.node(2, peers: peers, on: group)
      ) { nodes in
        let count = try await nodes[0].perform("a")
        #expect(count == round)
        // After a handshake, no timeout closes the connection.
        idle = try await ClientBootstrap(group: group).connect(
          host: peers[0].host, port: peers[0].port
        ).get()
        var buffer = ByteBuffer()
        buffer.writeFrame(.hello(hello(9).encoded))
        try await idle?.writeAndFlush(buffer).get()
        try await nodes[0].read { _ in }
      }
      try await idle?.closeFuture.get()
    }
  }

  @Test func shutdownReleasesTimers() async throws {
    final class Captured: Sendable {}
    let host = try TCPHost(logger: silentLogger, eventLoopGroup: group)
    weak var observed: Captured?
    do {
      let captured = Captured()
      observed = captured
      host.execute {
        host.execute(at: host.now + .seconds(86_400)) { withExtendedLifetime(captured) {} }
      }
    }
    await host.shutdown()
    try await host.loop.submit {}.get()
    #expect(observed == nil)
  }

  @Test func unusableGroupIsRejected() async throws {
    let stopped = MultiThreadedEventLoopGroup(numberOfThreads: 1)
    try await stopped.shutdownGracefully()
    for group in [stopped, NIOAsyncTestingEventLoop()] as [any EventLoopGroup] {
      let error = #expect(throws: NodeError.self) {
        try TCPHost(logger: silentLogger, eventLoopGroup: group)
      }
      #expect(error?.code == .invalidOptions)
    }
  }

  @Test func nodeFailsIfItsGroupShutsDown() async throws {
    let cluster = try await TCPNodes(1)
    let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
    let error = await #expect(throws: NodeError.self) {
      try await cluster.run(cluster.node(1, peers: cluster.addresses, on: group)) {
        try await $0[0].read { _ in }
        try await group.shutdownGracefully()
      }
    }
    #expect(error?.message.contains("stop the node first") == true)
  }
}
