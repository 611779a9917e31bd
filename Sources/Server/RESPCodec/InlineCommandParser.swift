/// Parses Redis inline commands, such as `SET key "a value"` typed into telnet.
///
/// Whitespace separates arguments, except inside single or double quotes.
enum InlineCommandParser {
  /// Splits `line` into arguments.
  ///
  /// - Returns: `nil` if a quote is unterminated, or if a character other than whitespace follows a
  ///   closing quote.
  static func split(_ line: [UInt8]) -> [[UInt8]]? {
    var rest = line[...]
    var arguments: [[UInt8]] = []
    while true {
      rest = rest.drop(while: isWhitespace)
      if rest.isEmpty { return arguments }
      guard let argument = parseArgument(&rest) else { return nil }
      arguments.append(argument)
    }
  }

  private static func isWhitespace(_ byte: UInt8) -> Bool {
    byte == UInt8(ascii: " ") || (0x09...0x0D).contains(byte) || byte == 0
  }

  private static func parseArgument(_ rest: inout ArraySlice<UInt8>) -> [UInt8]? {
    var argument: [UInt8] = []
    while let byte = rest.first, !isWhitespace(byte) {
      rest.removeFirst()
      switch byte {
      case UInt8(ascii: "\""), UInt8(ascii: "'"):
        guard let quoted = parseQuoted(until: byte, &rest) else { return nil }
        argument += quoted
        guard rest.first.map(isWhitespace) ?? true else { return nil }
      default: argument.append(byte)
      }
    }
    return argument
  }

  /// Consumes input through the closing quote and returns the unescaped contents.
  private static func parseQuoted(until quote: UInt8, _ rest: inout ArraySlice<UInt8>) -> [UInt8]? {
    var text: [UInt8] = []
    while let byte = rest.popFirst() {
      if byte == quote { return text }
      guard byte == UInt8(ascii: "\\") else {
        text.append(byte)
        continue
      }
      if quote == UInt8(ascii: "'") {
        // Inside single quotes, `\'` is the only escape sequence.
        if rest.first == quote { text.append(rest.removeFirst()) } else { text.append(byte) }
      } else {
        guard let escaped = parseEscape(&rest) else { return nil }
        text.append(escaped)
      }
    }
    return nil
  }

  /// Decodes the escape sequence that follows a backslash inside double quotes.
  private static func parseEscape(_ rest: inout ArraySlice<UInt8>) -> UInt8? {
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
