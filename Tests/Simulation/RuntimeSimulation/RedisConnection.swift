import LogBuffers
import NIOCore
import NIOEmbedded
import RESPCodec
import RESPServer

/// The client's end of a connection to the production server handler, over an embedded channel.
final class RedisConnection: ChannelDuplexHandler, @unchecked Sendable {
  typealias InboundIn = ByteBuffer
  typealias OutboundIn = ByteBuffer

  private let channel = EmbeddedChannel()
  private var received: [UInt8] = []
  private var consumed = 0
  private var reader: CheckedContinuation<Void, Never>?
  /// Whether `disconnect` was called, as opposed to the server closing the connection.
  private(set) var wasDisconnected = false
  /// While this is set, the server's writes stay in its buffer, as for a client that does not read.
  var isPaused = false { didSet { channel.flush() } }

  /// Returns whether the node has been in an outage since the connection was opened.
  let hasSeenOutage: () -> Bool

  init(to service: ClientService, _ outages: OutageWatch) throws {
    hasSeenOutage = outages.observe()
    try channel.pipeline.syncOperations.addHandlers([self, service.makeHandler()])
    channel.connect(to: try SocketAddress(unixDomainSocketPath: "client"), promise: nil)
  }

  static func encode(_ arguments: [String]) -> [UInt8] {
    arguments.reduce(into: Array("*\(arguments.count)\r\n".utf8)) {
      $0 += "$\($1.utf8.count)\r\n\($1)\r\n".utf8
    }
  }

  func send(_ bytes: some Sequence<UInt8>) throws {
    if channel.isActive { try channel.writeInbound(ByteBuffer(bytes: bytes)) }
  }

  /// Tells the server that no more requests follow.
  func halfClose() { channel.pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed) }

  func disconnect() {
    wasDisconnected = true
    _ = try? channel.finish(acceptAlreadyClosed: true)
  }

  /// Waits for the next reply. Returns nil if the connection closes first.
  func nextReply() async throws -> Reply? {
    while true {
      if let reply = try decodeReply(in: received) { return reply }
      guard channel.isActive else { return nil }
      await withCheckedContinuation { reader = $0 }
    }
  }

  private func decodeReply(in bytes: [UInt8]) throws -> Reply? {
    try Reply(decoding: bytes.rawSpan, consumed: &consumed)
  }

  func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
    if !wasDisconnected { received += unwrapOutboundIn(data).readableBytesView }
    if isPaused { context.write(data, promise: promise) } else { promise?.succeed() }
    reader.take()?.resume()
  }

  func flush(context: ChannelHandlerContext) { if !isPaused { context.flush() } }

  func channelInactive(context: ChannelHandlerContext) {
    reader.take()?.resume()
    context.fireChannelInactive()
  }
}
