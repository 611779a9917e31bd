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
}

extension ByteReader {
  @_lifetime(self: copy self)
  mutating func byteString() throws(FormatError) -> [UInt8] { try span(Int(try u32())).array }
}
