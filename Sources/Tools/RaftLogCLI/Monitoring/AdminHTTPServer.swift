import Logging
import NIOCore
import NIOHTTP1
import NIOPosix
import RaftLog
package import RaftTransport

/// A complete HTTP response.
package struct AdminResponse: Sendable {
  package var status: Int
  package var contentType: String
  package var body: String

  package init(
    _ body: String, contentType: String = "text/plain; charset=utf-8", status: Int = 200
  ) {
    self.status = status
    self.contentType = contentType
    self.body = body
  }
}

/// A read-only HTTP server for metrics, health checks and the status page.
///
/// Idle or slow clients cannot keep a health check out. A client has 5 seconds to send its first
/// request and 60 seconds for each later one, however many bytes it sends meanwhile. At the
/// connection limit, a new connection replaces the one that has been idle the longest.
package final class AdminHTTPServer: Sendable {
  package typealias Responder = @Sendable (_ path: String) async -> AdminResponse?

  private let host: TCPHost
  private let responder: Responder
  private let connectionLimiter = ConnectionLimiter()

  /// Creates a server that is not yet listening.
  ///
  /// - Parameters:
  ///   - host: Provides the event loop. Connections close when the host shuts down.
  ///   - responder: Returns the response for a path, or `nil` for 404 Not Found.
  package init(on host: TCPHost, _ responder: @escaping Responder) {
    self.host = host
    self.responder = responder
  }

  /// Starts listening and returns the bound port.
  ///
  /// - Throws: `NodeError` if the address cannot be bound.
  package func bind(_ address: String, port: Int) async throws -> Int {
    let (responder, limiter) = (responder, connectionLimiter)
    do {
      let channel = try await host.bind(host: address, port: port) { [loop = host.loop] in
        ServerBootstrap(group: loop, childGroup: loop)
          .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
          .serverChannelInitializer { channel in
            channel.eventLoop.makeCompletedFuture {
              try channel.pipeline.syncOperations.addHandler(AcceptBackoffHandler())
              try self.host.bindPolicy?.apply(to: channel, .metrics)
            }
          }
          .childChannelInitializer { channel in
            channel.eventLoop.makeCompletedFuture {
              limiter.admit(channel)
              let pipeline = channel.pipeline.syncOperations
              // Backpressure pauses reads from a client that does not read its responses. The
              // request timeout then closes the connection.
              try pipeline.addHandler(BackPressureHandler())
              try pipeline.configureHTTPServerPipeline()
              try pipeline.addHandler(AdminRequestHandler(responder, limiter))
            }
          }
      }
      return channel.localAddress?.port ?? port
    } catch is CancellationError {
      throw CancellationError()
    } catch {
      throw NodeError(
        code: .listenFailed,
        message:
          "cannot listen for HTTP on \(PeerAddress.text(host: address, port: port)): "
          + "\(SocketError.reason(of: error)); check whether another process uses the address")
    }
  }
}

/// Limits HTTP connections so that they cannot exhaust the file descriptors that the log needs.
/// Accessed only on the event loop.
private final class ConnectionLimiter: @unchecked Sendable {
  private let connectionsMax = DescriptorBudget.current.http
  /// The open connections, starting with the one that has been idle the longest.
  private var channels: [any Channel] = []

  func admit(_ channel: any Channel) {
    if channels.count >= connectionsMax { channels.removeFirst().close(promise: nil) }
    channels.append(channel)
    channel.closeFuture.whenComplete { [self] _ in channels.removeAll { $0 === channel } }
  }

  func recordRequest(on channel: any Channel) {
    guard let i = channels.firstIndex(where: { $0 === channel }) else { return }
    channels.append(channels.remove(at: i))
  }
}

/// Responds to the requests on one connection. Accessed only on the event loop.
private final class AdminRequestHandler: ChannelInboundHandler, @unchecked Sendable {
  typealias InboundIn = HTTPServerRequestPart
  typealias OutboundOut = HTTPServerResponsePart

  private let responder: AdminHTTPServer.Responder
  private let limiter: ConnectionLimiter
  private var head: HTTPRequestHead?
  /// Closes the connection unless a complete request arrives first.
  private var requestTimer: Scheduled<Void>?

  private static let firstRequestTimeout = TimeAmount.seconds(5)
  private static let keepAliveTimeout = TimeAmount.seconds(60)

  init(_ responder: @escaping AdminHTTPServer.Responder, _ limiter: ConnectionLimiter) {
    self.responder = responder
    self.limiter = limiter
  }

  func channelActive(context: ChannelHandlerContext) {
    expectRequest(within: Self.firstRequestTimeout, on: context.channel)
  }

  func channelInactive(context: ChannelHandlerContext) { requestTimer?.cancel() }

  private func expectRequest(within timeout: TimeAmount, on channel: any Channel) {
    requestTimer?.cancel()
    requestTimer = channel.eventLoop.scheduleTask(in: timeout) { channel.close(promise: nil) }
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    switch unwrapInboundIn(data) {
    case .head(let head): self.head = head
    case .body: break
    case .end:
      limiter.recordRequest(on: context.channel)
      expectRequest(within: Self.keepAliveTimeout, on: context.channel)
      if let head { respond(to: head, context) }
    }
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }

  private func respond(to head: HTTPRequestHead, _ context: ChannelHandlerContext) {
    guard head.method == .GET || head.method == .HEAD else {
      return write(
        AdminResponse("method not allowed; use GET or HEAD\n", status: 405), to: head, context)
    }
    let path = String(head.uri.prefix { $0 != "?" })
    let (responder, context) = (responder, context.loopBound)
    context.eventLoop.makeFutureWithTask { await responder(path) }.whenSuccess { [self] response in
      write(response ?? AdminResponse("not found: \(path)\n", status: 404), to: head, context.value)
    }
  }

  private func write(
    _ response: AdminResponse, to head: HTTPRequestHead, _ context: ChannelHandlerContext
  ) {
    let body = ByteBuffer(string: response.body)
    let headers: HTTPHeaders = [
      "content-type": response.contentType, "content-length": "\(body.readableBytes)",
      "cache-control": "no-store", "x-content-type-options": "nosniff",
    ]
    let responseHead = HTTPResponseHead(
      version: head.version, status: HTTPResponseStatus(statusCode: response.status),
      headers: headers)
    context.write(wrapOutboundOut(.head(responseHead)), promise: nil)
    if head.method != .HEAD {
      context.write(wrapOutboundOut(.body(.byteBuffer(body))), promise: nil)
    }
    let sent = context.writeAndFlush(wrapOutboundOut(.end(nil))).assumeIsolated()
    if !head.isKeepAlive { sent.whenComplete { _ in context.close(promise: nil) } }
  }
}
