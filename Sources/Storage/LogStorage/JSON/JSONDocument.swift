#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// A parsed JSON text that records which of its values a `Decodable` type has read.
///
/// `JSONDecoder` cannot tell which fields a type has ignored. Wrapping it, or encoding every value
/// again to compare the two texts, would repeat most of its work for each entry. The methods refer
/// to values by the numbers that `JSONParser` gives them.
final class JSONDocument {
  /// The name of a field or the position of an element.
  struct Key: CodingKey {
    let stringValue: String
    let intValue: Int?

    init(stringValue: String) { (self.stringValue, intValue) = (stringValue, nil) }
    init(intValue: Int) { (stringValue, self.intValue) = ("\(intValue)", intValue) }
  }

  let text: [UInt8]
  let values: [JSONParser.Value]
  var isRead: [Bool]
  /// A field that `allKeys` had to omit, which is how an enum overlooks an unknown case.
  var omittedField: Int?

  init(_ text: [UInt8]) throws {
    self.text = text
    values = try JSONParser.values(in: text)
    isRead = Array(repeating: false, count: values.count)
    isRead[0] = true
  }

  func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
    do {
      return try JSONValueDecoder(document: self, number: 0).decode(type)
    } catch {
      guard case DecodingError.typeMismatch = error, let omittedField else { throw error }
      throw unknown(omittedField)
    }
  }

  // MARK: Unknown fields

  /// Throws if the text has a field or an element that the type neither reads nor writes.
  ///
  /// - Parameter encode: Encodes the decoded value. It is called only if something was not read. A
  ///   type can write a field that it never reads, such as a `let` property with an initial value.
  func requireKnownFields(encode: () throws -> [UInt8]) throws {
    guard isRead.contains(false), case let encoded = try encode(), encoded != text else { return }
    let written = try JSONDocument(encoded)
    let known = Set(written.values.indices.dropFirst().lazy.map(written.location))
    for number in values.indices where !isRead[number] && isRead[values[number].parent] {
      guard known.contains(location(of: number)) else { throw unknown(number) }
    }
  }

  /// Returns the path of a value without the positions of the enclosing elements, because a set or
  /// a dictionary encodes its elements in any order.
  private func location(of number: Int) -> [String] {
    let path = path(of: number)
    return path.dropLast().map { $0.intValue == nil ? $0.stringValue : "" }
      + path.suffix(1).map(\.stringValue)
  }

  private func unknown(_ number: Int) -> DecodingError {
    let path = path(of: number)
    let message =
      "this program does not know the field `\(path.dotted)`; run the program that wrote it or a "
      + "newer one, or, if the property was removed, decode and discard it in init(from:)"
    return .dataCorrupted(.init(codingPath: path, debugDescription: message))
  }

  // MARK: Values

  /// Returns the first character of a value, which determines its type.
  func kind(of number: Int) -> Unicode.Scalar {
    Unicode.Scalar(text[values[number].bytes.lowerBound])
  }

  /// Calls `body` with each value that an object or an array contains directly.
  func forEachValue(in number: Int, _ body: (Int) throws -> Void) rethrows {
    var next = number + 1
    while next < values[number].next {
      try body(next)
      next = values[next].next
    }
  }

  /// Returns the string that begins at an offset, or `nil` if it has an invalid escape sequence.
  func string(at start: Int) -> String? {
    let (quote, backslash) = (UInt8(ascii: "\""), UInt8(ascii: "\\"))
    var offset = start + 1
    while text[offset] != quote, text[offset] != backslash { offset += 1 }
    if text[offset] == quote { return String(decoding: text[start + 1..<offset], as: UTF8.self) }
    var bytes = Array(text[start + 1..<offset])
    while text[offset] != quote {
      let isEscaped = text[offset] == backslash
      if isEscaped { offset += 1 }
      switch Unicode.Scalar(text[offset]) {
      case _ where !isEscaped, "\"", "\\", "/": bytes.append(text[offset])
      case "n": bytes.append(UInt8(ascii: "\n"))
      case "r": bytes.append(UInt8(ascii: "\r"))
      case "t": bytes.append(UInt8(ascii: "\t"))
      default: return uncommonValue(in: start..<JSONParser.endOfString(in: text, at: start)!)
      }
      offset += 1
    }
    return String(decoding: bytes, as: UTF8.self)
  }

  /// Leaves rare notations to Foundation, such as `\u` escapes and integers with an exponent.
  func uncommonValue<Value: Decodable>(in bytes: Range<Int>) -> Value? {
    try? JSONDecoder().decode(Value.self, from: Data(text[bytes]))
  }

  // MARK: Paths

  func path(of number: Int) -> [any CodingKey] {
    guard number > 0 else { return [] }
    let (parent, label) = (values[number].parent, values[number].label)
    let key =
      kind(of: parent) == "[" ? Key(intValue: label) : Key(stringValue: string(at: label) ?? "")
    return path(of: parent) + [key]
  }
}

extension [any CodingKey] {
  /// The path in the form `items.0.price`.
  var dotted: String { map(\.stringValue).joined(separator: ".") }
}
