package import LogBuffers

// Helpers that corrupt encoded data, optionally recomputing its checksum as an attacker would.
extension Bytes {
  package var checksum: UInt32 { CRC32C.checksum(span) }
  package var isZero: Bool { span.isZero }

  /// Returns a copy with bit `offset % 8` of the byte at `offset` flipped.
  package func flipped(at offset: Int) -> Bytes {
    var array = self.array
    array[offset] ^= 1 << UInt8(offset % 8)
    return Bytes(array)
  }

  /// Returns a copy with `value` written at `offset` in little-endian order.
  package func replacing(at offset: Int, with value: some FixedWidthInteger) -> Bytes {
    var array = self.array
    for i in 0..<value.bitWidth / 8 {
      array[offset + i] = UInt8(truncatingIfNeeded: value >> (8 * i))
    }
    return Bytes(array)
  }

  /// Returns a copy with the CRC32C of `range`, continued from `seed`, written at `offset`.
  package func updatingChecksum(at offset: Int, covering range: Range<Int>, seed: UInt32 = 0)
    -> Bytes
  {
    replacing(at: offset, with: CRC32C.extend(seed, with: span.extracting(range)))
  }
}
