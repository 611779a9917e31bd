// What the tests of the server share: a node that clients can reach, and a client that says what arrives.

import Logging
import NIOCore
import NIOPosix
import RESPServer
import Raft
import RaftLog
import RaftTransport
import TestSupport
import Testing

/// A node by itself, with a server, for as long as `body` runs.
func withServer(
  _ change: (inout ServerOptions) -> Void = { _ in },
  _ body: @Sendable (Int) async throws -> Void
) async throws {
  try await withNode(change) { port, _ in try await body(port) }
}

/// The same, and the node itself.
func withNode(
  leaderTimeout: Duration = .zero,
  _ change: (inout ServerOptions) -> Void = { _ in },
  _ body: @Sendable (Int, ReplicatedLog<KeyspaceMachine>) async throws -> Void
) async throws {
  let directory = TemporaryDirectory()
  defer { withExtendedLifetime(directory) {} }
  let logger = Logger(label: "silent") { _ in SwiftLogNoOpLogHandler() }
  let host = try TCPHost(logger: logger)
  var nodeSettings = ReplicatedLogOptions(
    id: 1, path: directory.path, peers: [PeerAddress(id: 1, host: "127.0.0.1", port: 0)],
    logger: logger)
  nodeSettings.leaderTimeout = leaderTimeout
  let node = try ReplicatedLog(nodeSettings, machine: KeyspaceMachine()) { host }
  var settings = ServerOptions(host: "127.0.0.1", port: 0)
  change(&settings)
  let server = RESPServer(node, on: host, settings, logger: logger)
  async let end: Void = node.run()
  let port = try await server.bind()
  async let served: Void = server.run()
  while try await node.status()?.leader == nil { await Task.yield() }
  let result: Result<Void, any Error>
  do { result = .success(try await body(port, node)) } catch { result = .failure(error) }
  server.stop()
  try await served
  node.stop()
  try await end
  try result.get()
}

/// A connection that sends bytes as they are, and takes what comes.
struct Client {
  private let connection: NIOAsyncChannel<ByteBuffer, ByteBuffer>
  private let writer: NIOAsyncChannelOutboundWriter<ByteBuffer>
  private var arrived: NIOAsyncChannelInboundStream<ByteBuffer>.AsyncIterator
  private var rest = ByteBuffer()

  static func with(_ port: Int, _ body: (inout Client) async throws -> Void) async throws {
    let connection = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
      .channelOption(.allowRemoteHalfClosure, value: true)
      .connect(host: "127.0.0.1", port: port) { channel in
        channel.eventLoop.makeCompletedFuture {
          try NIOAsyncChannel<ByteBuffer, ByteBuffer>(wrappingChannelSynchronously: channel)
        }
      }
    try await connection.executeThenClose { inbound, outbound in
      var client = Client(
        connection: connection, writer: outbound, arrived: inbound.makeAsyncIterator())
      try await body(&client)
    }
  }

  func send(_ text: String) async throws { try await writer.write(ByteBuffer(string: text)) }

  /// Nothing more will be sent.
  func finish() async throws { try await connection.channel.close(mode: .output) }

  /// What the server says next, as many bytes as that; fewer if it ends the connection before.
  mutating func receive(_ count: Int) async throws -> String {
    while rest.readableBytes < count, var more = try await arrived.next(isolation: #isolation) {
      rest.writeBuffer(&more)
    }
    return rest.readString(length: min(count, rest.readableBytes))!
  }

  /// Everything up to the end of the connection.
  mutating func receiveAll() async throws -> String { try await receive(.max) }

  /// Sends each line of `script`, and compares the reply with the line behind it, which has a blank for each end of a
  /// line.
  mutating func expect(
    _ script: String, sourceLocation: SourceLocation = #_sourceLocation
  ) async throws {
    let lines = script.split(separator: "\n").map(String.init)
    for i in stride(from: 0, to: lines.count, by: 2) {
      try await send(lines[i] + "\r\n")
      let wanted = lines[i + 1].replacing(" ~ ", with: "\r\n") + "\r\n"
      let reply = try await receive(wanted.utf8.count)
      #expect(reply == wanted, "\(lines[i])", sourceLocation: sourceLocation)
    }
  }
}
