// RESPClient: a connection to a node, for programs that ask one in the protocol of Redis.
//
// What must always hold: replies belong to requests in their order; after a reply that did not come in time the
// connection is of no use, and ends.

import DequeModule
import LogBuffers
package import NIOCore
import NIOPosix
package import RESPCodec
package import RaftTransport

/// Why there is no reply.
package struct ClientError: Error, Sendable, CustomStringConvertible {
  package let description: String
  /// True if the node may have done what was asked for.
  package let wasSent: Bool

  package init(_ description: String, wasSent: Bool = false) {
    self.description = description
    self.wasSent = wasSent
  }
}

package final class RESPClient: Sendable {
  private let channel: any Channel
  private let handler: ReplyHandler

  private init(_ channel: any Channel, _ handler: ReplyHandler) {
    self.channel = channel
    self.handler = handler
  }

  /// - Parameters:
  ///   - patience: how long a reply may take; nil without an end.
  ///   - trust: nil to speak in the clear.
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
      throw ClientError("\(host):\(port) cannot be reached: \(SocketError.reason(of: error))")
    }
  }

  /// Sends a command, and waits for its reply; an error of the node's is a reply.
  package func send(_ words: [String]) async throws(ClientError) -> Reply {
    try await send([words.map { Array($0.utf8) }])[0]
  }

  /// Sends commands together, and waits for all their replies.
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

/// Touched on its event loop only.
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
  /// What TLS has against the other side.
  private var refusal: String?
  /// Ends the connection unless something arrives.
  private var writeStallTimer: Scheduled<Void>?

  init(_ patience: TimeAmount?) { self.patience = patience }

  func send(
    _ commands: [[[UInt8]]], _ promise: EventLoopPromise<[Reply]>, on channel: any Channel
  ) {
    guard !isOver else {
      return promise.fail(ClientError("the connection has ended"))
    }
    guard !commands.isEmpty else { return promise.succeed([]) }
    var output = ByteBuffer()
    for command in commands {
      output.writeString("*\(command.count)\r\n")
      for word in command {
        output.writeString("$\(word.count)\r\n")
        output.writeBytes(word)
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
    guard let patience, !waiting.isEmpty else { return }
    writeStallTimer = channel.eventLoop.scheduleTask(in: patience) { channel.close(promise: nil) }
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    var bytes = unwrapInboundIn(data)
    if input.readableBytes == 0 { input = bytes } else { input.writeBuffer(&bytes) }
    var taken = 0
    do throws(ProtocolError) {
      while !waiting.isEmpty,
        let reply = try Reply(decoding: input.readableBytesSpan, taken: &taken)
      {
        waiting[0].replies.append(reply)
        waiting[0].missing -= 1
        if waiting[0].missing == 0, let done = waiting.popFirst() {
          done.promise.succeed(done.replies)
        }
      }
    } catch {
      return context.close(promise: nil)
    }
    input.moveReaderIndex(forwardBy: taken)
    wait(context.channel)
  }

  func channelInactive(context: ChannelHandlerContext) {
    isOver = true
    writeStallTimer?.cancel()
    // Where TLS came to nothing the node has heard nothing.
    let error =
      refusal.map { ClientError($0) }
      ?? ClientError("the connection ended before the reply", wasSent: true)
    for request in waiting { request.promise.fail(error) }
    waiting = []
  }

  func errorCaught(context: ChannelHandlerContext, error: any Error) {
    refusal = refusal ?? ServerTLS.refusal(error)
    context.close(promise: nil)
  }
}
