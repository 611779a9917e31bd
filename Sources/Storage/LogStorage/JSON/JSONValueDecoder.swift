#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// Decodes one value of a `JSONDocument`, in the format of `JSONEncoder`'s default strategies.
struct JSONValueDecoder: Decoder, SingleValueDecodingContainer {
  let document: JSONDocument
  let number: Int

  var codingPath: [any CodingKey] { document.path(of: number) }
  var userInfo: [CodingUserInfoKey: Any] { [:] }

  private var kind: Unicode.Scalar { document.kind(of: number) }
  private var bytes: Range<Int> { document.values[number].bytes }

  /// The number of fields or elements.
  private var count: Int {
    var count = 0
    document.forEachValue(in: number) { _ in count += 1 }
    return count
  }

  func container<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
    guard kind == "{" else { throw mismatch([String: Any].self) }
    var fields = [String: Int](minimumCapacity: count)
    try document.forEachValue(in: number) { field in
      guard let name = document.string(at: document.values[field].label),
        fields.updateValue(field, forKey: name) == nil
      else {
        let message = "an object has an invalid or repeated field name"
        throw DecodingError.dataCorruptedError(in: self, debugDescription: message)
      }
    }
    return KeyedDecodingContainer(JSONObjectContainer(object: self, fields: fields))
  }

  func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
    guard kind == "[" else { throw mismatch([Any].self) }
    return JSONArrayContainer(array: self, count: count, next: number + 1)
  }

  func singleValueContainer() -> any SingleValueDecodingContainer { self }

  /// Marks a nested value as read, and returns its decoder.
  func reading(_ number: Int) -> JSONValueDecoder {
    document.isRead[number] = true
    return JSONValueDecoder(document: document, number: number)
  }

  // MARK: Single values

  func decodeNil() -> Bool { kind == "n" }
  func decode(_ type: String.Type) throws -> String { try require(string) }
  func decode(_ type: Double.Type) throws -> Double { try floatingPoint() }
  func decode(_ type: Float.Type) throws -> Float { try floatingPoint() }
  func decode(_ type: Int.Type) throws -> Int { try integer() }
  func decode(_ type: Int8.Type) throws -> Int8 { try integer() }
  func decode(_ type: Int16.Type) throws -> Int16 { try integer() }
  func decode(_ type: Int32.Type) throws -> Int32 { try integer() }
  func decode(_ type: Int64.Type) throws -> Int64 { try integer() }
  func decode(_ type: Int128.Type) throws -> Int128 { try integer() }
  func decode(_ type: UInt.Type) throws -> UInt { try integer() }
  func decode(_ type: UInt8.Type) throws -> UInt8 { try integer() }
  func decode(_ type: UInt16.Type) throws -> UInt16 { try integer() }
  func decode(_ type: UInt32.Type) throws -> UInt32 { try integer() }
  func decode(_ type: UInt64.Type) throws -> UInt64 { try integer() }
  func decode(_ type: UInt128.Type) throws -> UInt128 { try integer() }

  func decode(_ type: Bool.Type) throws -> Bool {
    try require(kind == "t" || kind == "f" ? kind == "t" : nil)
  }

  func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
    // `JSONEncoder` bypasses the `Codable` conformances of these types.
    if type == Data.self {
      return try require(string.flatMap { Data(base64Encoded: $0) }) as! Value
    }
    if type == URL.self { return try require(string.flatMap { URL(string: $0) }) as! Value }
    if type == Decimal.self { return try require(digits.flatMap { Decimal(string: $0) }) as! Value }
    return try Value(from: self)
  }

  private var string: String? { kind == "\"" ? document.string(at: bytes.lowerBound) : nil }

  /// The text of the value if it is a number.
  private var digits: String? {
    guard kind == "-" || ("0"..."9").contains(kind) else { return nil }
    return String(decoding: document.text[bytes], as: UTF8.self)
  }

  private func integer<Value: FixedWidthInteger & Decodable>() throws -> Value {
    try require(digits.flatMap { Value($0, radix: 10) ?? document.uncommonValue(in: bytes) })
  }

  private func floatingPoint<Value: FloatingPoint & LosslessStringConvertible>() throws -> Value {
    guard let value = digits.flatMap(Value.init), value.isFinite else { throw mismatch(Value.self) }
    return value
  }

  private func require<Value>(_ value: Value?) throws -> Value {
    guard let value else { throw mismatch(Value.self) }
    return value
  }

  private func mismatch(_ type: Any.Type) -> DecodingError {
    let context = DecodingError.Context(
      codingPath: codingPath, debugDescription: "the stored value does not fit this type")
    return decodeNil() ? .valueNotFound(type, context) : .typeMismatch(type, context)
  }
}
