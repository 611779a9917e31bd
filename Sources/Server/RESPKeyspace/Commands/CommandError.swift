// CommandError: why a command does nothing, in the words that clients of Redis know.

package import RESPCodec

package struct CommandError: Error, Hashable, Sendable {
  /// What the client is told: a word for the kind, then a sentence.
  package let message: String

  /// - Parameter message: a word in capitals for the kind, then a sentence.
  package init(_ message: String) { self.message = message }

  package var reply: Reply { .error(message) }

  package static let syntax = CommandError("ERR syntax error")
  package static let notInteger = CommandError("ERR value is not an integer or out of range")
  static let wrongType = CommandError(
    "WRONGTYPE Operation against a key holding the wrong kind of value")
  static let overflow = CommandError("ERR increment or decrement would overflow")
  static let tooLong = CommandError(
    "ERR string exceeds maximum allowed size (proto-max-bulk-len)")

  package static func arity(_ name: String) -> CommandError {
    CommandError("ERR wrong number of arguments for '\(name)' command")
  }
}
