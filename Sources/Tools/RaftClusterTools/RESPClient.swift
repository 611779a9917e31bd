import DequeModule
import LogBuffers
package import NIOCore
import NIOPosix
package import RESPCodec
package import RaftTransport

/// A request to a node failed.
package struct ClientError: Error, Sendable, CustomStringConvertible {
  package let description: String
  /// Whether the node may have received and executed the request.
  package let wasSent: Bool

  package init(_ description: String, wasSent: Bool = false) {
    self.description = description
    self.wasSent = wasSent
  }
}

/// A minimal pipelining client for the Redis protocol (RESP).
///
/// Replies are matched to requests by order, so a timeout closes the connection and fails all
/// pending requests.
package final class RESPClient: Sendable {
  private let channel: any Channel
  private let handler: ReplyHandler

  private init(_ channel: any Channel, _ handler: ReplyHandler) {
    self.channel = channel
    self.handler = handler
  }

  /// Connects to a server.
  ///
  /// - Parameters:
  ///   - host: The server's host name or IP address.
  ///   - port: The server's port.
  ///   - timeout: How long to wait for the connection, and for data while a reply is pending. If
  ///     `nil`, connecting times out after 10 seconds and replies never time out.
  ///   - tls: The TLS context, or `nil` for plaintext.
  ///   - group: The event loop group for the connection.
  package static func connect(
    host: String, port: Int, patience: TimeAmount? = nil, trust: ClientTLS? = nil,
    on group: any EventLoopGroup = MultiThreadedEventLoopGroup.singleton
  ) async throws(ClientError) -> RESPClient {
    let handler = ReplyHandler(patience)
    do {
      let channel = try await ClientBootstrap(group: group)
        .connectTimeout(patience ?? .seconds(10))
        .channelOption(.tcpOption(.tcp_nodelay), value: 1)
        .channelOption(.socketOption(.so_keepalive), value: 1)
        .channelInitializer { channel in
          channel.eventLoop.makeCompletedFuture {
            try trust?.make(channel, to: host)
            try channel.pipeline.syncOperations.addHandler(handler)
          }
        }
        .connect(host: host, port: port).get()
      return RESPClient(channel, handler)
    } catch {
      throw ClientError("cannot connect to \(host):\(port): \(SocketError.reason(of: error))")
    }
  }

  /// Sends a command and returns its reply. An error reply is returned, not thrown.
  package func send(_ arguments: [String]) async throws(ClientError) -> Reply {
    try await send([arguments.map { Array($0.utf8) }])[0]
  }

  /// Pipelines `commands` and returns their replies in order.
  package func send(_ commands: [[[UInt8]]]) async throws(ClientError) -> [Reply] {
    let promise = channel.eventLoop.makePromise(of: [Reply].self)
    channel.eventLoop.execute { [channel, handler] in
      handler.send(commands, promise, on: channel)
    }
    do {
      return try await promise.futureResult.get()
    } catch {
      throw error as? ClientError ?? ClientError("\(error)", wasSent: true)
    }
  }

  package func close() async { try? await channel.close() }
}

/// Encodes requests and matches replies to them. Accessed only on the event loop.
private final class ReplyHandler: ChannelInboundHandler, @unchecked Sendable {
  typealias InboundIn = ByteBuffer

  private struct Waiting {
    var missing: Int
    var replies: [Reply] = []
    var promise: EventLoopPromise<[Reply]>
  }

  private let patience: TimeAmount?
  private var waiting = Deque<Waiting>()
  private var input = ByteBuffer()
  private var isOver = false
  /// The first TLS error on the connection.
  private var refusal: ClientError?
  /// Closes the connection if no data arrives within the timeout.
  private var writeStallTimer: Scheduled<Void>?

  init(_ timeout: TimeAmount?) { self.patience = timeout }

  func send(
    _ commands: [[[UInt8]]], _ promise: EventLoopPromise<[Reply]>, on channel: any Channel
  ) {
    guard !isOver else {
      return promise.fail(ClientError("the connection is closed"))
    }
    guard !commands.isEmpty else { return promise.succeed([]) }
    var output = ByteBuffer()
    for command in commands {
      output.writeString("*\(command.count)\r\n")
      for argument in command {
        output.writeString("$\(argument.count)\r\n")
        output.writeBytes(argument)
        output.writeString("\r\n")
      }
    }
    waiting.append(Waiting(missing: commands.count, promise: promise))
    if writeStallTimer == nil { wait(channel) }
    channel.writeAndFlush(output, promise: nil)
  }

  private func wait(_ channel: any Channel) {
    writeStallTimer?.cancel()
    writeStallTimer = nil
    guard let delay = patience, !waiting.isEmpty else { return }
    writeStallTimer = channel.eventLoop.scheduleTask(in: delay) { channel.close(promise: nil) }
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    var bytes = unwrapInboundIn(data)
    if input.readableBytes == 0 { input = bytes } else { input.writeBuffer(&bytes) }
    var consumed = 0
    do throws(ProtocolError) {
      while !waiting.isEmpty,
        let reply = try Reply(decoding: input.readableBytesSpan, taken: &consumed)
      {
        waiting[0].replies.append(reply)
        waiting[0].missing -= 1
        if waiting[0].missing == 0, let completed = waiting.popFirst() {
          completed.promise.succeed(completed.replies)
        }
      }
    } catch {
      return context.close(promise: nil)
    }
    input.moveReaderIndex(forwardBy: consumed)
    wait(context.channel)
  }

  func channelInactive(context: ChannelHandlerContext) {
    isOver = true
    writeStallTimer?.cancel()
    // A TLS error is assumed to be a failed handshake, in which case the node received no request.
    let error = refusal ?? ClientError("the connection closed before the reply", wasSent: true)
    for request in waiting { request.promise.fail(error) }
    waiting = []
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    refusal = refusal ?? ServerTLS.refusal(error).map { ClientError($0) }
    context.close(promise: nil)
  }
}
