import LogBuffers
import LogFormat
import NIOCore
import NIOPosix
import RaftClusterTools

/// A Redis client that repeatedly sends the commands of a `ClientLoad` and waits for the replies.
///
/// Error replies do not count toward throughput. Mutable state is confined to the event loop.
final class LoadClient: ChannelInboundHandler, @unchecked Sendable {
  typealias InboundIn = ByteBuffer
  typealias OutboundOut = ByteBuffer

  private let pipeline: Int
  private let command: (@Sendable (inout SplitMix64) -> [[UInt8]])?
  private var random = SplitMix64(seed: .random(in: 0 ... .max))
  private var request: ByteBuffer
  private let promise: EventLoopPromise<Sample>
  private var sample = Sample()
  private var deadline: UInt64 = 0
  private var sendTime: UInt64 = 0
  /// The time between the requests at a fixed rate, in nanoseconds.
  private var interval: UInt64?
  private var replies = ReplyCounter()

  private init(_ number: Int, _ load: ClientLoad, _ loop: any EventLoop) {
    pipeline = load.pipeline
    command = load.command
    promise = loop.makePromise()
    let key = Array("client:\(number)".utf8)
    var request = ByteBuffer()
    for _ in 0..<load.pipeline where load.command == nil {
      let value = Payloads.random(count: 1, bytes: load.bytes)[0].array
      request.writeCommand(
        load.isReadOnly ? [Array("GET".utf8), key] : [Array("SET".utf8), key, value])
    }
    self.request = request
  }

  /// Runs clients against the local server on `port` for the given duration.
  static func runClients(
    _ clients: Int, _ load: ClientLoad, port: Int, for nanoseconds: UInt64
  ) async throws -> Sample {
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
    let gap = load.rate.map { 1_000_000_000 / UInt64($0) }
    for (i, (channel, client)) in connections.enumerated() {
      loop.execute {
        (client.deadline, client.interval) = (start + nanoseconds, gap.map { $0 * UInt64(clients) })
        client.sendTime = start + UInt64(i) * (gap ?? 0)
        client.send(on: channel)
      }
    }
    var total = Sample()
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

  private func send(on channel: any Channel) {
    if interval != nil, case let now = Clock.nanoseconds, now < sendTime {
      guard sendTime < deadline else { return promise.succeed(sample) }
      channel.eventLoop.scheduleTask(in: .nanoseconds(Int64(sendTime - now))) {
        self.send(on: channel)
      }
      return
    }
    if let command {
      request.clear()
      for _ in 0..<pipeline { request.writeCommand(command(&random)) }
    }
    if interval == nil { sendTime = Clock.nanoseconds }
    replies = ReplyCounter()
    channel.writeAndFlush(request, promise: nil)
  }

  func channelRead(context: ChannelHandlerContext, data: NIOAny) {
    let bytes = unwrapInboundIn(data)
    guard replies.scan(bytes.readableBytesSpan), replies.count <= pipeline else {
      return promise.fail(BenchmarkError(reason: "unexpected reply '\(String(buffer: bytes))'"))
    }
    guard replies.count == pipeline else { return }
    let now = Clock.nanoseconds
    // Errors are tolerated because the leader can change on a busy host.
    if replies.errorCount < pipeline {
      sample.add(now - sendTime, operations: pipeline - replies.errorCount)
    }
    sendTime = interval.map { sendTime + $0 } ?? now
    if sendTime < deadline { send(on: context.channel) } else { promise.succeed(sample) }
  }

  func channelInactive(context: ChannelHandlerContext) {
    promise.fail(BenchmarkError(reason: "the server closed a client connection"))
  }
}

/// Counts the RESP2 replies in a byte stream without decoding their contents.
private struct ReplyCounter {
  private(set) var count = 0
  /// The number of error replies, which are also included in `count`.
  private(set) var errorCount = 0
  /// The type prefix of the current line, or `nil` between lines.
  private var prefix: UInt8?
  /// The length of a bulk string or an array, from the digits read so far.
  private var length = 0
  /// The unread bytes in the body of a bulk string, including the trailing CRLF.
  private var bodyBytes = 0
  /// The number of values that the current reply still lacks.
  private var missingValues = 1

  /// Counts the replies in `bytes`. Returns `false` if a value is not a simple string, an error, a
  /// non-null bulk string or a non-empty array, because a read that finds nothing must not count.
  mutating func scan(_ bytes: RawSpan) -> Bool {
    var offset = 0
    while offset < bytes.byteCount {
      if bodyBytes > 0 {
        let skipped = min(bodyBytes, bytes.byteCount - offset)
        offset += skipped
        bodyBytes -= skipped
        if bodyBytes == 0 { endValue() }
      } else {
        guard scan(unsafe bytes.unsafeLoad(fromByteOffset: offset, as: UInt8.self)) else {
          return false
        }
        offset += 1
      }
    }
    return true
  }

  private mutating func scan(_ byte: UInt8) -> Bool {
    guard let prefix else {
      (self.prefix, length) = (byte, 0)
      return true
    }
    if byte == UInt8(ascii: "\n") { return endLine(prefix) }
    guard prefix == UInt8(ascii: "$") || prefix == UInt8(ascii: "*"), byte != UInt8(ascii: "\r")
    else { return true }
    // This also rejects the length -1, which means that the key does not exist.
    guard byte >= UInt8(ascii: "0"), byte <= UInt8(ascii: "9") else { return false }
    length = length * 10 + Int(byte - UInt8(ascii: "0"))
    return true
  }

  private mutating func endLine(_ type: UInt8) -> Bool {
    prefix = nil
    switch type {
    case UInt8(ascii: "$"): bodyBytes = length + 2
    case UInt8(ascii: "*") where length > 0: missingValues += length - 1
    case UInt8(ascii: "+"): endValue()
    case UInt8(ascii: "-"):
      errorCount += 1
      endValue()
    default: return false
    }
    return true
  }

  private mutating func endValue() {
    missingValues -= 1
    if missingValues == 0 { (count, missingValues) = (count + 1, 1) }
  }
}
