#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// An encoder that only looks for the values that a node could not decode from JSON, or would decode
/// as other values. It must run before `JSONEncoder`, which overflows the stack on a deep value.
///
/// It can also compute the `JSONHash` of the value.
final class LossCheck: Encoder, SingleValueEncodingContainer, UnkeyedEncodingContainer {
  private struct Found: Error {
    let problem: String
    /// The names of the fields, innermost first.
    var names: [String] = []
  }

  /// The limit of `JSONDecoder`. Each level of the text is at least one level of the value.
  private static let depthMax = 512

  /// A position in the value.
  private struct Place {
    /// The number of values and nested containers around it.
    var depth = 0
    var path = JSONHash.Path()
    var hash: JSONHash?

    var nested: Place { Place(depth: depth + 1, path: path, hash: hash) }

    func field(_ key: some CodingKey) -> Place {
      guard let hash else { return self }
      return Place(depth: depth, path: path + "\"" + key.stringValue + "\":", hash: hash)
    }

    func add(_ scalar: @autoclosure () -> String, quote: String = "") {
      hash?.add(path + quote + scalar() + quote)
    }
  }

  private var place: Place
  private var isNull = false
  private var isContainer = false
  private(set) var count = 0

  var codingPath: [any CodingKey] { [] }
  var userInfo: [CodingUserInfoKey: Any] { [:] }

  private init(in place: Place) { self.place = place.nested }

  /// Returns the `JSONHash` of the value's text. The result differs from that if the text has
  /// escapes, sets or uncommon types, so only a match proves anything.
  static func hash(of value: some Encodable) -> UInt64? {
    let hash = JSONHash()
    return (try? isNull(value, at: Place(hash: hash))).map { _ in hash.sum }
  }

  static func run(on value: some Encodable) throws {
    do {
      _ = try isNull(value, at: Place())
    } catch let found as Found {
      let path = found.names.reversed().prefix(8).joined(separator: ".")
      let message = "\(path.isEmpty ? "the value" : "`\(path)`") has \(found.problem)"
      throw EncodingError.invalidValue(path, .init(codingPath: [], debugDescription: message))
    }
  }

  /// Checks a value, and returns whether it encodes as `null`.
  private static func isNull<Value: Encodable>(_ value: Value, at place: Place) throws -> Bool {
    guard place.depth <= depthMax else {
      throw Found(
        problem: "values nested more than \(depthMax) levels deep, which could not be decoded; "
          + "store a recursive structure as an array")
    }
    // A primitive type would call this method again. The casts are slower than the comparisons.
    let type = Value.self
    if type == String.self {
      place.add(unsafe unsafeBitCast(value, to: String.self), quote: "\"")
      return false
    }
    if type == Int.self {
      place.add(unsafe unsafeBitCast(value, to: Int.self).description)
      return false
    }
    if type == Data.self {
      place.add((value as! Data).base64EncodedString(), quote: "\"")
      return false
    }
    if type == Bool.self || type == Double.self || type == Float.self
      || type is any FixedWidthInteger.Type
    {
      guard place.hash != nil else { return false }
      let text = (value as! any CustomStringConvertible).description
      place.add(text.hasSuffix(".0") ? String(text.dropLast(2)) : text)
      return false
    }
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
    let check = LossCheck(in: place)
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

  func encodeNil() {
    isNull = true
    nextPlace().add("null")
  }
  func encode(_ value: some Encodable) throws {
    (isNull, count) = (try Self.isNull(value, at: nextPlace()), count + 1)
  }
  // The protocols' default implementations for these two types always throw.
  func encode(_ value: Int128) {}
  func encode(_ value: UInt128) {}

  /// Returns the place of the next element, or of the single value.
  private func nextPlace() -> Place {
    defer { place.path.append(UInt8(ascii: ",")) }
    return place
  }

  private func open(_ bracket: String) {
    guard !exchange(&isContainer, with: true) else { return }
    place.add(bracket)
    place.path = place.path + bracket
  }

  func singleValueContainer() -> any SingleValueEncodingContainer { self }
  func unkeyedContainer() -> any UnkeyedEncodingContainer {
    open("[")
    return self
  }
  func container<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
    open("{")
    return .init(Fields(place: place))
  }
  func nestedContainer<Key>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
    superEncoder().container(keyedBy: type)
  }
  func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer {
    superEncoder().unkeyedContainer()
  }
  func superEncoder() -> any Encoder { LossCheck(in: nextPlace()) }

  private struct Fields<Key: CodingKey>: KeyedEncodingContainerProtocol {
    let place: Place
    var codingPath: [any CodingKey] { [] }

    func encode(_ value: some Encodable, forKey key: Key) throws {
      do {
        _ = try LossCheck.isNull(value, at: place.field(key))
      } catch let found as Found {
        throw Found(problem: found.problem, names: found.names + [key.stringValue])
      }
    }

    func encodeIfPresent<Value: Encodable>(_ value: Value?, forKey key: Key) throws {
      if value != nil { try encode(value, forKey: key) }
    }

    func encodeNil(forKey key: Key) { place.field(key).add("null") }
    func encode(_ value: Int128, forKey key: Key) {}
    func encode(_ value: UInt128, forKey key: Key) {}
    func nestedContainer<Nested>(keyedBy type: Nested.Type, forKey key: Key)
      -> KeyedEncodingContainer<Nested>
    { superEncoder(forKey: key).container(keyedBy: type) }
    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer {
      superEncoder(forKey: key).unkeyedContainer()
    }
    func superEncoder() -> any Encoder {
      LossCheck(in: place.field(JSONOutline.Key(stringValue: "super")))
    }
    func superEncoder(forKey key: Key) -> any Encoder { LossCheck(in: place.field(key)) }
  }
}

private protocol OptionalType {}
extension Optional: OptionalType {}
