#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// An encoder that only looks for the values that a node could not decode from JSON, or would decode
/// as other values. It must run before `JSONEncoder`, which overflows the stack on a deep value.
final class LossCheck: Encoder, SingleValueEncodingContainer, UnkeyedEncodingContainer {
  /// The limit of `JSONDecoder`. Each level of the text is at least one level of the value.
  private static let depthMax = 512

  private let parent: LossCheck?
  /// The key in the parent, or `nil` if the parent has a single value.
  private let key: (any CodingKey)?
  private let depth: Int
  private var refusesClasses: Bool
  private var isNull = false
  private var hasValue = false
  private var isArray = false
  private(set) var count = 0

  var codingPath: [any CodingKey] {
    sequence(first: self, next: \.parent).compactMap(\.key).reversed()
  }
  var userInfo: [CodingUserInfoKey: Any] { [:] }

  private init(_ key: (any CodingKey)?, in parent: LossCheck?) {
    (self.key, self.parent, depth) = (key, parent, parent.map { $0.depth + 1 } ?? 0)
    refusesClasses = parent?.refusesClasses ?? false
  }

  static func run(on value: some Encodable, refusingClasses: Bool = false) throws {
    let root = LossCheck(nil, in: nil)
    root.refusesClasses = refusingClasses
    try root.encode(value)
  }

  /// Checks a part of this encoder's value, and returns whether it encodes as `null`.
  private func check<Value: Encodable>(_ value: Value, at key: @autoclosure () -> (any CodingKey)?)
    throws -> Bool
  {
    func refusal(_ problem: String) -> EncodingError {
      let path = Array(LossCheck(key(), in: self).codingPath.prefix(8)).dotted
      let message = "\(path.isEmpty ? "the value" : "`\(path)`") has \(problem)"
      return .invalidValue(path, .init(codingPath: [], debugDescription: message))
    }
    guard depth <= Self.depthMax else {
      throw refusal(
        "values nested more than \(Self.depthMax) levels deep, which could not be decoded; store a "
          + "recursive structure as an array")
    }
    let type = Value.self
    if type == Decimal.self, (value as? Decimal)?.isNaN == true {
      throw refusal("a Decimal that is NaN, which JSON cannot store; check for a division by zero")
    }
    if type == URL.self, (value as? URL)?.baseURL != nil {
      throw refusal("a relative URL, which would be decoded as absolute; store its absoluteURL")
    }
    if isJSONScalar(type) { return false }
    if refusesClasses, type is AnyClass {
      throw refusal(
        "an instance of the class \(type), which commands could change during a snapshot; use a "
          + "struct, or return immediateSnapshot() from snapshot()")
    }
    let part = LossCheck(key(), in: self)
    try value.encode(to: part)
    guard part.isNull, !part.isArray else { return false }
    // An optional encodes a value only if it is present.
    if part.hasValue, type is any OptionalType.Type {
      throw refusal(
        "an optional that is present but encodes as null, which would be decoded as nil; use an "
          + "enum or wrap the inner value in a struct")
    }
    return true
  }

  func encodeNil() { (isNull, count) = (true, count + 1) }
  func encode(_ value: some Encodable) throws {
    isNull = try check(value, at: isArray ? JSONKey.element(count) : nil)
    (hasValue, count) = (true, count + 1)
  }
  // The protocols' default implementations for these two types always throw.
  func encode(_ value: Int128) { count += 1 }
  func encode(_ value: UInt128) { count += 1 }

  func singleValueContainer() -> any SingleValueEncodingContainer { self }
  func unkeyedContainer() -> any UnkeyedEncodingContainer {
    isArray = true
    return self
  }
  func container<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
    .init(Fields(owner: self))
  }
  func nestedContainer<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
    superEncoder().container(keyedBy: type)
  }
  func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer {
    superEncoder().unkeyedContainer()
  }
  func superEncoder() -> any Encoder {
    count += 1
    return LossCheck(JSONKey.element(count - 1), in: self)
  }

  private struct Fields<Key: CodingKey>: KeyedEncodingContainerProtocol {
    let owner: LossCheck
    var codingPath: [any CodingKey] { owner.codingPath }

    func encode(_ value: some Encodable, forKey key: Key) throws {
      _ = try owner.check(value, at: key)
    }

    func encodeIfPresent<Value: Encodable>(_ value: Value?, forKey key: Key) throws {
      if value != nil { try encode(value, forKey: key) }
    }

    func encodeNil(forKey key: Key) {}
    func encode(_ value: Int128, forKey key: Key) {}
    func encode(_ value: UInt128, forKey key: Key) {}
    func nestedContainer<Nested>(keyedBy type: Nested.Type, forKey key: Key)
      -> KeyedEncodingContainer<Nested>
    { superEncoder(forKey: key).container(keyedBy: type) }
    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer {
      superEncoder(forKey: key).unkeyedContainer()
    }
    func superEncoder() -> any Encoder { LossCheck(JSONKey.field("super"), in: owner) }
    func superEncoder(forKey key: Key) -> any Encoder { LossCheck(key, in: owner) }
  }
}

private protocol OptionalType {}
extension Optional: OptionalType {}
