// Answer: what a client is told to one request.
//
// What must always hold: what is long was encoded before it came to the loop, and goes out in pieces: the node that lives
// there has to hear its peers.

import LogBuffers
import NIOCore
import RESPCodec

enum OutboundReply: Sendable {
  /// Encoded on the loop.
  case short(Reply, ProtocolVersion)
  /// Encoded already; what is left of it.
  case long(ByteBuffer)

  private static let shortBytesMax = 16 << 10
  /// As large as a value can be at most.
  private static let valueBytesMax = 512 << 20
  private static let listBytesMax = 64 << 20

  /// Takes its time where the reply is long: that is no work for the loop.
  init(_ reply: Reply, _ version: ProtocolVersion) {
    let size = reply.size
    let limit = if case .bulk = reply { Self.valueBytesMax } else { Self.listBytesMax }
    if size <= Self.shortBytesMax {
      self = .short(reply, version)
    } else if size <= limit + Self.shortBytesMax {
      var writer = ByteWriter(capacity: size)
      reply.encode(to: &writer, version)
      var bytes = ByteBuffer()
      bytes.writeBytes(writer.span)
      self = .long(bytes)
    } else {
      self = .short(
        .error(
          "ERR the reply has about \(size) bytes, and \(limit) are the most: ask for less at a time. What was to "
            + "be written is written"), version)
    }
  }

  /// Roughly what it takes.
  var size: Int {
    switch self {
    case .short(let reply, _): reply.size
    case .long(let bytes): bytes.readableBytes
    }
  }
}

/// Writes short replies through memory of its own, so that each costs none. Touched on its loop only.
final class ReplyEncoder: @unchecked Sendable {
  private var writer = ByteWriter(capacity: 4096)

  func encode(_ reply: Reply, _ version: ProtocolVersion, to output: inout ByteBuffer) {
    reply.encode(by: &writer, version, to: &output)
  }
}

extension Reply {
  /// - Parameter writer: is as empty afterwards as before.
  fileprivate func encode(
    by writer: inout ByteWriter, _ version: ProtocolVersion, to output: inout ByteBuffer
  ) {
    encode(to: &writer, version)
    output.writeBytes(writer.span)
    writer.truncate(to: 0)
  }
}
