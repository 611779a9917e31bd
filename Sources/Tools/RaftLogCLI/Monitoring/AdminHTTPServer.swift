import Logging
import NIOCore
import NIOHTTP1
import NIOPosix
import RaftLog
package import RaftTransport

/// A complete HTTP response.
package struct Page: Sendable {
  package var status: Int
  package var type: String
  package var body: String

  package init(
    _ body: String, type: String = "text/plain; charset=utf-8", status: Int = 200
  ) {
    self.status = status
    self.type = type
    self.body = body
  }
}

/// A read-only HTTP server for metrics, health checks and the status page.
///
/// A connection is closed after 60 seconds without traffic, including when the client has stopped
/// reading responses.
package final class AdminHTTPServer: Sendable {
  package typealias Answer = @Sendable (_ path: String) async -> Page?

  private let host: TCPHost
  private let answer: Answer
  private let guests = ConnectionLimiter()

  /// Creates a server that is not yet listening.
  ///
  /// - Parameters:
  ///   - host: Provides the event loop. Connections close when the host shuts down.
  ///   - responder: Returns the response for a path, or `nil` for 404 Not Found.
  package init(on host: TCPHost, _ responder: @escaping Answer) {
    self.host = host
    self.answer = responder
  }

  /// Starts listening and returns the bound port.
  ///
  /// - Throws: `NodeError` if the address cannot be bound.
  package func bind(_ address: String, port: Int) async throws -> Int {
    let (responder, limiter) = (answer, guests)
    do {
      let channel = try await ServerBootstrap(group: host.loop, childGroup: host.loop)
        .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
        .serverChannelInitializer { channel in
          channel.eventLoop.makeCompletedFuture {
            try channel.pipeline.syncOperations.addHandler(AcceptBackoffHandler())
          }
        }
        .childChannelInitializer { channel in
          channel.eventLoop.makeCompletedFuture {
            try limiter.take(channel)
            let pipeline = channel.pipeline.syncOperations
            // Backpressure pauses reads from a client that does not read its responses. The idle
            // timeout then closes the connection.
            try pipeline.addHandler(BackPressureHandler())
            try pipeline.addHandler(IdleStateHandler(allTimeout: .seconds(60)))
            try pipeline.configureHTTPServerPipeline()
            try pipeline.addHandler(PageHandler(responder))
          }
        }
        .bind(host: address, port: port).get()
      return channel.localAddress?.port ?? port
    } catch {
      throw NodeError(
        code: .address,
        message:
          "cannot listen for HTTP on \(address):\(port): \(SocketError.reason(of: error)); "
          + "check whether another process uses the address")
    }
  }
}

/// Limits HTTP connections so that they cannot exhaust the file descriptors that the log needs.
/// Accessed only on the event loop.
private final class ConnectionLimiter: @unchecked Sendable {
  private struct TooMany: Error {}

  private static let max = 64
  private var count = 0

  func take(_ channel: any Channel) throws {
    guard count < Self.max else { throw TooMany() }
    count += 1
    channel.closeFuture.whenComplete { [self] _ in count -= 1 }
  }
}

/// Responds to the requests on one connection. Accessed only on the event loop.
private final class PageHandler: ChannelInboundHandler, @unchecked Sendable {
  typealias InboundIn = HTTPServerRequestPart
  typealias OutboundOut = HTTPServerResponsePart

  private let answer: AdminHTTPServer.Answer
  private var head: HTTPRequestHead?

  init(_ responder: @escaping AdminHTTPServer.Answer) { self.answer = responder }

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
      return write(Page("method not allowed; use GET or HEAD\n", status: 405), to: head, context)
    }
    let path = String(head.uri.prefix { $0 != "?" })
    let (responder, context) = (answer, context.loopBound)
    context.eventLoop.makeFutureWithTask { await responder(path) }.whenSuccess { [self] response in
      write(response ?? Page("not found: \(path)\n", status: 404), to: head, context.value)
    }
  }

  private func write(_ response: Page, to head: HTTPRequestHead, _ context: ChannelHandlerContext) {
    let body = ByteBuffer(string: response.body)
    let headers: HTTPHeaders = [
      "content-type": response.type, "content-length": "\(body.readableBytes)",
      "cache-control": "no-store", "x-content-type-options": "nosniff",
    ]
    let responseHead = HTTPResponseHead(
      version: head.version, status: HTTPResponseStatus(statusCode: response.status), headers: headers)
    context.write(wrapOutboundOut(.head(responseHead)), promise: nil)
    if head.method != .HEAD {
      context.write(wrapOutboundOut(.body(.byteBuffer(body))), promise: nil)
    }
    let sent = context.writeAndFlush(wrapOutboundOut(.end(nil))).assumeIsolated()
    if !head.isKeepAlive { sent.whenComplete { _ in context.close(promise: nil) } }
  }
}
