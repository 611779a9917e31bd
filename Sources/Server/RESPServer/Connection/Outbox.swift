import DequeModule
import LogBuffers
import LogFormat
import NIOCore

/// The replies that have not yet been written to a client's channel.
///
/// Replies leave in order. Small replies are coalesced into one chunk, and a large reply is split
/// across consecutive chunks. A streamed reply holds back the replies after it until its last part
/// has been added.
struct Outbox {
  /// The replies that did not fit into the current chunk.
  private var backlog = Deque<OutboundReply>()
  /// The approximate size of `backlog`.
  private var backlogBytes = 0
  /// The bytes that have been taken from a large reply, which stays in memory until its end.
  private var takenBytes = 0
  /// The encoded bytes to send next.
  private var chunk = ByteBuffer()

  /// The size at which a chunk is full.
  static let chunkBytes = 64 << 10
  /// The capacity of the largest buffer to keep for reuse, in bytes. The limit is low because every
  /// connection keeps a buffer, and most replies are small.
  private static let reusedCapacityMax = 1 << 10

  /// Whether `backlog` is empty. The current chunk may still hold unsent bytes.
  var isBacklogEmpty: Bool { backlog.isEmpty }
  var isWithinLargeReply: Bool { takenBytes > 0 }
  var memoryBytes: Int { backlogBytes + takenBytes + chunk.readableBytes }

  mutating func add(_ outbound: consuming OutboundReply, _ encoder: ReplyEncoder) {
    if isBacklogEmpty, chunk.readableBytes < Self.chunkBytes { return encode(outbound, encoder) }
    backlogBytes += outbound.estimatedSize
    backlog.append(outbound)
  }

  /// The reply whose next part must be loaded before anything else can be encoded.
  var awaitedReply: StreamedReply? {
    if case .streamed(let reply)? = backlog.first { reply } else { nil }
  }

  /// The first entry that holds a record that has yet to be loaded.
  var firstIndex: LogIndex {
    backlog.reduce(.max) {
      if case .streamed(let reply) = $1 { min($0, reply.firstIndex) } else { $0 }
    }
  }

  /// Adds the pieces of the next part of `awaitedReply`.
  mutating func addPart(_ part: [OutboundReply], isLast: Bool) {
    if isLast { backlogBytes -= backlog.removeFirst().estimatedSize }
    for piece in part.reversed() { prepend(piece) }
  }

  private mutating func prepend(_ outbound: OutboundReply) {
    backlogBytes += outbound.estimatedSize
    backlog.prepend(outbound)
  }

  /// Returns the next chunk to send, or `nil` if none is ready.
  ///
  /// A chunk that is not yet full is returned only if `allowPartial` is `true`.
  mutating func nextChunk(allowPartial: Bool, _ encoder: ReplyEncoder) -> ByteBuffer? {
    while chunk.readableBytes < Self.chunkBytes, awaitedReply == nil,
      let outbound = backlog.popFirst()
    {
      backlogBytes -= outbound.estimatedSize
      encode(outbound, encoder)
    }
    guard chunk.readableBytes >= Self.chunkBytes || (allowPartial && chunk.readableBytes > 0) else {
      return nil
    }
    defer { chunk = ByteBuffer() }
    return chunk
  }

  private mutating func encode(_ outbound: OutboundReply, _ encoder: ReplyEncoder) {
    switch outbound {
    case .small(let reply, let version): encoder.encode(reply, version, to: &chunk)
    case .streamed: prepend(outbound)
    case .large(let bytes):
      // Fill the chunk exactly, because the capacity of a `ByteBuffer` is a power of two.
      let count = min(bytes.count, Self.chunkBytes - chunk.readableBytes)
      let part: Bytes = bytes[0..<count]
      chunk.writeBytes(part.span)
      takenBytes = count < bytes.count ? takenBytes + count : 0
      if count < bytes.count { prepend(.large(bytes[count..<bytes.count])) }
    case .value(let value, let offset):
      if offset == 0 { chunk.writeString("$\(value.bytes.count)\r\n") }
      let end = min(value.bytes.count, offset + max(Self.chunkBytes - chunk.readableBytes, 1))
      chunk.writeBytes(value.bytes[offset..<end])
      takenBytes = end < value.bytes.count ? end : 0
      if end < value.bytes.count {
        prepend(.value(value, offset: end))
      } else {
        chunk.writeString("\r\n")
      }
    }
  }

  /// Reuses `sent` as the buffer of the next chunk, unless `sent` is too large or the chunk already
  /// has a buffer. The channel has usually released its reference to `sent` by now, in which case
  /// clearing the buffer does not trigger a copy-on-write allocation.
  mutating func reuse(_ sent: consuming ByteBuffer) {
    guard chunk.capacity == 0, sent.capacity <= Self.reusedCapacityMax else { return }
    sent.clear()
    chunk = sent
  }

  mutating func clear() { self = Outbox() }
}
