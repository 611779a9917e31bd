#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// The display capabilities of an output stream, detected on first use.
///
/// Only terminals receive color and cursor movement. Files, pipes and captured output receive plain
/// text.
package struct Terminal: Sendable {
  package var isTerminal: Bool
  /// The width in columns.
  package var width: Int
  package var hasColor: Bool
  /// Whether non-ASCII characters can be displayed.
  package var hasUnicode: Bool

  /// The width to use if neither the terminal nor `COLUMNS` provides one.
  private static let defaultWidth = 80
  private static let widthMin = 40
  private static let widthMax = 1000

  package static var output: Terminal {
    CommandEnvironment.current == nil ? standardOutput : .captured
  }
  package static var error: Terminal {
    CommandEnvironment.current == nil ? standardError : .captured
  }

  private static let standardOutput = Terminal(descriptor: STDOUT_FILENO)
  private static let standardError = Terminal(descriptor: STDERR_FILENO)

  /// The capabilities of output captured in memory, which ignore environment variables.
  private static let captured = Terminal(
    isTerminal: false, width: defaultWidth, hasColor: false, hasUnicode: true)
}

extension Terminal {
  private init(descriptor: Int32) {
    let isTerminal = isatty(descriptor) == 1
    let columns = isTerminal ? Self.columns(descriptor) : nil
    let width =
      columns ?? Environment.value("COLUMNS").flatMap { Int($0) } ?? Self.defaultWidth
    self.init(
      isTerminal: isTerminal, width: min(max(width, Self.widthMin), Self.widthMax),
      hasColor: isTerminal && Environment.value("NO_COLOR") == nil
        && Environment.value("TERM") != "dumb",
      hasUnicode: Environment.isUTF8Locale)
  }

  /// Returns the width that the terminal reports, if any.
  private static func columns(_ descriptor: Int32) -> Int? {
    var size = winsize()
    guard unsafe ioctl(descriptor, UInt(TIOCGWINSZ), &size) == 0, size.ws_col > 0 else {
      return nil
    }
    return Int(size.ws_col)
  }
}

/// The environment variables of this process.
enum Environment {
  /// Returns the value of a variable, or `nil` if it is unset or empty.
  static func value(_ name: String) -> String? {
    guard let value = unsafe getenv(name) else { return nil }
    let text = unsafe String(cString: value)
    return text.isEmpty ? nil : text
  }

  /// Whether the locale uses UTF-8. Defaults to `true` if no locale is set.
  static var isUTF8Locale: Bool {
    let locale = value("LC_ALL") ?? value("LC_CTYPE") ?? value("LANG") ?? "C.UTF-8"
    let name = locale.lowercased()
    return name.contains("utf-8") || name.contains("utf8")
  }
}

/// The semantic style of a span of text, which determines its color.
package enum TextStyle: Sendable {
  case plain, heading, good, warning, bad, faint

  /// The parameter of the SGR control sequence (ECMA-48), or nil for plain text.
  fileprivate var sgrParameter: String? {
    switch self {
    case .plain: nil
    case .heading: "1"
    case .good: "32"
    case .warning: "33"
    case .bad: "1;31"
    case .faint: "90"
    }
  }
}

extension Terminal {
  /// Applies `style` to `text` if the terminal supports color.
  package func styled(_ text: String, _ style: TextStyle) -> String {
    guard hasColor, !text.isEmpty, let parameter = style.sgrParameter else { return text }
    return "\u{1B}[\(parameter)m\(text)\u{1B}[0m"
  }

  /// Renders a bar of `width` cells, with the first `filled` cells highlighted.
  func bar(_ filled: Int, of width: Int) -> String {
    styled(String(repeating: hasUnicode ? "█" : "#", count: filled), .good)
      + styled(String(repeating: hasUnicode ? "·" : ".", count: width - filled), .faint)
  }
}
