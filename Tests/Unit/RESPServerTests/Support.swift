import Logging
import NIOCore
import NIOPosix
import RESPServer
import Raft
import RaftClusterTools
import RaftLog
import RaftTransport
import TestSupport
import Testing

/// Runs a server on a single-node cluster for the duration of `body`, which receives the port.
func withServer(
  _ configure: (inout ServerOptions) -> Void = { _ in },
  _ body: @Sendable (Int) async throws -> Void
) async throws {
  try await withNode(configure) { port, _ in try await body(port) }
}

/// Like `withServer`, but also passes the node to `body`.
func withNode(
  leaderTimeout: Duration = .zero,
  _ configure: (inout ServerOptions) -> Void = { _ in },
  _ body: @Sendable (Int, ReplicatedStateMachine<KeyspaceMachine>) async throws -> Void
) async throws {
  let directory = TemporaryDirectory()
  defer { withExtendedLifetime(directory) {} }
  let logger = Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() }
  let address = "127.0.0.1:\(try await LocalCluster.reservePorts(1)[0])"
  var configuration = NodeConfiguration(directory: directory.path, members: [1: address])
  (configuration.logger, configuration.requestTimeout) = (logger, leaderTimeout)
  let node = ReplicatedStateMachine<KeyspaceMachine>(configuration: configuration)
  let host = try node.prepare { try TCPHost(logger: logger) }
  var options = ServerOptions(host: "127.0.0.1", port: 0)
  configure(&options)
  let server = RESPServer(node, on: host, options, logger: logger)
  async let nodeTask: Void = node.run()
  let port = try await server.bind()
  async let serverTask: Void = server.run()
  while try await node.status()?.leader == nil { await Task.yield() }
  let result: Result<Void, any Error>
  do { result = .success(try await body(port, node)) } catch { result = .failure(error) }
  server.stop()
  try await serverTask
  node.stop()
  try await nodeTask
  try result.get()
}

/// A TCP client that sends and receives raw bytes.
struct Client {
  private let connection: NIOAsyncChannel<ByteBuffer, ByteBuffer>
  private let writer: NIOAsyncChannelOutboundWriter<ByteBuffer>
  private var inbound: NIOAsyncChannelInboundStream<ByteBuffer>.AsyncIterator
  private var buffer = ByteBuffer()

  static func withConnection(_ port: Int, _ body: (inout Client) async throws -> Void) async throws
  {
    let connection = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
      .channelOption(.allowRemoteHalfClosure, value: true)
      .connect(host: "127.0.0.1", port: port) { channel in
        channel.eventLoop.makeCompletedFuture {
          try NIOAsyncChannel<ByteBuffer, ByteBuffer>(wrappingChannelSynchronously: channel)
        }
      }
    try await connection.executeThenClose { inbound, outbound in
      var client = Client(
        connection: connection, writer: outbound, inbound: inbound.makeAsyncIterator())
      try await body(&client)
    }
  }

  func send(_ text: String) async throws { try await writer.write(ByteBuffer(string: text)) }

  /// Half-closes the connection.
  func closeOutput() async throws { try await connection.channel.close(mode: .output) }

  /// Reads `count` bytes, or fewer if the server closes the connection first.
  mutating func receive(_ count: Int) async throws -> String {
    while buffer.readableBytes < count, var chunk = try await inbound.next(isolation: #isolation) {
      buffer.writeBuffer(&chunk)
    }
    return buffer.readString(length: min(count, buffer.readableBytes))!
  }

  /// Reads until the server closes the connection.
  mutating func receiveAll() async throws -> String { try await receive(.max) }

  /// Runs a script whose lines alternate between a command and its expected reply. In a reply, a
  /// `~` with a space on each side stands for CRLF.
  mutating func expect(
    _ script: String, sourceLocation: SourceLocation = #_sourceLocation
  ) async throws {
    let lines = script.split(separator: "\n").map(String.init)
    for i in stride(from: 0, to: lines.count, by: 2) {
      try await send(lines[i] + "\r\n")
      let expected = lines[i + 1].replacing(" ~ ", with: "\r\n") + "\r\n"
      let reply = try await receive(expected.utf8.count)
      #expect(reply == expected, "\(lines[i])", sourceLocation: sourceLocation)
    }
  }
}
