import LogBuffers
import LogFormat

// Log entries and snapshots encode strings and lists as a u32 count followed by the elements.
extension ByteWriter {
  mutating func byteString(_ text: [UInt8]) {
    u32(UInt32(text.count))
    bytes(text.rawSpan)
  }

  mutating func list<T>(_ items: [T], _ encode: (inout ByteWriter, T) -> Void) {
    u32(UInt32(items.count))
    for item in items { encode(&self, item) }
  }

  mutating func optional<T>(_ value: T?, _ encode: (inout ByteWriter, T) -> Void) {
    u8(value == nil ? 0 : 1)
    if let value { encode(&self, value) }
  }

  mutating func streamID(_ id: StreamID) {
    u64(id.milliseconds)
    u64(id.sequence)
  }
}

extension ByteReader {
  @_lifetime(self: copy self)
  mutating func byteString() throws(FormatError) -> [UInt8] { try span(Int(try u32())).array }

  @_lifetime(self: copy self)
  mutating func streamID() throws(FormatError) -> StreamID { StreamID(try u64(), try u64()) }

  /// Consumes `magic` if it is next and more bytes follow.
  @_lifetime(self: copy self)
  mutating func consume(magic: Bytes) -> Bool {
    var rest = self
    guard remaining > magic.count, let prefix = try? rest.span(magic.count),
      prefix.hasSameBytes(as: magic.span)
    else { return false }
    self = rest
    return true
  }
}
