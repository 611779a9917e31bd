#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// Converts values with Foundation's JSON coders, and reports the fields that decoding would drop.
struct JSONCoder<Value: Codable>: Sendable {
  private let encoder = JSONEncoder()
  private let decoder = JSONDecoder()

  init() { encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes] }

  func encode(_ value: Value) throws -> Data {
    try LossCheck.run(on: value)
    do {
      return try encoder.encode(value)
    } catch EncodingError.invalidValue(let invalid, let context) {
      // The error gets logged, and the invalid value can be the application's entire state.
      throw EncodingError.invalidValue(type(of: invalid), context)
    }
  }

  func decode(_ bytes: [UInt8], ignoringUnknownFields: Bool) throws -> Value {
    let text = Data(bytes)
    let value: Value
    do {
      value = try decoder.decode(Value.self, from: text)
    } catch DecodingError.keyNotFound(let key, let context) {
      let message =
        "the stored JSON has no value for the property `\((context.codingPath + [key]).dotted)`; "
        + "decoding ignores a default value, so make an added property optional, or read it with "
        + "decodeIfPresent in init(from:). In a state machine, also raise supportedVersion, and leave "
        + "the property nil until migrate(to:) sets it, or the replicas will differ"
      throw DecodingError.keyNotFound(
        key, .init(codingPath: context.codingPath, debugDescription: message))
    } catch DecodingError.typeMismatch(let type, let context) {
      // `JSONDecoder` reports an unknown enum case like this, without its name.
      try JSONOutline.check(Value.self, text: text, written: text)
      throw DecodingError.typeMismatch(type, context)
    }
    if ignoringUnknownFields { return value }
    // A value that reproduces its text, in any order, has lost nothing and needs no slow check.
    if LossCheck.hash(of: value) == JSONHash(text: bytes).sum { return value }
    let written = try encoder.encode(value)
    if written != text, written.unorderedHash != text.unorderedHash {
      try JSONOutline.check(Value.self, text: text, written: written)
    }
    return value
  }
}

extension Data {
  /// A hash of JSON text that ignores the order of fields and elements, because a set encodes them
  /// in any order. The hash of an object or array is the sum of the hashes of its parts.
  fileprivate var unorderedHash: UInt64 {
    func mix(_ hash: UInt64, _ value: UInt64) -> UInt64 {
      let product = (hash ^ value) &* 0x9E37_79B9_7F4A_7C15
      return product ^ product >> 32
    }
    var (sum, part): (UInt64, UInt64) = (0, 0)
    var enclosing: [(sum: UInt64, part: UInt64)] = []
    var (isQuoted, isEscaped) = (false, false)
    for byte in self {
      switch Unicode.Scalar(byte) {
      case "[" where !isQuoted, "{" where !isQuoted:
        enclosing.append((sum, mix(part, UInt64(byte))))
        (sum, part) = (0, 0)
      case "]" where !isQuoted, "}" where !isQuoted:
        let outer = enclosing.popLast() ?? (0, 0)
        (sum, part) = (outer.sum, mix(outer.part, sum &+ part))
      case "," where !isQuoted: (sum, part) = (sum &+ part, 0)
      case let scalar:
        if scalar == "\"", !isEscaped { isQuoted.toggle() }
        isEscaped = scalar == "\\" && !isEscaped
        part = mix(part, UInt64(byte))
      }
    }
    return sum &+ part
  }
}
