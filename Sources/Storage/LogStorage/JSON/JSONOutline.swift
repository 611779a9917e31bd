#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// The fields and elements of a JSON value, with a record of those that a type has read.
final class JSONOutline {
  /// The name of a field or the position of an element.
  struct Key: CodingKey, Hashable {
    let stringValue: String
    let intValue: Int?
    /// The name of a field, or an empty string for an element.
    var name: String { intValue == nil ? stringValue : "" }

    init(stringValue: String) { (self.stringValue, intValue) = (stringValue, nil) }
    init(intValue: Int) { (stringValue, self.intValue) = ("\(intValue)", intValue) }
  }

  private(set) var children: [Key: JSONOutline] = [:]
  /// A hash of the value that ignores the order of elements, because a set encodes them in any order.
  private var valueHash = 0
  var isRead = false
  /// Whether `allKeys` had to omit this field, which is how an enum overlooks an unknown case.
  var isOmitted = false
  /// A hash of the path, without the positions of elements.
  private let pathHash: Int

  /// Parses the value at the start of a text that `JSONDecoder` has accepted. That decoder is far
  /// slower for a value of unknown type, and drops a repeated field silently.
  private init(_ text: inout ArraySlice<UInt8>, pathHash: Int = 0) throws {
    self.pathHash = pathHash
    let token = try text.popToken()
    let isObject = token.first == UInt8(ascii: "{")
    guard isObject || token.first == UInt8(ascii: "[") else {
      valueHash = token.first == UInt8(ascii: "\"") ? try token.string.hashValue : token.hashValue
      return
    }
    while !text.popClosingBracket() {
      let key =
        isObject ? Key(stringValue: try text.popToken().string) : Key(intValue: children.count)
      let child = try JSONOutline(&text, pathHash: (pathHash &* 31 &+ key.name.hashValue).hashValue)
      guard children.updateValue(child, forKey: key) == nil else { throw invalidField }
      valueHash &+= (child.valueHash &* 31 &+ key.name.hashValue).hashValue
    }
  }

  /// Throws an error that names the field if decoding fails at an unknown enum case, or if the text
  /// has a field or an element that the type does not read and would not write.
  ///
  /// - Parameters:
  ///   - type: The type to decode.
  ///   - text: The stored JSON.
  ///   - written: The value as `JSONDecoder` decodes it, encoded again. A type can write a field that
  ///     it never reads, such as a `let` with an initial value. That loses nothing only if it writes
  ///     the stored value.
  static func check(_ type: (some Decodable).Type, text: Data, written: Data) throws {
    let outline = try parse(text)
    let root = try JSONDecoder().decode(Root.self, from: text).decoder
    do {
      _ = try TrackingDecoder(base: root, outline: outline).decode(type)
    } catch DecodingError.typeMismatch where !outline.paths(where: \.isOmitted).isEmpty {
      try reject(outline.paths(where: \.isOmitted))
    }
    let unread = outline.paths { !$0.isRead }
    guard !unread.isEmpty else { return }
    // Count the occurrences, because another element of an array may have an equal field.
    var excess: [[Int]: Int] = [:]
    for (root, change) in [(outline, 1), (try parse(written), -1)] {
      root.visit { path, value in
        excess[value.identity(at: path), default: 0] += change
        return true
      }
    }
    let lost = unread.filter { path in
      excess[path.reduce(outline) { $0.children[$1]! }.identity(at: path)]! > 0
    }
    try reject(lost)
  }

  /// Gives access to the decoder of a whole text, which stays valid after `decode` returns.
  private struct Root: Decodable {
    let decoder: any Decoder

    init(from decoder: any Decoder) { self.decoder = decoder }
  }

  private static func parse(_ text: Data) throws -> JSONOutline {
    var rest = Array(text)[...]
    // `JSONDecoder` also accepts a byte order mark, UTF-16 and UTF-32.
    guard rest.first ?? 0 < 0x80, !rest.contains(0) else { throw invalidField }
    return try JSONOutline(&rest)
  }

  /// Calls `body` for each nested value. It returns whether to visit the contents of that value.
  private func visit(_ body: ([Key], JSONOutline) -> Bool) {
    var path: [Key] = []
    func descend(into parent: JSONOutline) {
      for (key, child) in parent.children {
        path.append(key)
        if body(path, child) { descend(into: child) }
        path.removeLast()
      }
    }
    descend(into: self)
  }

  /// Returns the paths of the outermost values that satisfy a condition.
  private func paths(where condition: (JSONOutline) -> Bool) -> [[Key]] {
    var paths: [[Key]] = []
    visit { path, value in
      if condition(value) { paths.append(path) }
      return !condition(value)
    }
    return paths
  }

  /// Identifies this value by its hash and its path, without the positions of enclosing elements.
  private func identity(at path: [Key]) -> [Int] {
    [pathHash, path.last?.intValue ?? 0, valueHash]
  }

  /// Throws if there is an unknown field. Every process names the same one.
  private static func reject(_ unknown: [[any CodingKey]]) throws {
    guard let path = unknown.min(by: { $0.dotted < $1.dotted }) else { return }
    let message =
      "this program does not know the field `\(path.dotted)`; run the program that wrote it or a "
      + "newer one. If the property is a `let` with an initial value, make it a `var`. If it was "
      + "removed, decode and discard it in init(from:)"
    throw DecodingError.dataCorrupted(.init(codingPath: path, debugDescription: message))
  }
}

private let invalidField = DecodingError.dataCorrupted(
  .init(
    codingPath: [],
    debugDescription:
      "the text is not plain UTF-8, or an object has an invalid or repeated field name"))

extension ArraySlice<UInt8> {
  fileprivate mutating func popClosingBracket() -> Bool {
    self = drop(while: \.isSeparator)
    return first?.isClosingBracket == true && popFirst() != nil
  }

  /// Removes an opening bracket, a string, a number or a word.
  fileprivate mutating func popToken() throws -> Self {
    let start = drop(while: \.isSeparator)
    self = start
    switch popFirst().map({ Unicode.Scalar($0) }) {
    case nil: throw invalidField
    case "[", "{": break
    case "\"":
      while let byte = popFirst(), byte != UInt8(ascii: "\"") {
        if byte == UInt8(ascii: "\\") { _ = popFirst() }
      }
    default: self = drop { !$0.isSeparator && !$0.isClosingBracket }
    }
    return start.dropLast(count)
  }

  fileprivate var string: String {
    get throws {
      if first == UInt8(ascii: "\""), !contains(UInt8(ascii: "\\")),
        let text = String(validating: dropFirst().dropLast(), as: UTF8.self)
      {
        return text
      }
      do { return try JSONDecoder().decode(String.self, from: Data(self)) } catch {
        throw invalidField
      }
    }
  }
}

extension UInt8 {
  fileprivate var isSeparator: Bool {
    self <= 0x20 || self == UInt8(ascii: ",") || self == UInt8(ascii: ":")
  }
  fileprivate var isClosingBracket: Bool { self == UInt8(ascii: "]") || self == UInt8(ascii: "}") }
}

extension [any CodingKey] {
  /// The path in the form `items.0.price`. `JSONDecoder` calls the first element `Index 0`.
  var dotted: String {
    map { key in
      guard let index = key.intValue, key.stringValue == "Index \(index)" else {
        return key.stringValue
      }
      return "\(index)"
    }.joined(separator: ".")
  }
}
