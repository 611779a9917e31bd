import RESPCodec

/// A parsed and validated keyspace command.
///
/// A read runs on the node that received it. A write is replicated through the log first.
/// Unsupported commands and options are rejected, never silently ignored.
package enum Command: Hashable, Sendable {
  case read(ReadCommand)
  case write(WriteCommand)

  /// Parses a client request.
  ///
  /// - Parameter request: The command name followed by its arguments. Must not be empty.
  /// - Throws: A `CommandError` to send to the client if the request is invalid.
  package init(_ request: [[UInt8]]) throws(CommandError) {
    var arguments = Arguments(request, from: 0)
    try self.init(&arguments)
  }

  /// Parses the remaining arguments, starting with the command name.
  init(_ arguments: inout Arguments) throws(CommandError) {
    let count = arguments.remaining
    guard let command = arguments.consumeCommand() else {
      guard arguments.consumeSessionPrefix() else { throw .unknown(arguments.rest) }
      self = .write(.session(try SessionRequest(&arguments)))
      return
    }
    guard command.allows(count) else { throw .arity(command.name) }
    try self.init(command, &arguments)
  }

  /// Parses a request whose command name has already been looked up.
  ///
  /// - Parameters:
  ///   - command: The command that the request names.
  ///   - request: The command name followed by its arguments. The caller must check the count with
  ///     `KeyCommand.allows`, because a missing argument traps.
  package init(_ command: KeyCommand, _ request: [[UInt8]]) throws(CommandError) {
    var arguments = Arguments(request)
    try self.init(command, &arguments)
  }

  private init(_ command: KeyCommand, _ arguments: inout Arguments) throws(CommandError) {
    do throws(CommandError) {
      switch command.kind {
      case .read(let name): self = .read(try ReadCommand(name, &arguments))
      case .write(let name): self = .write(try WriteCommand(name, &arguments))
      case .container(.xgroup): self = try Command(group: &arguments)
      case .container(.xinfo): self = try Command(streamInfo: &arguments)
      case .container(.xretention): self = try Command(retention: &arguments)
      }
    } catch {
      guard arguments.hasTooManyKeywords else { throw error }
      throw CommandError("ERR more than \(Arguments.keywordsMax) options; do not repeat options")
    }
  }

  /// Returns the `HELP` subcommand of a command. Store it, because a transaction can repeat it.
  static func help(_ name: String, _ subcommands: String...) -> Command {
    .read(.constant(.array((subcommands + ["HELP"]).map { .simple("\(name) \($0)") })))
  }
}

extension Command {

  /// The version of the state machine that introduced the command, or the newest of its options.
  /// There is no default, so that a new command cannot enter the log without stating one.
  package var requiredVersion: Int {
    switch self {
    case .read(let read):
      switch read {
      case .get, .length, .exists, .getMany, .type, .keyCount, .streamLength, .streamRange,
        .streamRead, .streamInfo, .pending, .retention, .timeToLive, .scan, .constant:
        1
      }
    case .write(let write):
      switch write {
      case .set, .setIfAbsent, .setMany, .delete, .increment, .append, .clear, .getAndExpire,
        .getAndDelete, .deleteIfEqual, .expire, .persist, .appendToStream, .trimStream,
        .deleteRecords, .setStreamID, .setRetention, .group, .readGroup, .acknowledge, .claim,
        .autoClaim:
        1
      case .session(.open): 1
      case .session(.perform(let write, _)): Command.write(write).requiredVersion
      }
    }
  }

  /// The keys that the command names, in order.
  package var keys: [[UInt8]] {
    switch self {
    case .read(let read): read.keys
    case .write(let write): write.keys
    }
  }
}

extension CommandError {
  /// The commands with which lock libraries load and run their scripts.
  private static let scriptCommands = [
    "EVAL", "EVAL_RO", "EVALSHA", "EVALSHA_RO", "SCRIPT", "FCALL", "FCALL_RO", "FUNCTION",
  ]

  /// Returns Redis's "unknown command" error, which quotes the start of the request.
  package static func unknown(_ arguments: [[UInt8]]) -> CommandError {
    if scriptCommands.contains(where: arguments[0].matchesKeyword) {
      return CommandError(
        "ERR unknown command '\(arguments[0].quoted)': raftlog does not run scripts; use DELIFEQ "
          + "to release a lock and SET IFEQ to renew it")
    }
    var text = ""
    for argument in arguments.dropFirst() {
      guard text.utf8.count < 128 else { break }
      text += "'\(truncated(argument, bytesMax: 128 - text.utf8.count))' "
    }
    let message = "ERR unknown command '\(truncated(arguments[0], bytesMax: 128))'"
    return CommandError(text.isEmpty ? message : "\(message), with args beginning with: \(text)")
  }

  private static func truncated(_ argument: [UInt8], bytesMax: Int) -> String {
    String(decoding: argument.prefix(bytesMax), as: UTF8.self)
  }
}
