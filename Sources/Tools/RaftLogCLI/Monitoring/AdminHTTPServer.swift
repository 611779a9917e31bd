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
/// Other clients cannot keep a health check out. A client has 5 seconds to send its first request
/// and 60 seconds for each later one, however many bytes it sends meanwhile. A connection handles
/// one request at a time, and the next only after the socket has taken the response.
package final class AdminHTTPServer: Sendable {
  package typealias Responder = @Sendable (_ path: String) async -> AdminResponse?

  private let host: TCPHost
  private let responses: SharedResponses
  private let limiter = ConnectionLimiter()

  private static let headerBytesMax = 64 << 10
  /// SwiftNIO reads a half-closed socket to its end, so only this buffer bounds the requests that
  /// can wait in memory.
  private static let receiveBufferBytes: SocketOptionValue = 32 << 10

  /// Creates a server that is not yet listening.
  ///
  /// - Parameters:
  ///   - host: Provides the event loop. Connections close when the host shuts down.
  ///   - responder: Returns the response for a path, or `nil` for 404 Not Found.
  package init(on host: TCPHost, _ responder: @escaping Responder) {
    self.host = host
    responses = SharedResponses(responder, on: host.loop)
  }

  /// Starts listening and returns the bound port.
  ///
  /// - Throws: `NodeError` if the address cannot be bound.
  package func bind(_ address: String, port: Int) async throws -> Int {
    do {
      let channel = try await host.bind(host: address, port: port) { [loop = host.loop] in
        ServerBootstrap(group: loop, childGroup: loop)
          .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
          .serverChannelOption(.socketOption(.so_rcvbuf), value: Self.receiveBufferBytes)
          .serverChannelInitializer { channel in
            channel.eventLoop.makeCompletedFuture {
              try channel.pipeline.syncOperations.addHandler(AcceptBackoffHandler())
              try self.host.bindPolicy?.apply(to: channel, .metrics)
            }
          }
          .childChannelOption(.allowRemoteHalfClosure, value: true)
          .childChannelInitializer { channel in
            channel.eventLoop.makeCompletedFuture { try self.configurePipeline(channel) }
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

  private func configurePipeline(_ channel: any Channel) throws {
    limiter.admit(channel)
    var limits = NIOHTTPDecoderLimitConfiguration()
    limits.maxHeaderListSize = Self.headerBytesMax
    // The decoder also buffers input that it does not count as headers, such as white space.
    let decoder = ByteToMessageHandler(
      HTTPRequestDecoder(limitConfiguration: limits), maximumBufferSize: Self.headerBytesMax)
    try channel.pipeline.syncOperations.addHandlers(
      ReadPacer(host.turns, queue: .http), HTTPResponseEncoder(), decoder,
      HTTPServerPipelineHandler(), HTTPServerProtocolErrorHandler(),
      AdminRequestHandler(responses, host.turns))
  }
}

/// Limits HTTP connections so that they cannot exhaust the file descriptors that the log needs.
/// At the limit, a new connection replaces the oldest one of the host that has the most.
/// Accessed only on the event loop.
private final class ConnectionLimiter: @unchecked Sendable {
  private let connectionsMax = DescriptorBudget.current.http
  /// The open connections, oldest first.
  private var connections: [(channel: any Channel, host: String?)] = []

  func admit(_ channel: any Channel) {
    let counts = Dictionary(connections.map { ($0.host, 1) }, uniquingKeysWith: +)
    let most = counts.values.max()
    if connections.count >= connectionsMax,
      let i = connections.firstIndex(where: { counts[$0.host] == most })
    {
      connections.remove(at: i).channel.close(promise: nil)
    }
    connections.append((channel, channel.remoteAddress?.ipAddress))
    channel.closeFuture.whenComplete { [self] _ in connections.removeAll { $0.channel === channel }
    }
  }
}

/// Computes one response at a time for each path, so that a flood of requests occupies one thread.
/// The requests that arrive in the meantime share the next response, which is therefore never older
/// than a request. Accessed only on the event loop.
private final class SharedResponses: @unchecked Sendable {
  private let responder: AdminHTTPServer.Responder
  private let loop: any EventLoop
  private var current: [String: EventLoopFuture<AdminResponse>] = [:]
  private var next: [String: EventLoopFuture<AdminResponse>] = [:]

  init(_ responder: @escaping AdminHTTPServer.Responder, on loop: any EventLoop) {
    (self.responder, self.loop) = (responder, loop)
  }

  func response(for path: String) -> EventLoopFuture<AdminResponse> {
    if let running = current[path] {
      next[path] = next[path] ?? running.flatMap { [self] _ in response(for: path) }
      return next[path]!
    }
    let future = loop.makeFutureWithTask { [responder] in
      await responder(path) ?? AdminResponse("not found: \(path)\n", status: 404)
    }
    current[path] = future
    future.whenComplete { [self] _ in (current[path], next[path]) = (nil, nil) }
    return future
  }
}

/// Responds to the requests on one connection. Accessed only on the event loop.
private final class AdminRequestHandler: ChannelInboundHandler, @unchecked Sendable {
  typealias InboundIn = HTTPServerRequestPart
  typealias OutboundOut = HTTPServerResponsePart

  private let responses: SharedResponses
  private let turns: TurnScheduler
  /// The request that has no response yet.
  private var head: HTTPRequestHead?
  private var isInputClosed = false
  /// Closes the connection unless a complete request arrives first.
  private var requestTimer: Scheduled<Void>?

  private static let firstRequestTimeout = TimeAmount.seconds(5)
  private static let keepAliveTimeout = TimeAmount.seconds(60)

  init(_ responses: SharedResponses, _ turns: TurnScheduler) {
    (self.responses, self.turns) = (responses, turns)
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
      expectRequest(within: Self.keepAliveTimeout, on: context.channel)
      if let head { respond(to: head, context) }
    }
  }

  /// `HTTPServerPipelineHandler` holds back a half-close until the last request has been passed on.
  func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
    guard case ChannelEvent.inputClosed? = event as? ChannelEvent else { return }
    isInputClosed = true
    if head == nil { context.close(promise: nil) }
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }

  private func respond(to head: HTTPRequestHead, _ context: ChannelHandlerContext) {
    let refusal = AdminResponse("method not allowed; use GET or HEAD\n", status: 405)
    let response =
      head.method == .GET || head.method == .HEAD
      ? responses.response(for: String(head.uri.prefix { $0 != "?" }))
      : context.eventLoop.makeSucceededFuture(refusal)
    response.assumeIsolated().whenSuccess { [self] response in
      turns.enqueue(in: .http) { [self] in
        if context.channel.isActive { write(response, to: head, context) }
      }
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
    // The end of a response releases the next request, so it waits until the body has been sent.
    // If the client does not read, the request timeout closes the connection.
    let content = head.method == .HEAD ? ByteBuffer() : body
    context.writeAndFlush(wrapOutboundOut(.body(.byteBuffer(content)))).assumeIsolated()
      .whenSuccess { [self] in
        self.head = nil
        let sent = context.writeAndFlush(wrapOutboundOut(.end(nil))).assumeIsolated()
        if !head.isKeepAlive || isInputClosed && self.head == nil {
          sent.whenComplete { _ in context.close(promise: nil) }
        }
      }
  }
}
