// AdminHTTPServer: answers GET over HTTP, for browsers and for those who collect numbers.
//
// What must always hold: whoever says nothing, or does not read, is not kept; nothing can be changed from here.

import Logging
import NIOCore
import NIOHTTP1
import NIOPosix
import RaftLog
package import RaftTransport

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

package final class AdminHTTPServer: Sendable {
  package typealias Answer = @Sendable (_ path: String) async -> Page?

  private let host: TCPHost
  private let answer: Answer
  private let guests = ConnectionLimiter()

  /// - Parameters:
  ///   - host: connections live on its loop, and end with it.
  ///   - answer: the page at a path; nil if there is none.
  package init(on host: TCPHost, _ answer: @escaping Answer) {
    self.host = host
    self.answer = answer
  }

  /// Begins to listen.
  ///
  /// - Returns: the port.
  /// - Throws: `NodeError` if the address cannot be listened on.
  package func bind(_ address: String, port: Int) async throws -> Int {
    let (answer, guests) = (answer, guests)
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
            try guests.take(channel)
            let pipeline = channel.pipeline.syncOperations
            // Who asks and does not read is not read either, and then idle.
            try pipeline.addHandler(BackPressureHandler())
            try pipeline.addHandler(IdleStateHandler(allTimeout: .seconds(60)))
            try pipeline.configureHTTPServerPipeline()
            try pipeline.addHandler(PageHandler(answer))
          }
        }
        .bind(host: address, port: port).get()
      return channel.localAddress?.port ?? port
    } catch {
      throw NodeError(
        code: .address,
        message:
          "cannot listen for browsers on \(address):\(port): \(SocketError.reason(of: error)); see "
          + "whether another program does")
    }
  }
}

/// How many are connected: the log needs files, too. Touched on its event loop only.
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

/// Touched on its event loop only.
private final class PageHandler: ChannelInboundHandler, @unchecked Sendable {
  typealias InboundIn = HTTPServerRequestPart
  typealias OutboundOut = HTTPServerResponsePart

  private let answer: AdminHTTPServer.Answer
  private var head: HTTPRequestHead?

  init(_ answer: @escaping AdminHTTPServer.Answer) { self.answer = answer }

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
      return write(Page("there is only GET\n", status: 405), to: head, context)
    }
    let path = String(head.uri.prefix { $0 != "?" })
    let (answer, context) = (answer, context.loopBound)
    context.eventLoop.makeFutureWithTask { await answer(path) }.whenSuccess { [self] page in
      write(page ?? Page("there is no \(path)\n", status: 404), to: head, context.value)
    }
  }

  private func write(_ page: Page, to head: HTTPRequestHead, _ context: ChannelHandlerContext) {
    let body = ByteBuffer(string: page.body)
    let headers: HTTPHeaders = [
      "content-type": page.type, "content-length": "\(body.readableBytes)",
      "cache-control": "no-store", "x-content-type-options": "nosniff",
    ]
    let response = HTTPResponseHead(
      version: head.version, status: HTTPResponseStatus(statusCode: page.status), headers: headers)
    context.write(wrapOutboundOut(.head(response)), promise: nil)
    if head.method != .HEAD {
      context.write(wrapOutboundOut(.body(.byteBuffer(body))), promise: nil)
    }
    let sent = context.writeAndFlush(wrapOutboundOut(.end(nil))).assumeIsolated()
    if !head.isKeepAlive { sent.whenComplete { _ in context.close(promise: nil) } }
  }
}
