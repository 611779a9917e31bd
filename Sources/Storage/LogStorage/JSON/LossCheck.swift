#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// An encoder that only looks for the values that a node would decode from JSON as other values: a
/// present optional that encodes as `null`, such as `.some(nil)`, and a `URL` with a base.
final class LossCheck: Encoder, SingleValueEncodingContainer, UnkeyedEncodingContainer {
  private struct Found: Error {
    let problem: String
    /// The names of the fields, innermost first.
    var names: [String] = []
  }

  private var isNull = false
  private var isContainer = false
  private(set) var count = 0

  var codingPath: [any CodingKey] { [] }
  var userInfo: [CodingUserInfoKey: Any] { [:] }

  static func run(on value: some Encodable) throws {
    do {
      _ = try isNull(value)
    } catch let found as Found {
      let path = found.names.reversed().joined(separator: ".")
      let message = "\(path.isEmpty ? "the value" : "`\(path)`") has \(found.problem)"
      throw EncodingError.invalidValue(path, .init(codingPath: [], debugDescription: message))
    }
  }

  /// Checks a value, and returns whether it encodes as `null`.
  private static func isNull<Value: Encodable>(_ value: Value) throws -> Bool {
    // A primitive type would call this method again.
    let type = Value.self
    if type == String.self || type == Bool.self || type == Data.self || type is any Numeric.Type {
      return false
    }
    if type == URL.self {
      guard (value as? URL)?.baseURL != nil else { return false }
      throw Found(
        problem: "a relative URL, which would be decoded as absolute; store its absoluteURL")
    }
    let check = LossCheck()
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
    (isNull, count) = (try Self.isNull(value), count + 1)
  }
  // The protocols' default implementations for these two types always throw.
  func encode(_ value: Int128) {}
  func encode(_ value: UInt128) {}

  func singleValueContainer() -> any SingleValueEncodingContainer { self }
  func unkeyedContainer() -> any UnkeyedEncodingContainer {
    isContainer = true
    return self
  }
  func container<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> { .init(Fields()) }
  func nestedContainer<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
    .init(Fields())
  }
  func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer { LossCheck() }
  func superEncoder() -> any Encoder { LossCheck() }

  private struct Fields<Key: CodingKey>: KeyedEncodingContainerProtocol {
    var codingPath: [any CodingKey] { [] }

    func encode(_ value: some Encodable, forKey key: Key) throws {
      do {
        _ = try LossCheck.isNull(value)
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
    { .init(Fields<Nested>()) }
    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer { LossCheck() }
    func superEncoder() -> any Encoder { LossCheck() }
    func superEncoder(forKey key: Key) -> any Encoder { LossCheck() }
  }
}

private protocol OptionalType {}
extension Optional: OptionalType {}
