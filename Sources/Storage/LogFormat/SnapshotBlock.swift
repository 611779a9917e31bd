// SnapshotBlock: the state in a snapshot's file, in blocks that are written and read one after the other.
//
//   a block:
//   offset size
//        0    4  CRC32C of bytes 4 ..< 16 + s
//        4    4  its number, from 0
//        8    4  r: bytes of the state that it holds, 1 ... 256 KiB
//       12    4  s: bytes that these take here: r as they are, fewer as an LZ4 block
//       16    s  they
//
//   the end, in the last 40 bytes of the file:
//        0    8  magic "RLSEND\0" 0x01
//        8    4  CRC32C of bytes 12 ..< 40
//       12    4  count of blocks
//       16    8  bytes of the state
//       24    8  bytes of the file in front of this end
//       32    4  digest: CRC32C of these
//       36    4  zero
//
// What must always hold: neither writer nor reader has more than a block in memory, however large the state is; a file
// that lacks a block, or has one that was never its own, is found to be so by whoever reads it to its end.

package import LogBuffers

/// What a snapshot's file says behind its last block.
package struct SnapshotFooter: Hashable, Sendable {
  static let magic: UInt64 = 0x0100_444E_4553_4C52  // "RLSEND\0\u{1}"
  /// Bytes that it takes.
  package static let bytes = 40

  package fileprivate(set) var blocks: UInt32 = 0
  /// Bytes of the state, as its machine wrote it.
  package fileprivate(set) var stateBytes = 0
  /// Where it stands in the file.
  package fileprivate(set) var offset = 0
  /// CRC32C of everything in front of it.
  package fileprivate(set) var digest: UInt32 = 0

  fileprivate init() {}

  fileprivate mutating func cover(_ bytes: RawSpan) {
    digest = CRC32C.extend(digest, with: bytes)
    offset += bytes.byteCount
  }

  fileprivate var encoded: Bytes {
    var writer = ByteWriter(capacity: Self.bytes)
    writer.u64(Self.magic)
    writer.u32(0)
    writer.u32(blocks)
    writer.u64(UInt64(stateBytes))
    writer.u64(UInt64(offset))
    writer.u32(digest)
    writer.u32(0)
    let checksum = writer.crc32c(12..<Self.bytes)
    writer.replace(at: 8, with: checksum)
    return writer.finish()
  }

  /// Decodes and checks the last bytes of a file.
  ///
  /// - Parameters:
  ///   - bytes: 40 of them.
  ///   - offset: where in the file they stand.
  package init(decoding bytes: RawSpan, at offset: Int) throws(FormatError) {
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic, bytes.byteCount == Self.bytes else {
      throw FormatError(.truncated, "the file ends before the snapshot does", at: offset)
    }
    guard try reader.u32() == CRC32C.checksum(bytes.extracting(12...)) else {
      throw FormatError(.badChecksum, "the snapshot's end does not match its checksum", at: offset)
    }
    blocks = try reader.u32()
    stateBytes = Int(try reader.counter())
    self.offset = Int(try reader.counter())
    digest = try reader.u32()
    guard self.offset == offset else {
      throw FormatError(.inconsistent, "the snapshot should end at byte \(self.offset)", at: offset)
    }
  }
}

/// Makes the bytes of a snapshot's file, front to back.
package struct SnapshotEncoder: Sendable {
  /// Bytes of the state in one block at most.
  package static let blockBytes = 256 << 10
  fileprivate static let blockHeader = 16

  private var end = SnapshotFooter()

  package init() {}

  package mutating func begin(_ header: SnapshotHeader) -> Bytes {
    precondition(end.offset == 0, "a snapshot begins once")
    return add(header.encoded)
  }

  /// - Parameter state: what follows of it: a byte at least, and `blockBytes` at most.
  package mutating func block(_ state: Bytes) -> Bytes {
    precondition((1...Self.blockBytes).contains(state.count), "a block of \(state.count) bytes")
    var writer = ByteWriter(capacity: Self.blockHeader + state.count)
    writer.u32(0)
    writer.u32(end.blocks)
    writer.u32(UInt32(state.count))
    writer.u32(0)
    // It has to save something, or the reader takes it for what it is not.
    if !LZ4.compress(state.span, into: &writer, limit: state.count - 1) { writer.bytes(state.span) }
    writer.replace(at: 12, with: UInt32(writer.count - Self.blockHeader))
    let checksum = writer.crc32c(4..<writer.count)
    writer.replace(at: 0, with: checksum)
    end.blocks += 1
    end.stateBytes += state.count
    return add(writer.finish())
  }

  package func finish() -> Bytes { end.encoded }

  private mutating func add(_ bytes: Bytes) -> Bytes {
    end.cover(bytes.span)
    return bytes
  }

  /// Bytes so far, without an end.
  package var count: Int { end.offset }
}

/// Takes the blocks of a snapshot's file apart, front to back.
package struct SnapshotDecoder: Sendable {
  /// The most bytes that a block takes in the file.
  package static let blockBytesMax = SnapshotEncoder.blockHeader + SnapshotEncoder.blockBytes

  private let end: SnapshotFooter
  private var found = SnapshotFooter()

  /// - Parameters:
  ///   - header: the file's, as its bytes lie there.
  ///   - end: what the file says of itself.
  package init(header: RawSpan, end: SnapshotFooter) {
    self.end = end
    found.cover(header)
  }

  /// Where the next block stands in the file.
  package var offset: Int { found.offset }
  /// Bytes of the state that are still to come.
  package var remaining: Int { end.stateBytes - found.stateBytes }

  /// The next part of the state; nil behind the last one.
  ///
  /// - Parameter bytes: those of the file from `offset` on: a whole block at least, or all up to the end.
  /// - Throws: `FormatError` for a block that is not what was written, and in the end for a file that is not.
  package mutating func block(_ bytes: RawSpan) throws(FormatError) -> Bytes? {
    guard offset < end.offset else {
      guard found == end else {
        throw FormatError(.badChecksum, "the snapshot's blocks do not match its digest", at: offset)
      }
      return nil
    }
    var reader = ByteReader(bytes)
    let checksum = try reader.u32()
    let number = try reader.u32()
    let raw = Int(try reader.u32())
    let stored = Int(try reader.u32())
    guard (1...SnapshotEncoder.blockBytes).contains(raw), (1...raw).contains(stored) else {
      throw FormatError(.outOfRange, "a block of \(raw) bytes in \(stored)", at: offset)
    }
    let payload = try reader.span(stored)
    let block = bytes.extracting(0..<reader.offset)
    guard CRC32C.checksum(block.extracting(4...)) == checksum else {
      throw FormatError(
        .badChecksum, "block \(found.blocks) does not match its checksum", at: offset)
    }
    guard number == found.blocks, offset + block.byteCount <= end.offset else {
      throw FormatError(
        .inconsistent, "block \(number) in the place of block \(found.blocks)", at: offset)
    }
    let state = stored == raw ? Bytes(copying: payload) : try LZ4.decompress(payload, rawBytes: raw)
    found.cover(block)
    found.blocks += 1
    found.stateBytes += raw
    return state
  }
}
