import LogBuffers

// Access to the fields of encoded structures. The integer accessors tolerate out-of-bounds offsets,
// because offsets are often computed from mutated lengths.
extension [UInt8] {
  /// Returns the little-endian integer at `offset`, or 0 if it is out of bounds.
  package func integer<T: FixedWidthInteger & UnsignedInteger>(
    at offset: Int, as _: T.Type = T.self
  ) -> T {
    guard offset >= 0, offset <= count - MemoryLayout<T>.size else { return 0 }
    var value: T = 0
    for i in (0..<MemoryLayout<T>.size).reversed() { value = value << 8 | T(self[offset + i]) }
    return value
  }

  package func u16(at offset: Int) -> UInt16 { integer(at: offset) }
  package func u32(at offset: Int) -> UInt32 { integer(at: offset) }
  package func u64(at offset: Int) -> UInt64 { integer(at: offset) }

  /// Writes a little-endian integer at `offset`. Does nothing if it would be out of bounds.
  package mutating func set<T: FixedWidthInteger & UnsignedInteger>(_ value: T, at offset: Int) {
    guard offset >= 0, offset <= count - MemoryLayout<T>.size else { return }
    for i in 0..<MemoryLayout<T>.size {
      self[offset + i] = UInt8(truncatingIfNeeded: value >> T(i * 8))
    }
  }

  /// Returns the CRC32C of the bytes in `range`, continuing from `crc`.
  package func crc32c(_ range: Range<Int>, extending crc: UInt32 = 0) -> UInt32 {
    unsafe CRC32C.extend(crc, with: span.bytes.extracting(range))
  }
}
