import NIOCore
import NIOEmbedded
import RESPServer
import RaftClusterTools

/// A Redis client that repeatedly sets one key, with one request in flight at a time.
///
/// It uses an `EmbeddedChannel`, so the counts include the server's request handling but no socket
/// calls. The channel's pipeline keeps the client alive.
final class SetKeyClient: ChannelOutboundHandler {
  typealias OutboundIn = ByteBuffer

  /// The clients that are ready to send their next request.
  final class ReadyQueue {
    private var clients: [SetKeyClient] = []

    fileprivate func add(_ client: SetKeyClient) { clients.append(client) }

    func sendRequests() {
      while let client = clients.popLast() { client.sendNext() }
    }
  }

  private let counter: WorkloadCounter
  private let queue: ReadyQueue
  private let request: ByteBuffer
  private let channel = EmbeddedChannel()

  private static let okReply = ByteBuffer(string: "+OK\r\n")

  /// Connects a client to `service` and adds it to `queue`. The client sets `key:NUMBER` to
  /// `value`.
  init(
    _ number: Int, of counter: WorkloadCounter, in queue: ReadyQueue, _ service: ClientService,
    value: [UInt8]
  ) throws {
    (self.counter, self.queue) = (counter, queue)
    var request = ByteBuffer()
    request.writeCommand([Array("SET".utf8), Array("key:\(number)".utf8), value])
    self.request = request
    try channel.pipeline.syncOperations.addHandlers([self, service.makeHandler()])
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    queue.add(self)
  }

  private func sendNext() {
    guard counter.claimRequest() else { return }
    channel.pipeline.fireChannelRead(request)
    channel.pipeline.fireChannelReadComplete()
  }

  /// Receives the server's reply. The next request is deferred to avoid reentering the server.
  func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
    precondition(unwrapOutboundIn(data) == Self.okReply, "expected +OK in reply to SET")
    promise?.succeed()
    counter.completeRequest()
    queue.add(self)
  }
}
