#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

// Comparisons and scans used on hot paths.
extension RawSpan {
  package func hasSameBytes(as other: RawSpan) -> Bool {
    guard byteCount == other.byteCount else { return false }
    guard byteCount > 0 else { return true }
    return unsafe withUnsafeBytes { a in
      unsafe other.withUnsafeBytes { b in
        unsafe memcmp(a.baseAddress!, b.baseAddress!, a.count) == 0
      }
    }
  }

  /// Returns whether every byte equals `value`. Returns true for an empty span.
  package func isFilled(with value: UInt8) -> Bool {
    guard byteCount > 0 else { return true }
    return unsafe withUnsafeBytes { bytes in
      // All bytes are equal if the span matches itself shifted by one byte. This lets the
      // vectorized `memcmp` do the scan.
      unsafe bytes[0] == value
        && (memcmp(bytes.baseAddress!, bytes.baseAddress! + 1, bytes.count - 1) == 0)
    }
  }

  package var isZero: Bool { isFilled(with: 0) }

  /// Counts the all-zero blocks of `blockSize` bytes. The last block may be shorter.
  package func countZeroBlocks(ofSize blockSize: Int) -> Int {
    countBlocks(ofSize: blockSize, withAtMostBits: 0)
  }

  /// Counts the blocks of `blockSize` bytes that have at most `bits` bits set. `bits` is 0 or 1.
  package func countBlocks(ofSize blockSize: Int, withAtMostBits bits: Int) -> Int {
    var matches = 0
    var offset = 0
    while offset < byteCount {
      let end = min(offset + blockSize, byteCount)
      if hasAtMost(bits, bitsIn: offset..<end) { matches += 1 }
      offset = end
    }
    return matches
  }

  private func hasAtMost(_ bits: Int, bitsIn range: Range<Int>) -> Bool {
    var setBits = 0
    var i = range.lowerBound
    // Typical data exceeds the limit within the first few words, so the loop exits early.
    while i < range.upperBound {
      let step = min(8, range.upperBound - i)
      if step == 8 {
        setBits += unsafe unsafeLoadUnaligned(fromByteOffset: i, as: UInt64.self).nonzeroBitCount
      } else {
        for k in i..<i + step {
          setBits += unsafe unsafeLoad(fromByteOffset: k, as: UInt8.self).nonzeroBitCount
        }
      }
      if setBits > bits { return false }
      i += step
    }
    return true
  }
}

// MARK: Text

extension RawSpan {
  package func byte(at offset: Int) -> UInt8 {
    precondition(offset >= 0 && offset < byteCount, "offset out of bounds")
    return unsafe unsafeLoad(fromUncheckedByteOffset: offset, as: UInt8.self)
  }

  /// Returns the offset of the first occurrence of `byte` at or after `start`, if any.
  package func firstOffset(of byte: UInt8, from start: Int = 0) -> Int? {
    precondition(start >= 0, "start offset must not be negative")
    guard start < byteCount else { return nil }
    return unsafe withUnsafeBytes { bytes in
      guard
        let found = unsafe memchr(bytes.baseAddress! + start, CInt(byte), bytes.count - start)
      else { return nil }
      return unsafe UnsafeRawPointer(found) - bytes.baseAddress!
    }
  }

  /// A copy of the bytes as an array.
  package var array: [UInt8] { unsafe withUnsafeBytes { unsafe Array($0) } }
}

extension [UInt8] {
  /// A borrowed view of the bytes.
  package var rawSpan: RawSpan {
    @_lifetime(borrow self)
    get {
      let span = unsafe span.bytes
      return unsafe _overrideLifetime(span, borrowing: self)
    }
  }
}
