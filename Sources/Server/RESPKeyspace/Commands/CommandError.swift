package import RESPCodec

/// The error reply for a command that failed without changing the keyspace.
///
/// Errors that Redis also reports use Redis's exact text, because clients match on it.
package struct CommandError: Error, Hashable, Sendable {
  /// An uppercase error code, such as `ERR`, followed by a description.
  package let message: String

  /// Whether a read failed because its reply or its work is too large.
  var isAboutSize = false
  /// Whether the subcommand is unknown or has the wrong number of arguments. As in Redis, such a
  /// command aborts a transaction instead of being queued.
  package private(set) var isAboutSubcommand = false

  package init(_ message: String) { self.message = message }

  static func tooLarge(_ message: String) -> CommandError {
    var error = CommandError("ERR \(message)")
    error.isAboutSize = true
    return error
  }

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

  static let noSuchKey = CommandError("ERR no such key")

  /// Returns the error for an unknown subcommand of `command`, which must be in uppercase.
  package static func unknownSubcommand(_ name: [UInt8], of command: String) -> CommandError {
    let name = String(decoding: name.prefix(128), as: UTF8.self)
    var error = CommandError("ERR unknown subcommand '\(name)'. Try \(command) HELP.")
    error.isAboutSubcommand = true
    return error
  }

  static func arity(_ command: String, subcommand: String) -> CommandError {
    var error = arity("\(command)|\(subcommand)")
    error.isAboutSubcommand = true
    return error
  }

  static func subcommandSyntax(_ name: [UInt8], of command: String) -> CommandError {
    CommandError(
      "ERR unknown subcommand or wrong number of arguments for '\(name.quoted)'. Try \(command) "
        + "HELP.")
  }

  package static func arity(_ name: String) -> CommandError {
    CommandError("ERR wrong number of arguments for '\(name)' command")
  }
}

extension Reply {
  static func count(_ value: Int) -> Reply { .integer(Int64(value)) }
  static func flag(_ value: Bool) -> Reply { .integer(value ? 1 : 0) }
}

extension Reply.Pair {
  static func field(_ name: String, _ value: Reply) -> Self { Self(.bulk(name), value) }
}
