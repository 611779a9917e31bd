import DequeModule
import LogBuffers
package import NIOCore
import NIOPosix
package import RESPCodec
import RaftRuntime
package import RaftTransport

/// A request to a node failed.
package struct ClientError: Error, Sendable, CustomStringConvertible {
  package let description: String
  /// Whether the node may have received and executed the request.
  package let wasSent: Bool
  /// Whether a password or a certificate is missing or was rejected, so that a retry cannot help.
  package let isDenied: Bool

  /// The description of a connection that ended without a reply or a TLS error.
  package static let noReply = "the connection closed or timed out before the reply"

  package init(_ description: String, wasSent: Bool = false, isDenied: Bool = false) {
    self.isDenied = isDenied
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
  ///     `nil`, connecting times out after 10 seconds and replies never time out. Resolving the
  ///     host name may take another 15 seconds.
  ///   - tls: The TLS context, or `nil` for plaintext.
  ///   - group: The event loop group for the connection.
  package static func connect(
    host: String, port: Int, timeout: TimeAmount? = nil, tls: ClientTLS? = nil,
    on group: any EventLoopGroup = MultiThreadedEventLoopGroup.singleton
  ) async throws(ClientError) -> RESPClient {
    let handler = ReplyHandler(timeout)
    do {
      let addresses = try await NameLookup.addresses(of: host, timeout: .seconds(15)).get()
      let loop = group.next()
      let channel = try await ClientBootstrap(group: loop)
        .channelOption(.tcpOption(.tcp_nodelay), value: 1)
        .channelOption(.socketOption(.so_keepalive), value: 1)
        .channelInitializer { channel in
          channel.eventLoop.makeCompletedFuture {
            try tls?.addClientHandler(channel, host: host)
            try channel.pipeline.syncOperations.addHandler(handler)
          }
        }
        .connect(
          toAnyOf: addresses, host: host, port: port, timeout: timeout ?? .seconds(10), on: loop
        ).get()
      return RESPClient(channel, handler)
    } catch {
      let address = PeerAddress.text(host: host, port: port)
      throw ClientError("cannot connect to \(address): \(SocketError.reason(of: error))")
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

  private struct PendingRequest {
    var remainingReplies: Int
    var replies: [Reply] = []
    var promise: EventLoopPromise<[Reply]>
  }

  private let timeout: TimeAmount?
  private var pending = Deque<PendingRequest>()
  private var input = ByteBuffer()
  private var isClosed = false
  /// The first TLS error on the connection.
  private var tlsFailure: TLSFailure?
  /// Closes the connection if no data arrives within the timeout.
  private var replyTimer: Scheduled<Void>?

  init(_ timeout: TimeAmount?) { self.timeout = timeout }

  func send(
    _ commands: [[[UInt8]]], _ promise: EventLoopPromise<[Reply]>, on channel: any Channel
  ) {
    guard !isClosed else {
      return promise.fail(failure("the connection is closed", wasSent: false))
    }
    guard !commands.isEmpty else { return promise.succeed([]) }
    var output = ByteBuffer()
    for command in commands { output.writeCommand(command) }
    pending.append(PendingRequest(remainingReplies: commands.count, promise: promise))
    if replyTimer == nil { resetTimer(channel) }
    channel.writeAndFlush(output, promise: nil)
  }

  private func resetTimer(_ channel: any Channel) {
    replyTimer?.cancel()
    replyTimer = nil
    guard let delay = timeout, !pending.isEmpty else { return }
    replyTimer = channel.eventLoop.scheduleTask(in: delay) { channel.close(promise: nil) }
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    var bytes = unwrapInboundIn(data)
    if input.readableBytes == 0 { input = bytes } else { input.writeBuffer(&bytes) }
    var consumed = 0
    do throws(ProtocolError) {
      while !pending.isEmpty,
        let reply = try Reply(decoding: input.readableBytesSpan, consumed: &consumed)
      {
        pending[0].replies.append(reply)
        pending[0].remainingReplies -= 1
        if pending[0].remainingReplies == 0, let completed = pending.popFirst() {
          completed.promise.succeed(completed.replies)
        }
      }
    } catch {
      return context.close(promise: nil)
    }
    input.moveReaderIndex(forwardBy: consumed)
    resetTimer(context.channel)
  }

  func channelInactive(context: ChannelHandlerContext) {
    isClosed = true
    replyTimer?.cancel()
    // Only a failed handshake proves that the node received no request.
    let wasSent = (tlsFailure?.kind ?? .other) == .other
    let error = failure(ClientError.noReply, wasSent: wasSent)
    for request in pending { request.promise.fail(error) }
    pending = []
  }

  private func failure(_ fallback: String, wasSent: Bool) -> ClientError {
    ClientError(
      tlsFailure?.description ?? fallback, wasSent: wasSent,
      isDenied: tlsFailure?.kind == .certificate)
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    tlsFailure = tlsFailure ?? error as? TLSFailure
    context.close(promise: nil)
  }
}

extension ByteBuffer {
  /// Appends a command as an array of bulk strings.
  package mutating func writeCommand(_ arguments: [[UInt8]]) {
    writeString("*\(arguments.count)\r\n")
    for argument in arguments {
      writeString("$\(argument.count)\r\n")
      writeBytes(argument)
      writeString("\r\n")
    }
  }
}
