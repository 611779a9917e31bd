package import LogBuffers

// File headers, footers and fixed-size records start with an 8-byte magic number, followed by the
// CRC32C of the bytes from offset 12 onward.
extension ByteWriter {
  /// Starts a structure with its magic number and the space that `storeChecksum()` fills.
  package init(magic: UInt64, capacity: Int) {
    self.init(capacity: capacity)
    u64(magic)
    u32(0)
  }

  /// Stores and returns the checksum of all bytes written after the checksum field.
  @discardableResult
  package mutating func storeChecksum() -> UInt32 {
    let checksum = crc32c(12..<count)
    replace(at: 8, with: checksum)
    return checksum
  }
}
