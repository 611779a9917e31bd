import RaftLogToolSupport

extension TextFormat {
  /// Formats a key or a command argument, in quotes unless it is a plain word.
  static func argument(_ bytes: [UInt8], bytesMax: Int = .max) -> String {
    let text = escaped(Array(bytes.prefix(bytesMax)))
    if bytes.count > bytesMax { return "\"\(text)\"... (\(count(bytes.count)) bytes)" }
    let isPlain = text.utf8.allSatisfy { (0x21...0x7E).contains($0) && $0 != UInt8(ascii: "\\") }
    return isPlain && !text.isEmpty ? text : "\"\(text)\""
  }
}
