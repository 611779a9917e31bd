package import LogBuffers
import LogFormat
package import NIOCore
import RaftNode

/// The unit of transmission on a connection between two nodes.
///
///     offset size
///          0    4  n: payload length in bytes, little-endian
///          4    1  kind: 1 hello, 2 rejection, 3 packet
///          5    3  zero
///          8    n  payload: a `Hello`, a reason in UTF-8, or a `Packet`
///
/// The length is checked before the payload is buffered. Only small frames are allowed before the
/// handshake, so an unidentified peer cannot cause a large allocation.
package enum PeerFrame {
  case hello(Bytes)
  /// The reason that the sender is closing the connection.
  case rejection(String)
  case packet(Bytes)

  package static let headerBytes = 8
  /// The payload size limit of every frame except a packet after the handshake.
  package static let handshakeBytesMax = 1024
  /// The payload size limit after the handshake. It is large enough for a packet that carries an
  /// entry of the maximum size, plus the packet and batch headers. Packets with several batches are
  /// smaller than that.
  static let bytesMax = (4 << 20) + Layout.entryBytesMax

  /// The largest payload that is read from a peer whose handshake lacks this cluster's ID.
  package static let strangerBytesMax = 2 << 20

  fileprivate enum Kind: UInt8 {
    case hello = 1
    case rejection = 2
    case packet = 3
  }
}

extension ByteBuffer {
  package mutating func writeFrame(_ frame: PeerFrame) {
    switch frame {
    case .hello(let bytes): writeFrame(.hello, bytes)
    case .rejection(let reason):
      writeFrame(.rejection, Bytes(Array(reason.utf8.prefix(PeerFrame.handshakeBytesMax))))
    case .packet(let bytes): writeFrame(.packet, bytes)
    }
  }

  /// Creates a frame for `packet`, copying its batches only once, or the part before them.
  init(framing packet: Packet, withAttachments: Bool) {
    let head = packet.encodedHead
    self = ByteBufferAllocator().buffer(
      capacity: PeerFrame.headerBytes + head.count + (withAttachments ? packet.attachedBytes : 0))
    writeFrameHeader(.packet, payloadBytes: head.count + packet.attachedBytes)
    writeBytes(head.span)
    if withAttachments { packet.forEachAttachment { writeBytes($0.span) } }
  }

  private mutating func writeFrame(_ kind: PeerFrame.Kind, _ bytes: Bytes) {
    writeFrameHeader(kind, payloadBytes: bytes.count)
    writeBytes(bytes.span)
  }

  private mutating func writeFrameHeader(_ kind: PeerFrame.Kind, payloadBytes: Int) {
    writeInteger(UInt64(kind.rawValue) << 32 | UInt64(UInt32(payloadBytes)), endianness: .little)
  }
}

/// Splits a byte stream into frames.
package struct FrameDecoder: NIOSingleStepByteToMessageDecoder {
  package typealias InboundOut = PeerFrame

  private static let retainedBytesMax = 1 << 20

  /// Returns true once the peer may send large frames.
  let isHandshakeComplete: () -> Bool
  /// Returns true if frames above `PeerFrame.strangerBytesMax` must be skipped.
  let isStranger: () -> Bool
  /// Called each time data arrives for an incomplete frame whose payload length exceeds
  /// `PeerFrame.handshakeBytesMax`.
  let onPartialFrame: () -> Void
  /// The rest of the frame that is being skipped.
  private var skippedBytes = 0

  package init(
    isHandshakeComplete: @escaping () -> Bool, isStranger: @escaping () -> Bool = { false },
    onPartialFrame: @escaping () -> Void = {}
  ) {
    self.isHandshakeComplete = isHandshakeComplete
    self.isStranger = isStranger
    self.onPartialFrame = onPartialFrame
  }

  package mutating func decode(buffer: inout ByteBuffer) throws -> PeerFrame? {
    let skipped = min(skippedBytes, buffer.readableBytes)
    buffer.moveReaderIndex(forwardBy: skipped)
    skippedBytes -= skipped
    guard buffer.readableBytes >= PeerFrame.headerBytes,
      let count = buffer.getInteger(at: buffer.readerIndex, endianness: .little, as: UInt32.self),
      let raw = buffer.getInteger(at: buffer.readerIndex + 4, as: UInt8.self)
    else { return nil }
    // Only a packet may be large. Decoding megabytes of invalid text would hold the event loop.
    let mayBeLarge = raw == PeerFrame.Kind.packet.rawValue && isHandshakeComplete()
    let limit = mayBeLarge ? PeerFrame.bytesMax : PeerFrame.handshakeBytesMax
    guard count <= limit else {
      throw FrameError(reason: "frame too large: \(count) bytes (limit \(limit))")
    }
    guard let kind = PeerFrame.Kind(rawValue: raw) else {
      throw FrameError(reason: "unknown frame kind \(raw)")
    }
    // Keep the connection. The sender may just have joined, and will then repeat its handshake.
    if count > PeerFrame.strangerBytesMax, isStranger() {
      skippedBytes = PeerFrame.headerBytes + Int(count)
      return try decode(buffer: &buffer)
    }
    guard buffer.readableBytes >= PeerFrame.headerBytes + Int(count) else {
      if count > PeerFrame.handshakeBytesMax { onPartialFrame() }
      return nil
    }
    buffer.moveReaderIndex(forwardBy: PeerFrame.headerBytes)
    let payload = unsafe buffer.readSlice(length: Int(count))!.withUnsafeReadableBytes {
      unsafe Bytes(copying: $0.bytes)
    }
    // The buffer grew to hold this frame. Free that memory by copying the unread bytes to a new,
    // smaller buffer.
    if count > Self.retainedBytesMax, buffer.readableBytes < Self.retainedBytesMax {
      buffer = ByteBuffer(buffer: buffer)
    }
    return switch kind {
    case .hello: .hello(payload)
    case .rejection: .rejection(payload.text)
    case .packet: .packet(payload)
    }
  }

  package mutating func decodeLast(buffer: inout ByteBuffer, seenEOF: Bool) throws -> PeerFrame? {
    try decode(buffer: &buffer)
  }
}

/// A peer sent an invalid frame or exceeded the connection limit.
package struct FrameError: Error, CustomStringConvertible {
  let reason: String
  package var description: String { reason }
}
