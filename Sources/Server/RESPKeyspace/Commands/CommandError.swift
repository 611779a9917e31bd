package import RESPCodec

/// The error reply for a command that failed without changing the keyspace.
///
/// Errors that Redis also reports use Redis's exact text, because clients match on it.
package struct CommandError: Error, Hashable, Sendable {
  /// An uppercase error code, such as `ERR`, followed by a description.
  package let message: String

  package init(_ message: String) { self.message = message }

  package var reply: Reply { .error(message) }

  package static let syntax = CommandError("ERR syntax error")
  package static let notInteger = CommandError("ERR value is not an integer or out of range")
  static let wrongType = CommandError(
    "WRONGTYPE Operation against a key holding the wrong kind of value")
  static let overflow = CommandError("ERR increment or decrement would overflow")
  static let stringTooLong = CommandError(
    "ERR string exceeds maximum allowed size (proto-max-bulk-len)")
  package static let outOfMemory = CommandError(
    "OOM command not allowed when used memory > 'maxmemory'.")

  package static func arity(_ name: String) -> CommandError {
    CommandError("ERR wrong number of arguments for '\(name)' command")
  }
}
