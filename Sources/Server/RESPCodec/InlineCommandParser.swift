// InlineCommandParser: a line as people type it, cut into words: blanks stand between them, and inside of quotes.

enum InlineCommandParser {
  /// The words of `line`; nil where a quote does not end, or something stands right behind it.
  static func split(_ line: [UInt8]) -> [[UInt8]]? {
    var rest = line[...]
    var words: [[UInt8]] = []
    while true {
      rest = rest.drop(while: isBlank)
      if rest.isEmpty { return words }
      guard let word = word(&rest) else { return nil }
      words.append(word)
    }
  }

  private static func isBlank(_ byte: UInt8) -> Bool {
    byte == UInt8(ascii: " ") || (0x09...0x0D).contains(byte) || byte == 0
  }

  private static func word(_ rest: inout ArraySlice<UInt8>) -> [UInt8]? {
    var word: [UInt8] = []
    while let byte = rest.first, !isBlank(byte) {
      rest.removeFirst()
      switch byte {
      case UInt8(ascii: "\""), UInt8(ascii: "'"):
        guard let quoted = quoted(by: byte, &rest) else { return nil }
        word += quoted
        guard rest.first.map(isBlank) ?? true else { return nil }
      default: word.append(byte)
      }
    }
    return word
  }

  /// What stands in front of the closing quote.
  private static func quoted(by quote: UInt8, _ rest: inout ArraySlice<UInt8>) -> [UInt8]? {
    var text: [UInt8] = []
    while let byte = rest.popFirst() {
      if byte == quote { return text }
      guard byte == UInt8(ascii: "\\") else {
        text.append(byte)
        continue
      }
      if quote == UInt8(ascii: "'") {
        // There only the quote itself is escaped.
        if rest.first == quote { text.append(rest.removeFirst()) } else { text.append(byte) }
      } else {
        guard let escaped = escaped(&rest) else { return nil }
        text.append(escaped)
      }
    }
    return nil
  }

  /// The byte that an escape between double quotes stands for.
  private static func escaped(_ rest: inout ArraySlice<UInt8>) -> UInt8? {
    guard let byte = rest.popFirst() else { return nil }
    switch byte {
    case UInt8(ascii: "n"): return 0x0A
    case UInt8(ascii: "r"): return 0x0D
    case UInt8(ascii: "t"): return 0x09
    case UInt8(ascii: "b"): return 0x08
    case UInt8(ascii: "a"): return 0x07
    case UInt8(ascii: "x"):
      let digits = rest.prefix(2).compactMap(hexValue)
      guard digits.count == 2 else { return byte }
      rest.removeFirst(2)
      return digits[0] << 4 | digits[1]
    default: return byte
    }
  }

  private static func hexValue(_ byte: UInt8) -> UInt8? {
    Character(Unicode.Scalar(byte)).hexDigitValue.map(UInt8.init)
  }
}
