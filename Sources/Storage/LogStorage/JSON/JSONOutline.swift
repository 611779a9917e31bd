import Synchronization

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// The fields and elements of a JSON value, with a record of those that a type has read.
final class JSONOutline: Decodable {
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
  /// Whether this `null` was decoded as a present value of an optional property.
  var isNullValue = false

  init(from decoder: any Decoder) throws {
    if let object = try? decoder.container(keyedBy: Key.self) {
      for key in object.allKeys { children[key] = try object.decode(Self.self, forKey: key) }
    } else if var array = try? decoder.unkeyedContainer() {
      while !array.isAtEnd { children[Key(intValue: children.count)] = try array.decode(Self.self) }
    } else {
      valueHash =
        (try? String(from: decoder).hashValue) ?? (try? Bool(from: decoder).hashValue)
        ?? (try? Int128(from: decoder).hashValue) ?? (try? Double(from: decoder).hashValue) ?? 1
    }
    for (key, child) in children { valueHash &+= [key.name.hashValue, child.valueHash].hashValue }
  }

  /// Throws an error that names the field if decoding fails at an unknown enum case, or if the text
  /// has a field or an element that the type does not read and would not write.
  ///
  /// - Parameters:
  ///   - type: The type to decode.
  ///   - text: The stored JSON.
  ///   - written: The decoded value, encoded again, or `nil` to skip the search for unread fields.
  ///     A type can write a field that it never reads, such as a `let` with an initial value.
  ///     That loses nothing only if it writes the stored value.
  /// - Returns: The value if it has a present optional that is stored as `null`,
  ///   which `JSONDecoder` loses.
  @discardableResult
  static func check<Value: Decodable>(_ type: Value.Type, text: Data, written: Data?) throws
    -> Value?
  {
    let outline = try parse(text)
    let root = try JSONDecoder().decode(Root.self, from: text).decoder
    var corrected: Value?
    do {
      let value = try TrackingDecoder(base: root, outline: outline).decode(type)
      if outline.hasNullValue { corrected = value }
    } catch DecodingError.typeMismatch where !outline.paths(where: \.isOmitted).isEmpty {
      try reject(outline.paths(where: \.isOmitted))
    }
    let unread = outline.paths { !$0.isRead }
    guard !unread.isEmpty, let written else { return corrected }
    var known: Set<[String]> = []
    try parse(written).visit { path, value in
      known.insert(value.identity(at: path))
      return true
    }
    let lost = unread.filter { path in
      !known.contains(path.reduce(outline) { $0.children[$1]! }.identity(at: path))
    }
    try reject(lost)
    return corrected
  }

  static func text(of value: some Encodable) -> String? {
    try? String(decoding: JSONEncoder().encode(value), as: UTF8.self)
  }

  private var hasNullValue: Bool { isNullValue || children.values.contains(where: \.hasNullValue) }

  /// Gives access to the decoder of a whole text, which stays valid after `decode` returns.
  private struct Root: Decodable {
    let decoder: any Decoder

    init(from decoder: any Decoder) { self.decoder = decoder }
  }

  private static func parse(_ text: Data) throws -> JSONOutline {
    // `JSONDecoder` drops a repeated field silently, but shows it to the key strategy.
    let storedCount = Atomic(0)
    let decoder = JSONDecoder()
    decoder.keyDecodingStrategy = .custom { path in
      storedCount.add(1, ordering: .relaxed)
      return path[path.count - 1]
    }
    let outline = try decoder.decode(Self.self, from: text)
    guard outline.fieldCount == storedCount.load(ordering: .relaxed) else {
      let message = "an object has an invalid or repeated field name"
      throw DecodingError.dataCorrupted(.init(codingPath: [], debugDescription: message))
    }
    return outline
  }

  /// The number of fields at any depth.
  private var fieldCount: Int {
    children.reduce(0) { $0 + ($1.key.intValue == nil ? 1 : 0) + $1.value.fieldCount }
  }

  /// Calls `body` for each nested value. It returns whether to visit the contents of that value.
  private func visit(at path: [Key] = [], _ body: ([Key], JSONOutline) -> Bool) {
    for (key, child) in children {
      let path = path + [key]
      if body(path, child) { child.visit(at: path, body) }
    }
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
  private func identity(at path: [Key]) -> [String] {
    path.dropLast().map(\.name) + path.suffix(1).map(\.stringValue) + ["\(valueHash)"]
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
