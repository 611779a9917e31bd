#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// Converts values with Foundation's JSON coders, and requires a type to read every stored field.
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
    do {
      if ignoringUnknownFields { return try decoder.decode(Value.self, from: Data(bytes)) }
      let count = ReadFields.count(in: bytes)
      return try decoder.decode(Complete.self, from: Data(bytes), configuration: count).value
    } catch DecodingError.keyNotFound(let key, let context) {
      let message =
        "the stored JSON has no value for the property `\((context.codingPath + [key]).dotted)`; "
        + "decoding ignores a default value, so make an added property optional, or read it with "
        + "decodeIfPresent in init(from:). In a state machine, also raise supportedVersion, and leave "
        + "the property nil until migrate(to:) sets it, or the replicas will differ"
      throw DecodingError.keyNotFound(
        key, .init(codingPath: context.codingPath, debugDescription: message))
    }
  }

  /// A value that has read all fields and elements of its text.
  private struct Complete: DecodableWithConfiguration {
    let value: Value

    init(from root: any Decoder, configuration count: Int?) throws {
      let read = ReadFields()
      do {
        value = try TrackingDecoder(base: root, read: read).decode(Value.self)
      } catch DecodingError.typeMismatch(let type, let context) {
        // An enum reports an unknown case like this, without its name.
        throw try read.unknownCase(at: context.codingPath[...]).map(unknownField)
          ?? .typeMismatch(type, context)
      }
      if read.count == count { return }
      let message = "the text is not UTF-8, or an object has an invalid or repeated field name"
      throw try read.firstUnread(in: root).map(unknownField)
        ?? .dataCorrupted(.init(codingPath: [], debugDescription: message))
    }
  }
}

private func unknownField(_ path: [any CodingKey]) -> DecodingError {
  let message =
    "this program does not know the field `\(path.dotted)`; run the program that wrote it or a "
    + "newer one. If the property is a `let` with an initial value, make it a `var`. If it is "
    + "derived or was removed, decode and discard it in init(from:)"
  return .dataCorrupted(.init(codingPath: path, debugDescription: message))
}
