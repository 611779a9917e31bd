/// Decodes the elements of a JSON array. A call that throws does not advance to the next element.
struct JSONArrayContainer: UnkeyedDecodingContainer {
  let array: JSONValueDecoder
  let count: Int?
  /// The number of the value at `currentIndex`.
  var next: Int
  var currentIndex = 0

  var codingPath: [any CodingKey] { array.codingPath }
  var isAtEnd: Bool { currentIndex == count }

  mutating func decodeNil() throws -> Bool {
    guard try element().decodeNil() else { return false }
    return advance(returning: true)
  }

  mutating func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
    advance(returning: try element().decode(type))
  }

  // The protocol's default implementations for these two types always throw.
  mutating func decode(_ type: Int128.Type) throws -> Int128 {
    advance(returning: try element().decode(type))
  }
  mutating func decode(_ type: UInt128.Type) throws -> UInt128 {
    advance(returning: try element().decode(type))
  }

  mutating func nestedContainer<Key: CodingKey>(keyedBy type: Key.Type) throws
    -> KeyedDecodingContainer<Key>
  {
    advance(returning: try element().container(keyedBy: type))
  }

  mutating func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer {
    advance(returning: try element().unkeyedContainer())
  }

  mutating func superDecoder() throws -> any Decoder { advance(returning: try element()) }

  private func element() throws -> JSONValueDecoder {
    guard isAtEnd else { return array.reading(next) }
    let message = "the stored array has only \(currentIndex) elements"
    throw DecodingError.valueNotFound(
      Any.self, .init(codingPath: codingPath, debugDescription: message))
  }

  private mutating func advance<Result>(returning result: consuming Result) -> Result {
    next = array.document.values[next].next
    currentIndex += 1
    return result
  }
}
