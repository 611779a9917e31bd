/// The fields and elements of a JSON value that a type has read, at every depth.
///
/// A type has read its whole text if the two counts agree, so only an error needs a second pass.
final class ReadFields {
  /// The fields, or the elements without names. A scalar has no contents.
  private var parts: [(name: String, contents: ReadFields?)] = []
  /// The positions of the fields after the first few, for which a linear search is faster.
  private var positions: [String: Int] = [:]
  private static let searchedMax = 16

  /// The value, if `allKeys` found no known field in it. That is how an enum meets an unknown case.
  var unknownCase: (any Decoder)?

  var count: Int { parts.reduce(parts.count) { $0 + ($1.contents?.count ?? 0) } }

  private func position(of name: String) -> Int? {
    for i in 0..<min(parts.count, Self.searchedMax) where parts[i].name == name { return i }
    return positions[name]
  }

  /// Marks a field, which must exist, and returns its position.
  @discardableResult func mark(field name: String) -> Int {
    if let position = position(of: name) { return position }
    if parts.count >= Self.searchedMax { positions[name] = parts.count }
    if parts.isEmpty { parts.reserveCapacity(4) }
    parts.append((name, nil))
    return parts.count - 1
  }

  /// Marks an element, which must exist and follow marked ones.
  @discardableResult func mark(element position: Int) -> Int {
    if position == parts.count { parts.append(("", nil)) }
    return position
  }

  subscript(position: Int) -> ReadFields {
    if parts[position].contents == nil { parts[position].contents = ReadFields() }
    return parts[position].contents!
  }

  /// Returns the path of the first part of the value that was not read. Every process names the same.
  func firstUnread(in value: any Decoder) throws -> [any CodingKey]? {
    if let fields = try? value.container(keyedBy: JSONKey.self) {
      for key in fields.allKeys.sorted(by: { $0.stringValue < $1.stringValue }) {
        let field = try fields.superDecoder(forKey: key)
        guard let position = position(of: key.stringValue) else { return field.codingPath }
        if let path = try self[position].firstUnread(in: field) { return path }
      }
    } else if var elements = try? value.unkeyedContainer() {
      while !elements.isAtEnd {
        let (position, element) = (elements.currentIndex, try elements.superDecoder())
        guard position < parts.count else { return element.codingPath }
        if let path = try self[position].firstUnread(in: element) { return path }
      }
    }
    return nil
  }

  /// Returns the path of the unknown enum case in the value at `path`, if there is one.
  func unknownCase(at path: ArraySlice<any CodingKey>) throws -> [any CodingKey]? {
    guard let key = path.first else { return try unknownCase.flatMap(firstUnread) }
    guard let position = position(of: key.stringValue) ?? key.intValue,
      parts.indices.contains(position)
    else { return nil }
    return try self[position].unknownCase(at: path.dropFirst())
  }

  /// Counts the fields and elements of valid JSON, or returns `nil` for UTF-16 and UTF-32.
  static func count(in text: [UInt8]) -> Int? {
    var (count, isQuoted, isEscaped, startsPart) = (0, false, false, false)
    for byte in text {
      let scalar = Unicode.Scalar(byte)
      if byte == 0 { return nil }
      if isQuoted {
        (isQuoted, isEscaped) = (scalar != "\"" || isEscaped, scalar == "\\" && !isEscaped)
      } else if scalar > " " {
        if startsPart, scalar != "]", scalar != "}" { count += 1 }
        (isQuoted, startsPart) = (scalar == "\"", scalar == "[" || scalar == "{" || scalar == ",")
      }
    }
    return count
  }
}
