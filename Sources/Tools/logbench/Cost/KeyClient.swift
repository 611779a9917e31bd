// KeyClient: a client of Redis that sets a key, again and again, over a channel that is no socket: what is counted is what a
// leader does for it beside the calls of a system.
//
// What must always hold: each asks again when it has the answer, as on a connection. It lives as long as its channel, which has
// it in its pipeline.

import NIOCore
import NIOEmbedded
import RESPServer

final class KeyClient: ChannelOutboundHandler {
  typealias OutboundIn = ByteBuffer

  /// Those that have their answer.
  final class Queue {
    private var clients: [KeyClient] = []

    fileprivate func add(_ client: KeyClient) { clients.append(client) }

    /// They ask again.
    func goOn() {
      while let client = clients.popLast() { client.ask() }
    }
  }

  private let crowd: WorkloadCounter
  private let queue: Queue
  private let request: ByteBuffer
  private let channel = EmbeddedChannel()

  private static let answer = ByteBuffer(string: "+OK\r\n")

  /// - Parameters:
  ///   - number: of the client: each has a key of its own.
  ///   - crowd: of which it is one.
  ///   - queue: where it waits until it may ask.
  ///   - service: whom it asks.
  ///   - value: what the key is to hold.
  init(
    _ number: Int, of crowd: WorkloadCounter, in queue: Queue, _ service: ClientService,
    value: [UInt8]
  ) throws {
    (self.crowd, self.queue) = (crowd, queue)
    let key = "key:\(number)"
    var request = ByteBuffer(string: "*3\r\n$3\r\nSET\r\n$\(key.utf8.count)\r\n\(key)\r\n")
    request.writeString("$\(value.count)\r\n")
    request.writeBytes(value)
    request.writeString("\r\n")
    self.request = request
    try channel.pipeline.syncOperations.addHandlers([self, service.handler()])
    try channel.connect(to: SocketAddress(unixDomainSocketPath: "client")).wait()
    queue.add(self)
  }

  private func ask() {
    guard crowd.mayAsk() else { return }
    channel.pipeline.fireChannelRead(request)
    channel.pipeline.fireChannelReadComplete()
  }

  /// The server says something: it is in the middle of its turn.
  func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
    precondition(unwrapOutboundIn(data) == Self.answer, "a key was not set")
    promise?.succeed()
    crowd.answered()
    queue.add(self)
  }
}
