package import LogBuffers

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// A JSON value, for checking the output of `walinspect`.
///
/// Parsing does not detect duplicate keys, because `JSONDecoder` accepts them. `JSONWriter` checks
/// for duplicates when it produces the output.
package enum JSON: Decodable, Hashable, Sendable {
  case object([String: JSON])
  case array([JSON])
  case string(String)
  /// A nonnegative integer. This case is separate from `number`, because a `Double` cannot
  /// represent every log index.
  case integer(UInt64)
  case number(Double)
  case bool(Bool)
  case null

  /// Parses a line that contains exactly one object.
  package init(line: some Collection<UInt8>) throws {
    self = .object(try JSONDecoder().decode([String: JSON].self, from: Data(line)))
  }

  package init(from decoder: any Decoder) throws {
    let value = try decoder.singleValueContainer()
    if value.decodeNil() {
      self = .null
    } else if let integer = try? value.decode(UInt64.self) {
      self = .integer(integer)
    } else if let string = try? value.decode(String.self) {
      self = .string(string)
    } else if let bool = try? value.decode(Bool.self) {
      self = .bool(bool)
    } else if let number = try? value.decode(Double.self) {
      self = .number(number)
    } else if let array = try? value.decode([JSON].self) {
      self = .array(array)
    } else {
      self = .object(try value.decode([String: JSON].self))
    }
  }

  // The accessors return `nil` if the field is missing or has another type.

  package subscript(_ name: String) -> JSON? {
    if case .object(let fields) = self { fields[name] } else { nil }
  }

  package func string(_ name: String) -> String? {
    if case .string(let text) = self[name] { text } else { nil }
  }

  package func integer(_ name: String) -> UInt64? {
    if case .integer(let value) = self[name] { value } else { nil }
  }

  package func base64(_ name: String) -> Bytes? {
    string(name).flatMap { Data(base64Encoded: $0) }.map { Bytes(Array($0)) }
  }
}
