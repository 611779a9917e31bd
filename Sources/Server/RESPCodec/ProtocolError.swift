/// Malformed RESP input. Parsing cannot continue after this error.
///
/// The server replies with `ERR Protocol error: ` and the description, then closes the connection.
package struct ProtocolError: Error, Hashable, Sendable, CustomStringConvertible {
  /// The error text. It matches Redis's text for errors that Redis also reports.
  package let description: String

  init(_ description: String) { self.description = description }
}
