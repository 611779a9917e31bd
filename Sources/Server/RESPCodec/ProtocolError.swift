// ProtocolError: what a client sent is no request; nothing behind it can be read.

/// Answered as an error that begins with `ERR Protocol error: `; the connection ends.
public struct ProtocolError: Error, Hashable, Sendable, CustomStringConvertible {
  /// In the words that Redis has for it.
  public let description: String

  init(_ description: String) { self.description = description }
}
