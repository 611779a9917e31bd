import LogBuffers

/// A bitwise implementation of CRC32C (RFC 3720), used to check the optimized implementations.
enum ReferenceCRC {
  /// Returns the checksum of every prefix of `bytes`, indexed by prefix length.
  static func prefixChecksums(_ bytes: [UInt8]) -> [UInt32] {
    var register = UInt32.max
    var checksums = [~register]
    for byte in bytes {
      register ^= UInt32(byte)
      for _ in 0..<8 { register = (register >> 1) ^ (register & 1 == 1 ? 0x82F6_3B78 : 0) }
      checksums.append(~register)
    }
    return checksums
  }

  static func checksum(_ bytes: [UInt8]) -> UInt32 { prefixChecksums(bytes).last! }
}

extension Bytes {
  /// The base address of the bytes, or 0 if there is no storage.
  var address: UInt {
    unsafe span.withUnsafeBytes { UInt(bitPattern: $0.baseAddress) }
  }

  // These wrappers exist because `#expect` cannot capture a non-escapable span.
  func hasSameBytes(as other: Bytes) -> Bool { span.hasSameBytes(as: other.span) }
  func isFilled(with value: UInt8) -> Bool { span.isFilled(with: value) }

  /// Returns a copy of `bytes` that starts `misalignment` bytes into its storage.
  static func misaligned(_ bytes: [UInt8], by misalignment: Int) -> Bytes {
    Bytes([UInt8](repeating: 0xEE, count: misalignment) + bytes)[
      misalignment..<misalignment + bytes.count]
  }
}
