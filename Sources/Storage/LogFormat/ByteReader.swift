/// A bounds-checked cursor that decodes little-endian integers and byte ranges from a span.
///
/// A read past the end throws without advancing the cursor. The reader never allocates buffers, so
/// a corrupt length field cannot exhaust memory.
package struct ByteReader: ~Escapable {
  @usableFromInline let bytes: RawSpan
  /// The number of bytes consumed.
  package internal(set) var offset: Int

  @_lifetime(copy bytes)
  package init(_ bytes: RawSpan) {
    self.bytes = bytes
    self.offset = 0
  }

  package var remaining: Int { bytes.byteCount - offset }

  private func truncated() -> FormatError {
    FormatError(.truncated, "unexpected end of data", at: offset)
  }

  @_lifetime(self: copy self)
  package mutating func integer<T: FixedWidthInteger & BitwiseCopyable>(
    _: T.Type = T.self
  ) throws(FormatError) -> T {
    guard remaining >= MemoryLayout<T>.size else { throw truncated() }
    let value = unsafe bytes.unsafeLoadUnaligned(fromUncheckedByteOffset: offset, as: T.self)
    offset += MemoryLayout<T>.size
    return T(littleEndian: value)
  }

  @_lifetime(self: copy self)
  package mutating func u8() throws(FormatError) -> UInt8 { try integer() }
  @_lifetime(self: copy self)
  package mutating func u16() throws(FormatError) -> UInt16 { try integer() }
  @_lifetime(self: copy self)
  package mutating func u32() throws(FormatError) -> UInt32 { try integer() }
  @_lifetime(self: copy self)
  package mutating func u64() throws(FormatError) -> UInt64 { try integer() }

  /// Reads a 64-bit counter, such as an index or term. Rejects values above `Layout.indexMax` so
  /// that later additions cannot overflow.
  @_lifetime(self: copy self)
  package mutating func counter() throws(FormatError) -> UInt64 {
    let start = offset
    let value = try u64()
    guard value <= Layout.indexMax else {
      throw FormatError(
        .outOfRange, "counter value \(value) exceeds the limit of \(Layout.indexMax)", at: start)
    }
    return value
  }

  /// Reads the next `count` bytes without copying them.
  @_lifetime(copy self)
  @_lifetime(self: copy self)
  package mutating func span(_ count: Int) throws(FormatError) -> RawSpan {
    guard count >= 0, remaining >= count else { throw truncated() }
    let result = bytes.extracting(offset..<offset + count)
    offset += count
    return result
  }

  @_lifetime(self: copy self)
  package mutating func skip(_ count: Int) throws(FormatError) { _ = try span(count) }
}
