package import LogBuffers
package import LogFormat

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// Builds a JSON object (RFC 8259) on a single line.
///
/// The output is valid JSON for any input. Checksums are written as eight lowercase hexadecimal
/// digits, and payloads as base64.
package struct JSONWriter {
  private var bytes: [UInt8] = [UInt8(ascii: "{")]
  private var keys: [String] = []

  /// Starts an object whose `format` field names its schema, as `<program>.<command>/<version>`.
  package init(format: String) { field("format", format) }

  private init() {}

  package mutating func field(_ name: String, _ value: String?) {
    key(name)
    if let value { string(value) } else { raw("null") }
  }

  package mutating func field(_ name: String, _ value: (some BinaryInteger)?) {
    key(name)
    raw(value.map { String($0) } ?? "null")
  }

  package mutating func field(_ name: String, _ value: Bool) {
    key(name)
    raw(value ? "true" : "false")
  }

  /// Writes a number with `places` decimal places. Writes `null` if the value is `nil`, is not
  /// finite or has a magnitude of at least 1e15.
  package mutating func field(_ name: String, _ value: Double?, places: Int) {
    key(name)
    number(value, places)
  }

  package mutating func field(_ name: String, _ values: [Double], places: Int) {
    list(name, values) { writer, value in writer.number(value, places) }
  }

  package mutating func field(_ name: String, _ values: [some BinaryInteger]) {
    list(name, values) { writer, value in writer.raw("\(value)") }
  }

  package mutating func checksum(_ name: String, _ value: UInt32?) {
    field(name, value.map { Hex.string($0) })
  }

  package mutating func base64(_ name: String, _ payload: Bytes) {
    key(name)
    bytes.append(UInt8(ascii: "\""))
    bytes += Data(payload.array).base64EncodedData()
    bytes.append(UInt8(ascii: "\""))
  }

  package mutating func object(_ name: String, _ body: (inout JSONWriter) -> Void) {
    key(name)
    nested(body)
  }

  package mutating func strings(_ name: String, _ values: [String]) {
    list(name, values) { writer, value in writer.string(value) }
  }

  package mutating func objects<T>(
    _ name: String, _ values: [T], _ body: (inout JSONWriter, T) -> Void
  ) {
    list(name, values) { writer, value in writer.nested { body(&$0, value) } }
  }

  /// Closes the object and returns its UTF-8 bytes, without a trailing newline.
  package consuming func finish() -> [UInt8] {
    bytes.append(UInt8(ascii: "}"))
    return bytes
  }

  private mutating func list<T>(
    _ name: String, _ values: [T], _ element: (inout JSONWriter, T) -> Void
  ) {
    key(name)
    raw("[")
    for (i, value) in values.enumerated() {
      if i > 0 { raw(",") }
      element(&self, value)
    }
    raw("]")
  }

  private mutating func nested(_ body: (inout JSONWriter) -> Void) {
    var inner = JSONWriter()
    body(&inner)
    bytes += inner.finish()
  }

  private mutating func key(_ name: String) {
    precondition(!keys.contains(name), "duplicate JSON key \(name)")
    if !keys.isEmpty { raw(",") }
    keys.append(name)
    string(name)
    raw(":")
  }

  private mutating func number(_ value: Double?, _ places: Int) {
    let text = value.map { TextFormat.decimal($0, places) } ?? "-"
    raw(text == "-" ? "null" : text)
  }

  private mutating func raw(_ text: String) { bytes += text.utf8 }

  private mutating func string(_ text: String) {
    bytes.append(UInt8(ascii: "\""))
    for scalar in text.unicodeScalars {
      switch scalar.value {
      case 0x22, 0x5C: bytes += [UInt8(ascii: "\\"), UInt8(scalar.value)]
      // Some readers also split lines at U+0085, U+2028 and U+2029.
      case 0..<0x20, 0x7F, 0x85, 0x2028, 0x2029:
        raw("\\u" + Hex.string(UInt8(scalar.value >> 8)) + Hex.string(UInt8(scalar.value & 0xFF)))
      default: bytes += scalar.utf8
      }
    }
    bytes.append(UInt8(ascii: "\""))
  }
}

extension JSONWriter {
  /// Starts an object that describes a log entry, including its payload.
  package init(format: String, entry: Entry) {
    self.init(format: format)
    fields(of: entry)
  }

  package mutating func fields(of entry: Entry) {
    field("index", entry.index)
    field("term", entry.term)
    field("time", entry.time.description)
    field("kind", entry.kind.description)
    checksum("crc", entry.checksum)
    base64("payload", entry.payload)
  }
}
