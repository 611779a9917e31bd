/// Forwards to a decoder of `JSONDecoder`, and marks the values that a type reads in an outline.
struct TrackingDecoder: Decoder, SingleValueDecodingContainer {
  let base: any Decoder
  /// The outline of the value, or `nil` if the text has no such value.
  let outline: JSONOutline?

  var codingPath: [any CodingKey] { base.codingPath }
  var userInfo: [CodingUserInfoKey: Any] { base.userInfo }

  private var isLeaf: Bool { outline?.children.isEmpty ?? true }

  func container<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
    KeyedDecodingContainer(Fields(base: try base.container(keyedBy: type), outline: outline))
  }

  func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
    Elements(base: try base.unkeyedContainer(), outline: outline)
  }

  func singleValueContainer() throws -> any SingleValueDecodingContainer {
    isLeaf ? try base.singleValueContainer() : self
  }

  func decodeNil() -> Bool { (try? base.singleValueContainer().decodeNil()) ?? false }

  func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
    // The initializer of a primitive type would call this method again.
    let isPrimitive = type == String.self || type == Bool.self || type is any Numeric.Type
    return isLeaf || isPrimitive
      ? try base.singleValueContainer().decode(type) : try Value(from: self)
  }

  /// The fields of an object. Looking up a field counts as reading it.
  private struct Fields<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let base: KeyedDecodingContainer<Key>
    let outline: JSONOutline?

    var codingPath: [any CodingKey] { base.codingPath }

    var allKeys: [Key] {
      for (key, field) in outline?.children ?? [:] where Key(stringValue: key.stringValue) == nil {
        field.isOmitted = true
      }
      return base.allKeys
    }

    func contains(_ key: Key) -> Bool { read(key.stringValue) != nil }
    func decodeNil(forKey key: Key) throws -> Bool { try field(key).decodeNil() }

    func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
      try field(key).decode(type)
    }

    // The protocol's default implementations for these two types always throw.
    func decode(_ type: Int128.Type, forKey key: Key) throws -> Int128 {
      try .init(from: field(key))
    }
    func decode(_ type: UInt128.Type, forKey key: Key) throws -> UInt128 {
      try .init(from: field(key))
    }

    func nestedContainer<Nested: CodingKey>(keyedBy type: Nested.Type, forKey key: Key) throws
      -> KeyedDecodingContainer<Nested>
    {
      try field(key).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
      try field(key).unkeyedContainer()
    }

    func superDecoder() throws -> any Decoder {
      TrackingDecoder(base: try base.superDecoder(), outline: read("super"))
    }

    func superDecoder(forKey key: Key) throws -> any Decoder {
      TrackingDecoder(base: try base.superDecoder(forKey: key), outline: read(key.stringValue))
    }

    private func field(_ key: Key) throws -> TrackingDecoder {
      guard let field = read(key.stringValue) else {
        throw DecodingError.keyNotFound(key, .init(codingPath: codingPath, debugDescription: ""))
      }
      return TrackingDecoder(base: try base.superDecoder(forKey: key), outline: field)
    }

    private func read(_ name: String) -> JSONOutline? {
      let field = outline?.children[.init(stringValue: name)]
      field?.isRead = true
      return field
    }
  }

  /// The elements of an array. A call that throws does not advance to the next element.
  private struct Elements: UnkeyedDecodingContainer {
    var base: any UnkeyedDecodingContainer
    let outline: JSONOutline?

    var codingPath: [any CodingKey] { base.codingPath }
    var count: Int? { base.count }
    var isAtEnd: Bool { base.isAtEnd }
    var currentIndex: Int { base.currentIndex }

    mutating func decodeNil() throws -> Bool {
      outline?.children[.init(intValue: currentIndex)]?.isRead = true
      return try base.decodeNil()
    }

    mutating func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
      try next { try $0.decode(type) }
    }

    // The protocol's default implementations for these two types always throw.
    mutating func decode(_ type: Int128.Type) throws -> Int128 { try next(Int128.init) }
    mutating func decode(_ type: UInt128.Type) throws -> UInt128 { try next(UInt128.init) }

    mutating func nestedContainer<Key: CodingKey>(keyedBy type: Key.Type) throws
      -> KeyedDecodingContainer<Key>
    {
      try next { try $0.container(keyedBy: type) }
    }

    mutating func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer {
      try next { try $0.unkeyedContainer() }
    }

    mutating func superDecoder() throws -> any Decoder { try next { $0 } }

    private mutating func next<Value>(_ body: (TrackingDecoder) throws -> Value) throws -> Value {
      let element = outline?.children[.init(intValue: currentIndex)]
      element?.isRead = true
      var advanced = base
      let value = try body(TrackingDecoder(base: advanced.superDecoder(), outline: element))
      base = advanced
      return value
    }
  }
}
