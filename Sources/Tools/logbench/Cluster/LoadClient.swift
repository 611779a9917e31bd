// LoadClient: a client that sets or reads its key over the protocol of Redis, and again as soon as that is answered.
//
// What must always hold: what counts is what was done; a refusal is an answer, and is not counted.

import LogBuffers
import NIOCore
import NIOPosix

/// Touched on its event loop only.
final class LoadClient: ChannelInboundHandler, @unchecked Sendable {
  typealias InboundIn = ByteBuffer
  typealias OutboundOut = ByteBuffer

  private let pipeline: Int
  private let request: ByteBuffer
  private let promise: EventLoopPromise<ClusterSlice>
  private var slice = ClusterSlice()
  private var end: UInt64 = 0
  private var sent: UInt64 = 0
  private var replies = ReplyCounter()

  private init(_ number: Int, _ load: Load, _ loop: any EventLoop) {
    pipeline = load.pipeline
    promise = loop.makePromise()
    let key = "client:\(number)"
    var request = ByteBuffer()
    for _ in 0..<load.pipeline {
      if load.reads {
        request.writeString("*2\r\n$3\r\nGET\r\n$\(key.utf8.count)\r\n\(key)\r\n")
      } else {
        let value = Payloads.noise(count: 1, bytes: load.bytes)[0]
        request.writeString(
          "*3\r\n$3\r\nSET\r\n$\(key.utf8.count)\r\n\(key)\r\n$\(value.count)\r\n")
        request.writeBytes(value.array)
        request.writeString("\r\n")
      }
    }
    self.request = request
  }

  /// So many clients ask whoever listens on `port`, for so long.
  static func serve(
    _ clients: Int, _ load: Load, port: Int, for nanoseconds: UInt64
  ) async throws -> ClusterSlice {
    // One thread for all clients: the processors are the servers'.
    let loop = MultiThreadedEventLoopGroup.singleton.next()
    var open: [(channel: any Channel, client: LoadClient)] = []
    for number in 0..<clients {
      let client = LoadClient(number, load, loop)
      do {
        open.append((try await client.connect(port, on: loop), client))
      } catch {
        client.promise.fail(error)
        // The others hear of it when their connections end.
        for (channel, _) in open { try? await channel.close() }
        throw error
      }
    }
    let start = Clock.nanoseconds
    for (channel, client) in open { client.begin(on: channel, until: start + nanoseconds) }
    var total = ClusterSlice()
    for (_, client) in open { total.merge(try await client.promise.futureResult.get()) }
    total.nanoseconds = Clock.nanoseconds - start
    for (channel, _) in open { try await channel.close() }
    return total
  }

  private func connect(_ port: Int, on loop: any EventLoop) async throws -> any Channel {
    try await ClientBootstrap(group: loop)
      .channelOption(.tcpOption(.tcp_nodelay), value: 1)
      .channelInitializer { [self] channel in
        channel.eventLoop.makeCompletedFuture {
          try channel.pipeline.syncOperations.addHandler(self)
        }
      }
      .connect(host: "127.0.0.1", port: port).get()
  }

  private func begin(on channel: any Channel, until end: UInt64) {
    channel.eventLoop.execute {
      self.end = end
      self.send(on: channel)
    }
  }

  private func send(on channel: any Channel) {
    sent = Clock.nanoseconds
    replies = ReplyCounter()
    channel.writeAndFlush(request, promise: nil)
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    let bytes = unwrapInboundIn(data)
    guard replies.take(bytes.readableBytesView), replies.count <= pipeline else {
      return promise.fail(ChildError(reason: "a server answered “\(String(buffer: bytes))”"))
    }
    guard replies.count == pipeline else { return }
    let now = Clock.nanoseconds
    // On a busy machine another node may lead from now on.
    if replies.refused < pipeline { slice.add(now - sent, answers: pipeline - replies.refused) }
    if now < end { send(on: context.channel) } else { promise.succeed(slice) }
  }

  func channelInactive(context: ChannelHandlerContext) {
    promise.fail(ChildError(reason: "a server closed a connection"))
  }
}

/// Counts replies as they come, and makes nothing of them.
private struct ReplyCounter {
  private enum Place {
    case between
    /// In a line, of a string if that is so long.
    case line(length: Int?)
    case string(left: Int)
  }

  private(set) var count = 0
  /// Those of them that are errors.
  private(set) var refused = 0
  private var place = Place.between

  /// - Returns: false if these are no replies.
  mutating func take(_ bytes: ByteBufferView) -> Bool {
    var at = bytes.startIndex
    while at < bytes.endIndex {
      let byte = bytes[at]
      switch place {
      case .between:
        guard "+-$".utf8.contains(byte) else { return false }
        if byte == UInt8(ascii: "-") { refused += 1 }
        place = .line(length: byte == UInt8(ascii: "$") ? 0 : nil)
      case .line(let length):
        if byte == UInt8(ascii: "\n") {
          place = length.map { .string(left: $0 + 2) } ?? .between
          if length == nil { count += 1 }
        } else if let length, byte != UInt8(ascii: "\r") {
          // A key that is not there has the length -1.
          guard (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) else { return false }
          place = .line(length: length * 10 + Int(byte - UInt8(ascii: "0")))
        }
      case .string(let left):
        let part = min(left, bytes.endIndex - at)
        at += part - 1
        place = part == left ? .between : .string(left: left - part)
        if part == left { count += 1 }
      }
      at += 1
    }
    return true
  }
}
