// Command: a request that concerns keys, read and checked.
//
// What must always hold: what is no command answers an error, and so does an option that is not there: nobody
// is told that something was done that was not.

/// Those that read are answered where they are asked; those that write go through the log first.
package enum Command: Hashable, Sendable {
  case query(ReadCommand)
  case change(WriteCommand)

  /// - Parameter words: the name first; one at least.
  /// - Throws: `CommandError`, as Redis says it.
  package init(_ words: [[UInt8]]) throws(CommandError) {
    var arguments = Arguments(words, from: 0)
    try self.init(&arguments)
  }

  /// Takes all arguments, the first of them as its name.
  init(_ arguments: inout Arguments) throws(CommandError) {
    let count = arguments.remaining
    guard let command = arguments.takeCommand() else {
      guard arguments.takeSession() else { throw .unknown(arguments.rest) }
      self = .change(.session(try SessionRequest(&arguments)))
      return
    }
    guard command.allows(count) else { throw .arity(command.name) }
    try self.init(command, &arguments)
  }

  /// - Parameters:
  ///   - command: what the first word says.
  ///   - words: as many as it allows (`KeyCommand.allows`), or this is the end of the program.
  package init(_ command: KeyCommand, _ words: [[UInt8]]) throws(CommandError) {
    var arguments = Arguments(words)
    try self.init(command, &arguments)
  }

  private init(_ command: KeyCommand, _ arguments: inout Arguments) throws(CommandError) {
    switch command.kind {
    case .query(let name): self = .query(try ReadCommand(name, &arguments))
    case .change(let name): self = .change(try WriteCommand(name, &arguments))
    }
  }
}

extension CommandError {
  /// Says what was asked for, as far as that is not too long.
  package static func unknown(_ arguments: [[UInt8]]) -> CommandError {
    var text = ""
    for argument in arguments.dropFirst() {
      guard text.utf8.count < 128 else { break }
      text += "'\(shown(argument, bytesMax: 128 - text.utf8.count))' "
    }
    return CommandError(
      "ERR unknown command '\(shown(arguments[0], bytesMax: 128))', with args beginning with: \(text)"
    )
  }

  private static func shown(_ argument: [UInt8], bytesMax: Int) -> String {
    String(decoding: argument.prefix(bytesMax), as: UTF8.self)
  }
}
