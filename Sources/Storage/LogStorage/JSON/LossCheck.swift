#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// An encoder that only looks for the values that a node could not decode from JSON, or would decode
/// as other values. It must run before `JSONEncoder`, which overflows the stack on a deep value.
final class LossCheck: Encoder, SingleValueEncodingContainer, UnkeyedEncodingContainer {
  private struct Found: Error {
    let problem: String
    /// The names of the fields, innermost first.
    var names: [String] = []
  }

  /// The limit of `JSONDecoder`. Each level of the text is at least one level of the value.
  private static let depthMax = 512

  /// The number of values and nested containers around the contents of this encoder.
  private let depth: Int
  private var isNull = false
  private var isContainer = false
  private(set) var count = 0

  var codingPath: [any CodingKey] { [] }
  var userInfo: [CodingUserInfoKey: Any] { [:] }

  private init(depth: Int) { self.depth = depth }

  static func run(on value: some Encodable) throws {
    do {
      _ = try isNull(value, depth: 0)
    } catch let found as Found {
      let path = found.names.reversed().prefix(8).joined(separator: ".")
      let message = "\(path.isEmpty ? "the value" : "`\(path)`") has \(found.problem)"
      throw EncodingError.invalidValue(path, .init(codingPath: [], debugDescription: message))
    }
  }

  /// Checks a value, and returns whether it encodes as `null`.
  private static func isNull<Value: Encodable>(_ value: Value, depth: Int) throws -> Bool {
    guard depth <= depthMax else {
      throw Found(
        problem: "values nested more than \(depthMax) levels deep, which could not be decoded; "
          + "store a recursive structure as an array")
    }
    let type = Value.self
    if type == Decimal.self {
      guard (value as? Decimal)?.isNaN == true else { return false }
      throw Found(
        problem: "a Decimal that is NaN, which JSON cannot store; check for a division by zero")
    }
    if type == URL.self {
      guard (value as? URL)?.baseURL != nil else { return false }
      throw Found(
        problem: "a relative URL, which would be decoded as absolute; store its absoluteURL")
    }
    if isJSONScalar(type) { return false }
    let check = LossCheck(depth: depth + 1)
    try value.encode(to: check)
    guard check.isNull, !check.isContainer else { return false }
    // An optional encodes a value only if it is present.
    if check.count > 0, type is any OptionalType.Type {
      throw Found(
        problem: "an optional that is present but encodes as null, which would be decoded as nil; "
          + "use an enum or wrap the inner value in a struct")
    }
    return true
  }

  func encodeNil() { isNull = true }
  func encode(_ value: some Encodable) throws {
    (isNull, count) = (try Self.isNull(value, depth: depth), count + 1)
  }
  // The protocols' default implementations for these two types always throw.
  func encode(_ value: Int128) {}
  func encode(_ value: UInt128) {}

  func singleValueContainer() -> any SingleValueEncodingContainer { self }
  func unkeyedContainer() -> any UnkeyedEncodingContainer {
    isContainer = true
    return self
  }
  func container<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
    .init(Fields(depth: depth))
  }
  func nestedContainer<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
    .init(Fields(depth: depth + 1))
  }
  func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer { LossCheck(depth: depth + 1) }
  func superEncoder() -> any Encoder { LossCheck(depth: depth + 1) }

  private struct Fields<Key: CodingKey>: KeyedEncodingContainerProtocol {
    let depth: Int
    var codingPath: [any CodingKey] { [] }

    func encode(_ value: some Encodable, forKey key: Key) throws {
      do {
        _ = try LossCheck.isNull(value, depth: depth)
      } catch let found as Found {
        throw Found(problem: found.problem, names: found.names + [key.stringValue])
      }
    }

    func encodeIfPresent<Value: Encodable>(_ value: Value?, forKey key: Key) throws {
      try encode(value, forKey: key)
    }

    func encodeNil(forKey key: Key) {}
    func encode(_ value: Int128, forKey key: Key) {}
    func encode(_ value: UInt128, forKey key: Key) {}
    func nestedContainer<Nested>(keyedBy type: Nested.Type, forKey key: Key)
      -> KeyedEncodingContainer<Nested>
    { .init(Fields<Nested>(depth: depth + 1)) }
    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer {
      LossCheck(depth: depth + 1)
    }
    func superEncoder() -> any Encoder { LossCheck(depth: depth + 1) }
    func superEncoder(forKey key: Key) -> any Encoder { LossCheck(depth: depth + 1) }
  }
}

private protocol OptionalType {}
extension Optional: OptionalType {}
