#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// Forwards to a decoder of `JSONDecoder`, and records the fields and elements that a type reads.
struct TrackingDecoder: Decoder, SingleValueDecodingContainer {
  let base: any Decoder
  let read: ReadFields

  var codingPath: [any CodingKey] { base.codingPath }
  var userInfo: [CodingUserInfoKey: Any] { base.userInfo }

  func container<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
    KeyedDecodingContainer(Fields(base: try base.container(keyedBy: type), owner: self))
  }

  func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
    Elements(base: try base.unkeyedContainer(), read: read)
  }

  func singleValueContainer() -> any SingleValueDecodingContainer { self }
  func decodeNil() -> Bool { (try? base.singleValueContainer().decodeNil()) ?? false }

  func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
    isJSONScalar(type) ? try base.singleValueContainer().decode(type) : try type.init(from: self)
  }

  // The protocols' default implementations for these two types always throw.
  func decode(_ type: Int128.Type) throws -> Int128 { try .init(from: base) }
  func decode(_ type: UInt128.Type) throws -> UInt128 { try .init(from: base) }

  /// The fields of an object. Finding the name of a field does not count as reading it.
  private struct Fields<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let base: KeyedDecodingContainer<Key>
    let owner: TrackingDecoder

    var codingPath: [any CodingKey] { base.codingPath }

    var allKeys: [Key] {
      let keys = base.allKeys
      if keys.isEmpty { owner.read.unknownCase = owner.base }
      return keys
    }

    func contains(_ key: Key) -> Bool { base.contains(key) }
    func decodeNil(forKey key: Key) throws -> Bool {
      try base.decodeNil(forKey: key) && mark(key, true)
    }

    func decode<Value: Decodable>(_ type: Value.Type, forKey key: Key) throws -> Value {
      if isJSONScalar(type) { return mark(key, try base.decode(type, forKey: key)) }
      return try type.init(from: field(key))
    }

    // These overloads of the base are several times faster than the generic one.
    func decodeIfPresent(_ type: String.Type, forKey key: Key) throws -> String? {
      contains(key) ? mark(key, try base.decodeIfPresent(type, forKey: key)) : nil
    }
    func decode(_ type: Int.Type, forKey key: Key) throws -> Int {
      mark(key, try base.decode(type, forKey: key))
    }
    func decode(_ type: String.Type, forKey key: Key) throws -> String {
      mark(key, try base.decode(type, forKey: key))
    }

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
      try owner.container(keyedBy: JSONKey.self)
        .superDecoder(forKey: .init(stringValue: "super"))
    }

    func superDecoder(forKey key: Key) throws -> any Decoder {
      try base.contains(key) ? field(key) : base.superDecoder(forKey: key)
    }

    private func field(_ key: Key) throws -> TrackingDecoder {
      guard base.contains(key) else {
        throw DecodingError.keyNotFound(key, .init(codingPath: codingPath, debugDescription: ""))
      }
      let position = owner.read.mark(field: key.stringValue)
      return TrackingDecoder(base: try base.superDecoder(forKey: key), read: owner.read[position])
    }

    private func mark<Value>(_ key: Key, _ value: Value) -> Value {
      owner.read.mark(field: key.stringValue)
      return value
    }
  }

  /// The elements of an array. A call that throws does not advance to the next element.
  private struct Elements: UnkeyedDecodingContainer {
    var base: any UnkeyedDecodingContainer
    let read: ReadFields

    var codingPath: [any CodingKey] { base.codingPath }
    var count: Int? { base.count }
    var isAtEnd: Bool { base.isAtEnd }
    var currentIndex: Int { base.currentIndex }

    mutating func decodeNil() throws -> Bool {
      guard try base.decodeNil() else { return false }
      read.mark(element: currentIndex - 1)
      return true
    }

    mutating func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
      guard isJSONScalar(type) else { return try next(type.init) }
      let value =
        try type == String.self ? base.decode(String.self) as! Value : base.decode(type)
      read.mark(element: currentIndex - 1)
      return value
    }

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
      var advanced = base
      let element = try advanced.superDecoder()
      let value = try body(.init(base: element, read: read[read.mark(element: currentIndex)]))
      base = advanced
      return value
    }
  }
}

/// Returns whether Foundation's JSON coders convert a type themselves. A cast would be slower.
func isJSONScalar(_ type: Any.Type) -> Bool {
  type == String.self || type == Int.self || type == Bool.self || type == Double.self
    || type == Data.self || type == URL.self || type == Decimal.self || type == Float.self
    || type == Int8.self || type == Int16.self || type == Int32.self || type == Int64.self
    || type == UInt.self || type == UInt8.self || type == UInt16.self || type == UInt32.self
    || type == UInt64.self || type == Date.self
}
