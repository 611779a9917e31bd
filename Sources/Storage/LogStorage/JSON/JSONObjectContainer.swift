/// Decodes the fields of a JSON object. Looking up a field counts as reading it.
struct JSONObjectContainer<Key: CodingKey>: KeyedDecodingContainerProtocol {
  let object: JSONValueDecoder
  /// The numbers of the values, by name.
  let fields: [String: Int]

  var codingPath: [any CodingKey] { object.codingPath }

  var allKeys: [Key] {
    var keys: [Key] = []
    for (name, number) in fields {
      if let key = Key(stringValue: name) {
        keys.append(key)
      } else {
        object.document.omittedField = number
      }
    }
    return keys
  }

  func contains(_ key: Key) -> Bool { field(named: key.stringValue) != nil }
  func decodeNil(forKey key: Key) throws -> Bool { try field(key).decodeNil() }

  func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
    try field(key).decode(type)
  }

  // The protocol's default implementations for these two types always throw.
  func decode(_ type: Int128.Type, forKey key: Key) throws -> Int128 { try field(key).decode(type) }
  func decode(_ type: UInt128.Type, forKey key: Key) throws -> UInt128 {
    try field(key).decode(type)
  }

  func nestedContainer<Nested: CodingKey>(keyedBy type: Nested.Type, forKey key: Key) throws
    -> KeyedDecodingContainer<Nested>
  {
    try field(key).container(keyedBy: type)
  }

  func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
    try field(key).unkeyedContainer()
  }

  func superDecoder() throws -> any Decoder { try fieldOrNull(named: "super") }
  func superDecoder(forKey key: Key) throws -> any Decoder {
    try fieldOrNull(named: key.stringValue)
  }

  private func field(named name: String) -> JSONValueDecoder? { fields[name].map(object.reading) }

  private func fieldOrNull(named name: String) throws -> JSONValueDecoder {
    try field(named: name)
      ?? JSONValueDecoder(document: JSONDocument(Array("null".utf8)), number: 0)
  }

  private func field(_ key: Key) throws -> JSONValueDecoder {
    if let field = field(named: key.stringValue) { return field }
    let message =
      "the stored JSON has no value for the property `\((codingPath + [key]).dotted)`; decoding "
      + "ignores a default value, so make an added property optional, or read it with "
      + "decodeIfPresent in init(from:)"
    throw DecodingError.keyNotFound(key, .init(codingPath: codingPath, debugDescription: message))
  }
}
