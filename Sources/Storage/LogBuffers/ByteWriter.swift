/// A growable buffer for building `Bytes`. Integers are written in little-endian order.
///
/// The writer is noncopyable and `finish()` consumes it, so its memory cannot be modified once it
/// is shared.
@safe
package struct ByteWriter: ~Copyable {
  private var storage: ByteStorage
  /// The number of bytes written.
  package private(set) var count: Int

  package init(capacity: Int) {
    storage = ByteStorage(capacity: max(capacity, 64))
    count = 0
  }

  package var capacity: Int { storage.capacity }

  /// Ensures capacity for `length` more bytes. Growth is geometric, so appends are amortized O(1).
  package mutating func reserve(_ length: Int) {
    guard count + length > storage.capacity else { return }
    let larger = ByteStorage(capacity: max(count + length, storage.capacity * 2))
    unsafe larger.base.copyMemory(from: storage.base, byteCount: count)
    storage = larger
  }

  package mutating func integer<T: FixedWidthInteger & BitwiseCopyable>(_ value: T) {
    reserve(MemoryLayout<T>.size)
    unsafe storage.base.storeBytes(
      of: value.littleEndian, toByteOffset: count, as: T.self)
    count += MemoryLayout<T>.size
  }

  package mutating func u8(_ value: UInt8) { integer(value) }
  package mutating func u16(_ value: UInt16) { integer(value) }
  package mutating func u32(_ value: UInt32) { integer(value) }
  package mutating func u64(_ value: UInt64) { integer(value) }

  package mutating func bytes(_ bytes: RawSpan) {
    guard !bytes.isEmpty else { return }
    reserve(bytes.byteCount)
    unsafe bytes.withUnsafeBytes {
      unsafe (storage.base + count).copyMemory(from: $0.baseAddress!, byteCount: $0.count)
    }
    count += bytes.byteCount
  }

  /// Appends the decimal digits of `value`.
  package mutating func decimal(_ value: UInt64) {
    let length = value.decimalDigitCount
    reserve(length)
    let start = unsafe storage.base + count
    var rest = value
    for i in (0..<length).reversed() {
      unsafe start.storeBytes(of: 0x30 &+ UInt8(rest % 10), toByteOffset: i, as: UInt8.self)
      rest /= 10
    }
    count += length
  }

  /// Appends the contents of another writer.
  package mutating func bytes(of other: borrowing ByteWriter) { bytes(other.span) }

  /// Returns the CRC32C of `range`, continuing from the checksum `crc` of any preceding data.
  package func crc32c(_ range: Range<Int>, extending crc: UInt32 = 0) -> UInt32 {
    CRC32C.extend(crc, with: span.extracting(range))
  }

  /// Appends `length` copies of `value`.
  package mutating func fill(_ value: UInt8, count length: Int) {
    guard length > 0 else { return }
    reserve(length)
    unsafe (storage.base + count).initializeMemory(as: UInt8.self, repeating: value, count: length)
    count += length
  }

  /// Fills with `value` up to the next multiple of `alignment`.
  package mutating func pad(to alignment: Int, with value: UInt8) {
    let excess = count % alignment
    if excess != 0 { fill(value, count: alignment - excess) }
  }

  /// Overwrites previously written bytes at `offset` with `value`.
  ///
  /// There is one overload per type because an unspecialized generic call from another module costs
  /// more than the store itself.
  package mutating func replace(at offset: Int, with value: UInt8) { overwrite(offset, value) }
  package mutating func replace(at offset: Int, with value: UInt16) { overwrite(offset, value) }
  package mutating func replace(at offset: Int, with value: UInt32) { overwrite(offset, value) }
  package mutating func replace(at offset: Int, with value: UInt64) { overwrite(offset, value) }

  private mutating func overwrite<T: FixedWidthInteger & BitwiseCopyable>(
    _ offset: Int, _ value: T
  ) {
    precondition(offset >= 0 && offset + MemoryLayout<T>.size <= count, "offset out of bounds")
    unsafe storage.base.storeBytes(
      of: value.littleEndian, toByteOffset: offset, as: T.self)
  }

  /// A borrowed view of the bytes written.
  package var span: RawSpan {
    @_lifetime(borrow self)
    get {
      let span = unsafe RawSpan(_unsafeStart: UnsafeRawPointer(storage.base), byteCount: count)
      return unsafe _overrideLifetime(span, borrowing: self)
    }
  }

  /// Calls `body` with `limit` uninitialized bytes at the end of the buffer. `body` returns the
  /// number of bytes that it initialized.
  package mutating func appendUninitialized<E: Error>(
    limit: Int, _ body: (UnsafeMutableRawBufferPointer) throws(E) -> Int
  ) throws(E) {
    reserve(limit)
    let buffer = unsafe UnsafeMutableRawBufferPointer(start: storage.base + count, count: limit)
    let written = try unsafe body(buffer)
    precondition(written >= 0 && written <= limit, "initialized byte count out of range")
    count += written
  }

  /// Discards all but the first `count` bytes.
  package mutating func truncate(to count: Int) {
    precondition(count >= 0 && count <= self.count, "truncation length out of range")
    self.count = count
  }

  /// Returns the written bytes, and copies them only to release a large buffer that is mostly unused.
  ///
  /// Compression leaves such buffers, and those who keep the result count only its length.
  package consuming func finish() -> Bytes {
    guard storage.capacity <= 16 << 10 || storage.capacity <= 4 * count else {
      return Bytes(copying: span)
    }
    return Bytes(storage: storage, start: 0, count: count)
  }
}

extension UInt64 {
  package var decimalDigitCount: Int {
    var (count, rest) = (1, self)
    while rest >= 10 { (count, rest) = (count + 1, rest / 10) }
    return count
  }
}
