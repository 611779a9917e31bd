/// An immutable byte buffer that can be shared without copying.
///
/// It is a collection of `UInt8`, so `Data(bytes)`, `Array(bytes)` and `Bytes(data)` convert it.
/// Storage of at least 4 KiB is page-aligned, so it can be written with `O_DIRECT`.
@safe
public struct Bytes: Sendable {
  @usableFromInline let storage: ByteStorage?
  @usableFromInline let start: Int
  /// The number of bytes.
  public let count: Int

  @usableFromInline init(storage: ByteStorage?, start: Int, count: Int) {
    self.storage = storage
    self.start = start
    self.count = count
  }

  /// Creates an empty buffer.
  public init() { self.init(storage: nil, start: 0, count: 0) }

  /// Creates a buffer by copying a span.
  public init(copying bytes: RawSpan) {
    guard !bytes.isEmpty else {
      self.init()
      return
    }
    let storage = ByteStorage(capacity: bytes.byteCount)
    unsafe bytes.withUnsafeBytes {
      unsafe storage.base.copyMemory(from: $0.baseAddress!, byteCount: $0.count)
    }
    self.init(storage: storage, start: 0, count: bytes.byteCount)
  }

  /// Creates a buffer by copying an array.
  public init(_ array: [UInt8]) { unsafe self.init(copying: array.span.bytes) }

  /// Creates a buffer that contains the UTF-8 encoding of `string`.
  public init(_ string: String) { self.init(Array(string.utf8)) }

  /// Creates a buffer from any sequence of bytes, such as `Data`. Another `Bytes` is not copied.
  public init(_ bytes: some Sequence<UInt8>) {
    self =
      bytes as? Bytes
      ?? bytes.withContiguousStorageIfAvailable { unsafe Bytes(copying: $0.span.bytes) }
      ?? Bytes(Array(bytes))
  }

  /// The same bytes in storage of at most twice their size, so that keeping a small payload does
  /// not keep its entire batch in memory.
  package var detached: Bytes { storage?.capacity ?? 0 > 2 * count ? Bytes(copying: span) : self }

  /// The size of the buffer that this value keeps in memory.
  package var capacity: Int { storage?.capacity ?? 0 }

  /// Whether the buffer contains no bytes.
  public var isEmpty: Bool { count == 0 }

  /// A borrowed view of the bytes.
  public var span: RawSpan {
    @_lifetime(borrow self)
    get {
      guard let storage else { return RawSpan() }
      let span = unsafe RawSpan(
        _unsafeStart: UnsafeRawPointer(storage.base + start), byteCount: count)
      return unsafe _overrideLifetime(span, borrowing: self)
    }
  }

  /// Returns a slice that shares this buffer's storage. Unlike those of a collection slice, its
  /// offsets start at 0.
  ///
  /// - Precondition: `range` is within `0..<count`.
  @inlinable package subscript(range: Range<Int>) -> Bytes {
    precondition(range.lowerBound >= 0 && range.upperBound <= count, "slice out of bounds")
    return Bytes(storage: storage, start: start + range.lowerBound, count: range.count)
  }

  /// A copy of the bytes as an array.
  public var array: [UInt8] { unsafe span.withUnsafeBytes { unsafe Array($0) } }

  /// The bytes decoded as UTF-8, with invalid sequences replaced by U+FFFD.
  public var text: String {
    unsafe span.withUnsafeBytes { unsafe String(decoding: $0, as: UTF8.self) }
  }
}

extension Bytes: RandomAccessCollection {
  /// A view of part of the buffer, which has the same indices as the buffer.
  public typealias SubSequence = Slice<Bytes>

  /// Always 0.
  public var startIndex: Int { 0 }
  /// The number of bytes.
  public var endIndex: Int { count }

  /// The byte at an offset in `0..<count`.
  public subscript(position: Int) -> UInt8 {
    unsafe span.unsafeLoad(fromByteOffset: position, as: UInt8.self)
  }

  /// Calls `body` with a pointer to the bytes, which is valid only during the call.
  public func withContiguousStorageIfAvailable<Result>(
    _ body: (UnsafeBufferPointer<UInt8>) throws -> Result
  ) rethrows -> Result? {
    try unsafe span.withUnsafeBytes { try unsafe $0.withMemoryRebound(to: UInt8.self, body) }
  }

  // swift-format-ignore: NoLeadingUnderscores
  /// Lets `Array` copy the bytes in bulk. It does not use `withContiguousStorageIfAvailable`.
  public func _copyContents(
    initializing buffer: UnsafeMutableBufferPointer<UInt8>
  ) -> (IndexingIterator<Bytes>, Int) {
    precondition(buffer.count >= count, "the destination is too small")
    unsafe span.withUnsafeBytes {
      unsafe UnsafeMutableRawBufferPointer(buffer).copyMemory(from: $0)
    }
    return (Bytes().makeIterator(), count)
  }
}

extension Bytes: Hashable {
  /// Returns whether two buffers have the same contents.
  public static func == (a: Bytes, b: Bytes) -> Bool { a.span.hasSameBytes(as: b.span) }

  /// Hashes the contents of the buffer.
  public func hash(into hasher: inout Hasher) {
    unsafe span.withUnsafeBytes { unsafe hasher.combine(bytes: $0) }
  }
}

extension Bytes: ExpressibleByArrayLiteral {
  /// Creates a buffer from an array literal.
  public init(arrayLiteral elements: UInt8...) { self.init(elements) }
}

extension Bytes: CustomStringConvertible {
  /// A description that shows only the size, such as `Bytes(16)`.
  public var description: String { "Bytes(\(count))" }
}
