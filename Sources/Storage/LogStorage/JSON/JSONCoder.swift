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
    let hash = JSONHash(text: bytes).sum
    if LossCheck.hash(of: value) == hash { return value }
    let written = try encoder.encode(value)
    if written != text, JSONHash(text: Array(written)).sum != hash {
      try JSONOutline.check(Value.self, text: text, written: written)
    }
    return value
  }
}
