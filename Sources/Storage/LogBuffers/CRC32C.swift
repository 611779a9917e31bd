private import CLogCRC32C

/// The checksum used throughout the format (Castagnoli polynomial, RFC 3720 appendix B.4).
package enum CRC32C {
  /// Updates the running checksum `crc` with `bytes`. Pass 0 to start a new checksum.
  package static func extend(_ crc: UInt32, with bytes: RawSpan) -> UInt32 {
    guard !bytes.isEmpty else { return crc }
    return unsafe bytes.withUnsafeBytes {
      unsafe raftlog_crc32c_extend(crc, $0.baseAddress, $0.count)
    }
  }

  package static func checksum(_ bytes: RawSpan) -> UInt32 { extend(0, with: bytes) }

}
