package import LogBuffers

/// The last 40 bytes of a snapshot file.
///
/// The totals and digest let a reader that reaches the end of the file detect missing blocks and
/// blocks from another snapshot.
///
///     offset size
///          0    8  magic "RLSEND\0" 0x01
///          8    4  CRC32C of bytes 12 ..< 40
///         12    4  number of blocks
///         16    8  size of the uncompressed state
///         24    8  file offset of this footer
///         32    4  digest: CRC32C of all bytes before this footer
///         36    4  zero
package struct SnapshotFooter: Hashable, Sendable {
  static let magic: UInt64 = 0x0100_444E_4553_4C52  // "RLSEND\0\u{1}"
  /// The encoded size of the footer.
  package static let bytes = 40

  package fileprivate(set) var blocks: UInt32 = 0
  /// The uncompressed size of the state machine's data.
  package fileprivate(set) var stateBytes = 0
  /// The file offset of the footer.
  package fileprivate(set) var offset = 0
  /// The CRC32C of all bytes before the footer.
  package fileprivate(set) var digest: UInt32 = 0

  fileprivate init() {}

  fileprivate mutating func addToDigest(_ bytes: RawSpan) {
    digest = CRC32C.extend(digest, with: bytes)
    offset += bytes.byteCount
  }

  package var encoded: Bytes {
    var writer = ByteWriter(magic: Self.magic, capacity: Self.bytes)
    writer.u32(blocks)
    writer.u64(UInt64(stateBytes))
    writer.u64(UInt64(offset))
    writer.u32(digest)
    writer.u32(0)
    writer.storeChecksum()
    return writer.finish()
  }

  /// Decodes and validates a footer.
  ///
  /// - Parameters:
  ///   - bytes: The last 40 bytes of the file.
  ///   - offset: The file offset from which `bytes` were read.
  package init(decoding bytes: RawSpan, at offset: Int) throws(FormatError) {
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic, bytes.byteCount == Self.bytes else {
      throw FormatError(
        .truncated, "snapshot footer is missing; the file may be truncated", at: offset)
    }
    guard try reader.u32() == CRC32C.checksum(bytes.extracting(12...)) else {
      throw FormatError(.badChecksum, "snapshot footer checksum mismatch", at: offset)
    }
    blocks = try reader.u32()
    stateBytes = Int(try reader.counter())
    self.offset = Int(try reader.counter())
    digest = try reader.u32()
    guard self.offset == offset else {
      throw FormatError(
        .inconsistent, "snapshot footer is misplaced: expected offset \(self.offset)", at: offset)
    }
  }
}

/// Encodes a snapshot file one block at a time, so memory use is independent of the state's size.
///
/// Call `begin(_:)`, then `block(_:)` for each chunk of state, then `finish()`, and write the
/// results in that order. Each block has this layout:
///
///     offset size
///          0    4  CRC32C of bytes 4 ..< 16 + s
///          4    4  block number, starting at 0
///          8    4  r: uncompressed size, from 1 byte to 256 KiB
///         12    4  s: stored size
///         16    s  data: uncompressed if s == r, an LZ4 block if s < r
package struct SnapshotEncoder: Sendable {
  /// The maximum size of the uncompressed data in a block.
  package static let blockBytes = 256 << 10
  fileprivate static let blockHeader = 16

  private var footer = SnapshotFooter()

  package init() {}

  package mutating func begin(_ header: SnapshotHeader) -> Bytes {
    precondition(footer.offset == 0, "the snapshot header must be encoded first and only once")
    return add(header.encoded)
  }

  /// Encodes the next chunk of state, which must contain between 1 and `blockBytes` bytes.
  package mutating func block(_ state: Bytes) -> Bytes {
    precondition(
      (1...Self.blockBytes).contains(state.count),
      "invalid snapshot block size: \(state.count) bytes")
    var writer = ByteWriter(capacity: Self.blockHeader + state.count)
    writer.u32(0)
    writer.u32(footer.blocks)
    writer.u32(UInt32(state.count))
    writer.u32(0)
    // Compression must save at least one byte, because equal sizes denote an uncompressed block.
    if !LZ4.compress(state.span, into: &writer, limit: state.count - 1) { writer.bytes(state.span) }
    writer.replace(at: 12, with: UInt32(writer.count - Self.blockHeader))
    let checksum = writer.crc32c(4..<writer.count)
    writer.replace(at: 0, with: checksum)
    footer.blocks += 1
    footer.stateBytes += state.count
    return add(writer.finish())
  }

  package func finish() -> Bytes { footer.encoded }

  private mutating func add(_ bytes: Bytes) -> Bytes {
    footer.addToDigest(bytes.span)
    return bytes
  }

  /// The number of bytes encoded so far, excluding the footer.
  package var count: Int { footer.offset }
}

/// Decodes and verifies the blocks of a snapshot file in order, one at a time.
package struct SnapshotDecoder: Sendable {
  /// The maximum size of an encoded block, including its header.
  package static let blockBytesMax = SnapshotEncoder.blockHeader + SnapshotEncoder.blockBytes

  private let footer: SnapshotFooter
  /// The totals and digest of the data read so far. Must equal `footer` after the last block.
  private var computed = SnapshotFooter()

  /// Creates a decoder from the file's encoded header and decoded footer.
  package init(header: RawSpan, footer: SnapshotFooter) {
    self.footer = footer
    computed.addToDigest(header)
  }

  /// The file offset of the next block.
  package var offset: Int { computed.offset }
  /// The number of uncompressed bytes that remain to be decoded.
  package var remaining: Int { footer.stateBytes - computed.stateBytes }

  /// Returns the uncompressed contents of the next block, or `nil` after the last block.
  ///
  /// - Parameter bytes: The file contents starting at `offset`. Must include a complete block or
  ///   extend to the footer.
  /// - Throws: `FormatError` if the block is corrupt or, after the last block, if the data does not
  ///   match the footer.
  package mutating func block(_ bytes: RawSpan) throws(FormatError) -> Bytes? {
    guard offset < footer.offset else {
      guard computed == footer else {
        throw FormatError(.badChecksum, "the snapshot's blocks do not match its digest", at: offset)
      }
      return nil
    }
    var reader = ByteReader(bytes)
    let checksum = try reader.u32()
    let number = try reader.u32()
    let rawBytes = Int(try reader.u32())
    let storedBytes = Int(try reader.u32())
    guard (1...SnapshotEncoder.blockBytes).contains(rawBytes), (1...rawBytes).contains(storedBytes)
    else {
      throw FormatError(
        .outOfRange,
        "invalid snapshot block size: \(rawBytes) bytes uncompressed, \(storedBytes) bytes stored",
        at: offset)
    }
    let payload = try reader.span(storedBytes)
    let block = bytes.extracting(0..<reader.offset)
    guard CRC32C.checksum(block.extracting(4...)) == checksum else {
      throw FormatError(
        .badChecksum, "checksum mismatch in snapshot block \(computed.blocks)", at: offset)
    }
    guard number == computed.blocks, offset + block.byteCount <= footer.offset else {
      throw FormatError(
        .inconsistent,
        "snapshot block \(number) should be block \(computed.blocks) and end before the footer",
        at: offset)
    }
    let state =
      storedBytes == rawBytes
      ? Bytes(copying: payload) : try LZ4.decompress(payload, rawBytes: rawBytes)
    computed.addToDigest(block)
    computed.blocks += 1
    computed.stateBytes += rawBytes
    return state
  }
}
