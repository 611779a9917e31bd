import SystemPackage

/// Writes diagnostics to standard error.
package enum StandardError {
  /// Writes a line. Control characters are escaped because the text may contain data read from
  /// disk.
  package static func line(_ text: String) { write(TextFormat.escaped(text) + "\n") }

  /// Writes a JSON object as a line.
  package static func line(_ json: consuming JSONWriter) {
    write(String(decoding: json.finish(), as: UTF8.self) + "\n")
  }

  /// Overwrites the current line. Does nothing if standard error is not a terminal.
  package static func progress(_ text: String) {
    if Terminal.error.isTerminal { write("\r\u{1B}[K" + text) }
  }

  private static func write(_ text: String) {
    let bytes = Array(text.utf8)
    // A failure to write a diagnostic cannot be reported, and must not abort the command.
    try? unsafe StandardStreams.write(bytes.span.bytes, to: .standardError)
  }
}
