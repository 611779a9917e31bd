import DequeModule
import NIOCore

/// The replies that have not yet been written to a client's channel.
///
/// Replies leave in order. Small replies are coalesced into one chunk, and a large reply is split
/// across consecutive chunks.
struct Outbox {
  /// The replies that did not fit into the current chunk.
  private var answers = Deque<OutboundReply>()
  /// The approximate size of `backlog`.
  private var waitingBytes = 0
  /// The encoded bytes to send next.
  private var piece = ByteBuffer()

  /// The size at which a chunk is full.
  private static let pieceBytes = 64 << 10
  /// The largest buffer to keep for reuse. It is small because there may be many connections, and
  /// most send little at a time.
  private static let keptBytes = 1 << 10

  /// Whether `backlog` is empty. The current chunk may still hold unsent bytes.
  var isEmpty: Bool { answers.isEmpty }
  var heldBytes: Int { waitingBytes + piece.readableBytes }

  mutating func add(_ outbound: consuming OutboundReply, _ encoder: ReplyEncoder) {
    if isEmpty, piece.readableBytes < Self.pieceBytes { return encode(outbound, encoder) }
    waitingBytes += outbound.size
    answers.append(outbound)
  }

  /// Returns the next chunk to send, or `nil` if none is ready.
  ///
  /// A chunk that is not yet full is returned only if `allowPartial` is `true`.
  mutating func next(all: Bool, _ encoder: ReplyEncoder) -> ByteBuffer? {
    while piece.readableBytes < Self.pieceBytes, let outbound = answers.popFirst() {
      waitingBytes -= outbound.size
      encode(outbound, encoder)
    }
    guard piece.readableBytes >= Self.pieceBytes || (all && piece.readableBytes > 0) else {
      return nil
    }
    defer { piece = ByteBuffer() }
    return piece
  }

  private mutating func encode(_ outbound: OutboundReply, _ encoder: ReplyEncoder) {
    switch outbound {
    case .short(let reply, let version): encoder.encode(reply, version, to: &piece)
    case .long(var bytes):
      var slice = bytes.readSlice(length: min(bytes.readableBytes, Self.pieceBytes))!
      piece.writeBuffer(&slice)
      guard bytes.readableBytes > 0 else { return }
      answers.prepend(.long(bytes))
      waitingBytes += bytes.readableBytes
    }
  }

  /// Keeps a sent buffer for the next chunk. The channel has usually released the buffer by now, so
  /// clearing it does not allocate.
  mutating func reuse(_ sent: consuming ByteBuffer) {
    guard piece.capacity == 0, sent.capacity <= Self.keptBytes else { return }
    sent.clear()
    piece = sent
  }

  mutating func clear() { self = Outbox() }
}
