import LogBuffers
import NIOCore
import RESPCodec
import RESPKeyspace

/// A reply that is ready to be queued for sending.
///
/// The event loop also handles the node's Raft messages and must not stall. Large replies to
/// keyspace commands are therefore encoded before they reach the loop, and are sent in chunks.
enum OutboundReply: Sendable {
  /// A reply that is small enough to encode on the event loop.
  case small(Reply, ProtocolVersion)
  /// The unsent bytes of a large reply that is already encoded.
  case large(Bytes)
  /// A large string, and the number of its bytes that have been sent.
  case value(StoredString, offset: Int)
  /// A reply with stream records that have yet to be read from the log.
  case streamed(StreamedReply)

  /// A string that is shared with the keyspace, because copying it would hold the state machine.
  final class StoredString: @unchecked Sendable {
    private(set) var bytes: [UInt8]

    init(_ bytes: [UInt8]) { self.bytes = bytes }

    // The key may have been deleted, and the event loop has no time to free hundreds of megabytes.
    deinit {
      if bytes.count >= BackgroundRelease.bytesMin {
        BackgroundRelease.release(exchange(&bytes, with: []))
      }
    }
  }

  /// The memory of the objects that make up even a short reply with stream records.
  static let overheadBytes = 768
  static let smallBytesMax = 16 << 10
  /// The maximum size of a bulk string reply, in bytes. It equals `Keyspace.stringBytesMax`.
  private static let valueBytesMax = 512 << 20
  private static let aggregateBytesMax = 64 << 20

  /// Prepares a reply, or substitutes an error if it exceeds the size limit.
  ///
  /// This initializer encodes a large reply on the calling thread. Avoid calling it on the event
  /// loop if the reply may be large.
  init(_ reply: Reply, _ version: ProtocolVersion) {
    self = OutboundReply(reply, version, bytesMax: .max, reserve: { _ in true })!
  }

  /// Like `init(_:_:)`, but also limits the reply to `bytesMax` and passes the size of a large
  /// reply to `reserve` before encoding it. Returns `nil` if `reserve` returns `false`.
  init?(
    _ reply: Reply, _ version: ProtocolVersion, bytesMax: Int,
    smallBytesMax: Int = Self.smallBytesMax, isOfWrite: Bool = false, reserve: (Int) -> Bool
  ) {
    let size = reply.estimatedSize
    let typeLimit = if case .bulk = reply { Self.valueBytesMax } else { Self.aggregateBytesMax }
    let limit = min(typeLimit, bytesMax - Self.smallBytesMax)
    var hasRecords = false
    reply.forEachDeferred { _ in hasRecords = true }
    if size <= smallBytesMax {
      self =
        hasRecords
        ? .streamed(StreamedReply(reply, version, estimatedSize: size)) : .small(reply, version)
    } else if size <= limit + Self.smallBytesMax {
      guard reserve(size) else { return nil }
      guard !hasRecords else {
        self = .streamed(StreamedReply(reply, version, estimatedSize: size))
        return
      }
      if case .bulk(let bytes) = reply {
        self = .value(StoredString(bytes), offset: 0)
        return
      }
      var writer = ByteWriter(capacity: size)
      reply.encode(to: &writer, version)
      self = .large(writer.finish())
    } else {
      self = .small(
        .error(
          (isOfWrite ? "REPLYDROPPED the request was executed, but its" : "ERR")
            + " reply of about \(size) bytes exceeds the limit of \(limit) bytes; read less data "
            + "per request"), version)
    }
  }

  /// The approximate memory in bytes.
  var estimatedSize: Int {
    switch self {
    case .small(let reply, _): reply.estimatedSize
    case .large(let bytes): bytes.count
    case .value(let value, let offset): value.bytes.count - offset
    case .streamed(let reply): reply.estimatedSize + Self.overheadBytes
    }
  }
}

/// Encodes small replies through a reusable buffer, which avoids an allocation per reply.
///
/// Use the encoder only on its event loop.
final class ReplyEncoder: @unchecked Sendable {
  private var writer = ByteWriter(capacity: 4096)

  func encode(_ reply: Reply, _ version: ProtocolVersion, to output: inout ByteBuffer) {
    reply.encode(using: &writer, version, to: &output)
  }
}

extension Reply {
  /// Appends the reply to `output`. `writer` is scratch space that must be empty and is left empty.
  fileprivate func encode(
    using writer: inout ByteWriter, _ version: ProtocolVersion, to output: inout ByteBuffer
  ) {
    encode(to: &writer, version)
    output.writeBytes(writer.span)
    writer.truncate(to: 0)
  }
}
