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
/// A connection is closed after 60 seconds without traffic, including when the client has stopped
/// reading responses.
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
              try limiter.admit(channel)
              let pipeline = channel.pipeline.syncOperations
              // Backpressure pauses reads from a client that does not read its responses. The idle
              // timeout then closes the connection.
              try pipeline.addHandler(BackPressureHandler())
              try pipeline.addHandler(IdleStateHandler(allTimeout: .seconds(60)))
              try pipeline.configureHTTPServerPipeline()
              try pipeline.addHandler(AdminRequestHandler(responder))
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
  private struct LimitExceeded: Error {}

  private static let connectionsMax = 64
  private var count = 0

  func admit(_ channel: any Channel) throws {
    guard count < Self.connectionsMax else { throw LimitExceeded() }
    count += 1
    channel.closeFuture.whenComplete { [self] _ in count -= 1 }
  }
}

/// Responds to the requests on one connection. Accessed only on the event loop.
private final class AdminRequestHandler: ChannelInboundHandler, @unchecked Sendable {
  typealias InboundIn = HTTPServerRequestPart
  typealias OutboundOut = HTTPServerResponsePart

  private let responder: AdminHTTPServer.Responder
  private var head: HTTPRequestHead?

  init(_ responder: @escaping AdminHTTPServer.Responder) { self.responder = responder }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    switch unwrapInboundIn(data) {
    case .head(let head): self.head = head
    case .body: break
    case .end: if let head { respond(to: head, context) }
    }
  }

  func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
    if event is IdleStateHandler.IdleStateEvent { context.close(promise: nil) }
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
