// PeerFrame: what goes over a connection between two nodes, one behind the other.
//
//   offset size
//        0    4  n: bytes of the content
//        4    1  kind: 1 hello, 2 refusal, 3 packet
//        5    3  zero
//        8    n  the content: `Hello`, a reason in UTF-8, `Packet`
//
// What must always hold: no memory is taken on the word of somebody who has not been greeted, and none for
// more than a packet can be.

package import LogBuffers
import LogFormat
package import NIOCore

package enum PeerFrame {
  case hello(Bytes)
  /// Why the connection ends.
  case refusal(String)
  case packet(Bytes)

  package static let headerBytes = 8
  /// Until somebody is greeted.
  package static let strangerBytesMax = 1024
  /// Fields, and a batch with the largest entry; several batches are fewer bytes than that.
  static let bytesMax = (4 << 20) + Layout.entryBytesMax

  fileprivate enum Kind: UInt8 {
    case hello = 1
    case refusal = 2
    case packet = 3
  }
}

extension ByteBuffer {
  package mutating func writeFrame(_ frame: PeerFrame) {
    switch frame {
    case .hello(let bytes): writeFrame(.hello, bytes)
    case .refusal(let reason):
      writeFrame(.refusal, Bytes(Array(reason.utf8.prefix(PeerFrame.strangerBytesMax))))
    case .packet(let bytes): writeFrame(.packet, bytes)
    }
  }

  private mutating func writeFrame(_ kind: PeerFrame.Kind, _ bytes: Bytes) {
    reserveCapacity(minimumWritableBytes: PeerFrame.headerBytes + bytes.count)
    writeInteger(UInt32(bytes.count), endianness: .little)
    writeInteger(kind.rawValue)
    writeRepeatingByte(0, count: 3)
    _ = unsafe bytes.span.withUnsafeBytes { unsafe writeBytes($0) }
  }
}

/// Cuts what arrives into frames.
package struct FrameDecoder: NIOSingleStepByteToMessageDecoder {
  package typealias InboundOut = PeerFrame

  private static let keptBytes = 1 << 20

  /// True once somebody was greeted: then frames may be large.
  let isGreeted: () -> Bool
  /// Told each time when more of a long frame has arrived, and not all of it.
  let isArriving: () -> Void

  package init(isGreeted: @escaping () -> Bool, isArriving: @escaping () -> Void = {}) {
    self.isGreeted = isGreeted
    self.isArriving = isArriving
  }

  package mutating func decode(buffer: inout ByteBuffer) throws -> PeerFrame? {
    guard buffer.readableBytes >= PeerFrame.headerBytes,
      let count = buffer.getInteger(at: buffer.readerIndex, endianness: .little, as: UInt32.self),
      let raw = buffer.getInteger(at: buffer.readerIndex + 4, as: UInt8.self)
    else { return nil }
    let limit = isGreeted() ? PeerFrame.bytesMax : PeerFrame.strangerBytesMax
    guard count <= limit else { throw FrameError(reason: "a frame of \(count) bytes") }
    guard let kind = PeerFrame.Kind(rawValue: raw) else {
      throw FrameError(reason: "a frame of kind \(raw)")
    }
    guard buffer.readableBytes >= PeerFrame.headerBytes + Int(count) else {
      if count > PeerFrame.strangerBytesMax { isArriving() }
      return nil
    }
    buffer.moveReaderIndex(forwardBy: PeerFrame.headerBytes)
    let content = unsafe buffer.readSlice(length: Int(count))!.withUnsafeReadableBytes {
      unsafe Bytes(copying: $0.bytes)
    }
    // What a long frame took is not kept for whatever follows it.
    if count > Self.keptBytes, buffer.readableBytes < Self.keptBytes {
      buffer = ByteBuffer(buffer: buffer)
    }
    return switch kind {
    case .hello: .hello(content)
    case .refusal: .refusal(content.text)
    case .packet: .packet(content)
    }
  }

  package mutating func decodeLast(buffer: inout ByteBuffer, seenEOF: Bool) throws -> PeerFrame? {
    try decode(buffer: &buffer)
  }
}

/// What arrived is nothing that a node sends.
package struct FrameError: Error, CustomStringConvertible {
  let reason: String
  package var description: String { reason }
}
