/// An immutable byte buffer that can be shared and sliced without copying.
///
/// A slice keeps the entire underlying storage alive. Storage of at least 4 KiB is page-aligned, so
/// it can be written with `O_DIRECT`.
@safe
public struct Bytes: Sendable {
  private let storage: ByteStorage?
  private let start: Int
  /// The number of bytes.
  public let count: Int

  init(storage: ByteStorage?, start: Int, count: Int) {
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

  /// Returns a slice that shares this buffer's storage. Offsets in the slice start at 0.
  ///
  /// - Precondition: `range` is within `0..<count`.
  public subscript(range: Range<Int>) -> Bytes {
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
