import LogBuffers
import NIOCore
import NIOPosix

/// A Redis client that repeatedly sets or gets its own key, waiting for the replies each time.
///
/// Error replies do not count toward throughput. Mutable state is confined to the event loop.
final class LoadClient: ChannelInboundHandler, @unchecked Sendable {
  typealias InboundIn = ByteBuffer
  typealias OutboundOut = ByteBuffer

  private let pipeline: Int
  private let request: ByteBuffer
  private let promise: EventLoopPromise<ClusterSample>
  private var sample = ClusterSample()
  private var deadline: UInt64 = 0
  private var sendTime: UInt64 = 0
  private var replies = ReplyCounter()

  private init(_ number: Int, _ load: ClientLoad, _ loop: any EventLoop) {
    pipeline = load.pipeline
    promise = loop.makePromise()
    let key = "client:\(number)"
    var request = ByteBuffer()
    for _ in 0..<load.pipeline {
      if load.isReadOnly {
        request.writeString("*2\r\n$3\r\nGET\r\n$\(key.utf8.count)\r\n\(key)\r\n")
      } else {
        let value = Payloads.random(count: 1, bytes: load.bytes)[0]
        request.writeString(
          "*3\r\n$3\r\nSET\r\n$\(key.utf8.count)\r\n\(key)\r\n$\(value.count)\r\n")
        request.writeBytes(value.array)
        request.writeString("\r\n")
      }
    }
    self.request = request
  }

  /// Runs clients against the local server on `port` for the given duration.
  static func runClients(
    _ clients: Int, _ load: ClientLoad, port: Int, for nanoseconds: UInt64
  ) async throws -> ClusterSample {
    // All clients share one thread, which leaves the other CPU cores to the servers.
    let loop = MultiThreadedEventLoopGroup.singleton.next()
    var connections: [(channel: any Channel, client: LoadClient)] = []
    for number in 0..<clients {
      let client = LoadClient(number, load, loop)
      do {
        connections.append((try await client.connect(port, on: loop), client))
      } catch {
        client.promise.fail(error)
        // Closing a channel fails its client's promise.
        for (channel, _) in connections { try? await channel.close() }
        throw error
      }
    }
    let start = Clock.nanoseconds
    for (channel, client) in connections { client.begin(on: channel, until: start + nanoseconds) }
    var total = ClusterSample()
    for (_, client) in connections { total.merge(try await client.promise.futureResult.get()) }
    total.nanoseconds = Clock.nanoseconds - start
    for (channel, _) in connections { try await channel.close() }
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

  private func begin(on channel: any Channel, until deadline: UInt64) {
    channel.eventLoop.execute {
      self.deadline = deadline
      self.send(on: channel)
    }
  }

  private func send(on channel: any Channel) {
    sendTime = Clock.nanoseconds
    replies = ReplyCounter()
    channel.writeAndFlush(request, promise: nil)
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    let bytes = unwrapInboundIn(data)
    guard replies.scan(bytes.readableBytesView), replies.count <= pipeline else {
      return promise.fail(BenchmarkError(reason: "unexpected reply '\(String(buffer: bytes))'"))
    }
    guard replies.count == pipeline else { return }
    let now = Clock.nanoseconds
    // Errors are tolerated because the leader can change on a busy host.
    if replies.errorCount < pipeline {
      sample.add(now - sendTime, operations: pipeline - replies.errorCount)
    }
    if now < deadline { send(on: context.channel) } else { promise.succeed(sample) }
  }

  func channelInactive(context: ChannelHandlerContext) {
    promise.fail(BenchmarkError(reason: "the server closed a client connection"))
  }
}

/// Counts the RESP replies in a byte stream without decoding their contents.
private struct ReplyCounter {
  private enum State {
    case betweenReplies
    /// In a reply's first line. For a bulk string, `length` accumulates the digits read so far.
    case line(length: Int?)
    /// In the body of a bulk string. `remaining` includes the trailing CRLF.
    case bulkString(remaining: Int)
  }

  private(set) var count = 0
  /// The number of error replies, which are also included in `count`.
  private(set) var errorCount = 0
  private var state = State.betweenReplies

  /// Counts the replies in `bytes`. Returns `false` if a reply is not a simple string, an error or
  /// a non-null bulk string.
  mutating func scan(_ bytes: ByteBufferView) -> Bool {
    var offset = bytes.startIndex
    while offset < bytes.endIndex {
      let byte = bytes[offset]
      switch state {
      case .betweenReplies:
        guard "+-$".utf8.contains(byte) else { return false }
        if byte == UInt8(ascii: "-") { errorCount += 1 }
        state = .line(length: byte == UInt8(ascii: "$") ? 0 : nil)
      case .line(let length):
        if byte == UInt8(ascii: "\n") {
          state = length.map { .bulkString(remaining: $0 + 2) } ?? .betweenReplies
          if length == nil { count += 1 }
        } else if let length, byte != UInt8(ascii: "\r") {
          // This also rejects the length -1, which means that the key does not exist.
          guard (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) else { return false }
          state = .line(length: length * 10 + Int(byte - UInt8(ascii: "0")))
        }
      case .bulkString(let remaining):
        let skipped = min(remaining, bytes.endIndex - offset)
        offset += skipped - 1
        state = skipped == remaining ? .betweenReplies : .bulkString(remaining: remaining - skipped)
        if skipped == remaining { count += 1 }
      }
      offset += 1
    }
    return true
  }
}
