/// Writes to standard output without buffering. Use `Output` for many lines.
package enum StandardOutput {
  /// Prints a line and flushes it.
  package static func line(_ text: String) throws(OutputError) {
    var output = Output.standard
    try output.line(text)
    try output.flush()
  }
}
