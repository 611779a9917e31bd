package import LogBuffers
package import LogFormat

/// Formats numbers and untrusted bytes for display.
///
/// Pass all data read from disk through `escaped`, so that it cannot send control characters to a
/// terminal.
package enum TextFormat {
  /// Formats an integer with thousands separators.
  package static func count(_ value: some BinaryInteger) -> String {
    let digits = String(value.magnitude)
    var result = value < 0 ? "-" : ""
    for (i, digit) in digits.enumerated() {
      if i > 0, (digits.count - i) % 3 == 0 { result.append(",") }
      result.append(digit)
    }
    return result
  }

  /// Formats a count with a noun, such as "1 batch" or "3,000 batches".
  package static func count(_ value: some BinaryInteger, _ singular: String, _ plural: String)
    -> String
  {
    "\(count(value)) \(value == 1 ? singular : plural)"
  }

  /// Formats a size in the largest binary unit that fits, with one decimal place if it is inexact.
  /// Rounds down, so that an almost full file never appears full.
  package static func bytes(_ value: Int) -> String {
    let units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"]
    var unit = 0
    var quotient = value.magnitude
    var remainder: UInt = 0
    var isExact = true
    while quotient >= 1024, unit + 1 < units.count {
      isExact = isExact && remainder == 0
      remainder = quotient % 1024
      quotient /= 1024
      unit += 1
    }
    let sign = value < 0 ? "-" : ""
    let tenths = isExact && remainder == 0 ? "" : ".\(remainder * 10 / 1024)"
    return "\(sign)\(quotient)\(tenths) \(units[unit])"
  }

  /// Formats `value` with `places` decimal places. Returns "-" if the value is not finite or has a
  /// magnitude of at least 1e15.
  package static func decimal(_ value: Double, _ places: Int) -> String {
    guard value.isFinite, value.magnitude < 1e15 else { return "-" }
    var scale = 1.0
    for _ in 0..<places { scale *= 10 }
    let scaled = Int((value.magnitude * scale).rounded())
    let sign = value < 0 && scaled > 0 ? "-" : ""
    guard places > 0 else { return "\(sign)\(scaled)" }
    let fraction = String(scaled % Int(scale))
    let zeros = String(repeating: "0", count: places - fraction.count)
    return "\(sign)\(scaled / Int(scale)).\(zeros)\(fraction)"
  }

  /// Formats an inclusive index range as "3-7", "3" or "none".
  package static func indices(_ first: LogIndex, _ last: LogIndex) -> String {
    if last < first { return "none" }
    return first == last ? "\(first)" : "\(first)-\(last)"
  }

  /// Wraps `text` to `width` columns, preferring to break after commas. A word longer than `width`
  /// is not split.
  package static func wrapped(_ text: String, width: Int) -> [String] {
    var lines: [String] = []
    func add(_ fragment: String) {
      if let last = lines.last, last.displayWidth + 1 + fragment.displayWidth <= width {
        lines[lines.count - 1] += " " + fragment
      } else {
        lines.append(fragment)
      }
    }
    let parts = text.split(separator: ", ", omittingEmptySubsequences: false)
    for (i, part) in parts.enumerated() {
      let fragment = part + (i + 1 < parts.count ? "," : "")
      if fragment.displayWidth <= width {
        add(String(fragment))
      } else {
        for word in fragment.split(separator: " ", omittingEmptySubsequences: false) {
          add(String(word))
        }
      }
    }
    return lines
  }

  /// Decodes `bytes` as UTF-8, escaping invalid bytes, unprintable characters, double quotes and
  /// backslashes.
  package static func escaped(_ bytes: Bytes) -> String { escaped(bytes.array) }

  /// Escapes only the unprintable characters in `text`.
  package static func escaped(_ text: String) -> String { escaped(Array(text.utf8), quotes: false) }

  /// Escapes `bytes`. Double quotes and backslashes are escaped only if `quotes` is set.
  package static func escaped(_ bytes: [UInt8], quotes: Bool = true) -> String {
    var result = ""
    var offset = 0
    while offset < bytes.count {
      // Fast path: copy a run of printable ASCII in one step.
      let plainEnd = bytes[offset...].firstIndex { !isPlain($0) } ?? bytes.count
      result += String(decoding: bytes[offset..<plainEnd], as: UTF8.self)
      offset = plainEnd
      guard offset < bytes.count else { break }
      var parser = Unicode.UTF8.ForwardParser()
      var input = bytes[offset...].makeIterator()
      switch parser.parseScalar(from: &input) {
      case .valid(let encoded):
        append(Unicode.UTF8.decode(encoded), to: &result, quotes: quotes)
        offset += encoded.count
      case .error(let length):
        for byte in bytes[offset..<offset + length] { result += "\\x" + Hex.string(byte) }
        offset += length
      case .emptyInput: break
      }
    }
    return result
  }

  /// Returns whether `byte` is an ASCII character that never needs escaping.
  private static func isPlain(_ byte: UInt8) -> Bool {
    byte >= 0x20 && byte < 0x7F && byte != UInt8(ascii: "\"") && byte != UInt8(ascii: "\\")
  }

  private static func append(_ scalar: Unicode.Scalar, to result: inout String, quotes: Bool) {
    switch scalar {
    case "\n": result += "\\n"
    case "\r": result += "\\r"
    case "\t": result += "\\t"
    case "\"" where quotes: result += "\\\""
    case "\\" where quotes: result += "\\\\"
    case " "..."~": result.unicodeScalars.append(scalar)
    case _ where isPrintable(scalar): result.unicodeScalars.append(scalar)
    case _ where scalar.isASCII: result += "\\x" + Hex.string(UInt8(scalar.value))
    default: result += "\\u{\(String(scalar.value, radix: 16))}"
    }
  }

  private static func isPrintable(_ scalar: Unicode.Scalar) -> Bool {
    switch scalar.properties.generalCategory {
    case .control, .format, .surrogate, .privateUse, .unassigned, .lineSeparator,
      .paragraphSeparator:
      false
    default: true
    }
  }
}

extension StringProtocol {
  /// The width in terminal columns. Combining marks count as zero columns. Wide characters (Unicode
  /// Standard Annex #11) and emoji count as two.
  package var displayWidth: Int {
    // Fast path for ASCII.
    if utf8.allSatisfy({ $0 < 0x80 }) { return utf8.count }
    return unicodeScalars.reduce(0) { $0 + $1.displayWidth }
  }
}

extension Unicode.Scalar {
  fileprivate var displayWidth: Int {
    switch properties.generalCategory {
    case .nonspacingMark, .enclosingMark, .format: return 0
    default: break
    }
    switch value {
    case 0x1100...0x115F, 0x2E80...0x303E, 0x3041...0xA4CF, 0xA960...0xA97F, 0xAC00...0xD7A3,
      0xF900...0xFAFF, 0xFE30...0xFE6F, 0xFF00...0xFF60, 0xFFE0...0xFFE6, 0x1F300...0x1F64F,
      0x1F680...0x1F6FF, 0x1F900...0x1FAFF, 0x20000...0x3FFFD:
      return 2
    default: return 1
    }
  }
}

extension String {
  /// Appends spaces to fill `width` columns.
  package func padded(_ width: Int) -> String {
    self + String(repeating: " ", count: max(0, width - displayWidth))
  }

  /// Prepends spaces to fill `width` columns.
  package func leftPadded(_ width: Int) -> String {
    String(repeating: " ", count: max(0, width - displayWidth)) + self
  }

  package var withoutTrailingSpaces: String {
    var text = self
    while text.last == " " { text.removeLast() }
    return text
  }
}
