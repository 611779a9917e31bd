// ProtocolError: what a client sent is no request; nothing behind it can be read.

/// Answered as an error that begins with `ERR Protocol error: `; the connection ends.
package struct ProtocolError: Error, Hashable, Sendable, CustomStringConvertible {
  /// In the words that Redis has for it.
  package let description: String

  init(_ description: String) { self.description = description }
}
