/// Locates the values in a JSON text (RFC 8259) without converting them.
///
/// The parser checks the structure. Numbers and escape sequences are checked when they are read.
struct JSONParser {
  /// The location of a value. Values are numbered in the order in which they begin, from 0.
  struct Value {
    var bytes: Range<Int>
    /// The number of the first value that is neither this value nor nested in it.
    var next = 0
    /// The number of the enclosing object or array. The root is its own parent.
    let parent: Int
    /// In an object, the offset of the field's name. In an array, the position of the element.
    let label: Int
  }

  /// Bounds the recursion of the parser and of decoding. `JSONEncoder` has the same limit.
  private static let depthMax = 512

  private let text: [UInt8]
  private var offset = 0
  private var values: [Value] = []

  static func values(in text: [UInt8]) throws -> [Value] {
    var parser = JSONParser(text: text)
    guard (try? UTF8Span(validating: text.span)) != nil else { throw parser.expected("UTF-8") }
    parser.values.reserveCapacity(8)
    try parser.parseValue(parent: 0, label: 0, depth: 0)
    parser.skipWhitespace()
    guard parser.offset == text.count else { throw parser.expected("the end") }
    return parser.values
  }

  /// Returns the offset after the string that begins at `start`, or `nil` if it does not end.
  static func endOfString(in text: [UInt8], at start: Int) -> Int? {
    var offset = start + 1
    while offset < text.count {
      if text[offset] == UInt8(ascii: "\"") { return offset + 1 }
      offset += text[offset] == UInt8(ascii: "\\") ? 2 : 1
    }
    return nil
  }

  private init(text: [UInt8]) { self.text = text }

  /// The next byte, or 0 at the end of the text.
  private var current: Unicode.Scalar { offset < text.count ? Unicode.Scalar(text[offset]) : "\0" }

  private mutating func parseValue(parent: Int, label: Int, depth: Int) throws {
    skipWhitespace()
    let (number, start) = (values.count, offset)
    values.append(Value(bytes: start..<start, parent: parent, label: label))
    switch current {
    case "{", "[": try parseContents(of: number, depth: depth)
    case "\"": try skipString()
    case "t": try skip("true")
    case "f": try skip("false")
    case "n": try skip("null")
    case "-", "0"..."9": skipNumber()
    default: throw expected("a value")
    }
    values[number].bytes = start..<offset
    values[number].next = values.count
  }

  private mutating func parseContents(of parent: Int, depth: Int) throws {
    guard depth < Self.depthMax else { throw expected("at most \(Self.depthMax) nested values") }
    let isObject = current == "{"
    offset += 1
    skipWhitespace()
    var position = 0
    while current != (isObject ? "}" : "]") {
      if position > 0 { try skip(",") }
      let label = isObject ? offset : position
      if isObject {
        try skipString()
        skipWhitespace()
        try skip(":")
      }
      try parseValue(parent: parent, label: label, depth: depth + 1)
      skipWhitespace()
      position += 1
    }
    offset += 1
  }

  private mutating func skipString() throws {
    guard current == "\"", let end = Self.endOfString(in: text, at: offset) else {
      throw expected("a string")
    }
    offset = end
  }

  private mutating func skipNumber() {
    while true {
      switch current {
      case "0"..."9", "-", "+", ".", "e", "E": offset += 1
      default: return
      }
    }
  }

  /// Skips a token and the whitespace after it.
  private mutating func skip(_ token: String) throws {
    for byte in token.utf8 {
      guard current == Unicode.Scalar(byte) else { throw expected("`\(token)`") }
      offset += 1
    }
    skipWhitespace()
  }

  private mutating func skipWhitespace() {
    while current == " " || current == "\n" || current == "\r" || current == "\t" { offset += 1 }
  }

  private func expected(_ subject: String) -> DecodingError {
    .dataCorrupted(
      .init(codingPath: [], debugDescription: "invalid JSON at byte \(offset): expected \(subject)")
    )
  }
}
