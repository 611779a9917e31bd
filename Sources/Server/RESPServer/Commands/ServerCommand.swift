// ServerCommand: the commands that concern the connection, the node or its group, and no key.

import RESPCodec
import RESPKeyspace

enum ServerCommand: String, CaseIterable {
  case ping, echo, hello, auth, select, quit, reset
  case client, command, config, info
  case multi, exec, discard
  case wait, readonly, readwrite, raft

  /// They are answered where the node lives, and it has to hear its peers.
  static let argumentsMax = 1024

  var signature: CommandSignature { Self.signatures[self]! }

  /// May be asked before the password.
  var isAllowedBeforeAuth: Bool { [.hello, .auth, .reset, .quit].contains(self) }

  /// Done at once in a transaction as well.
  var endsOrBeginsTransaction: Bool {
    [.multi, .exec, .discard, .quit, .reset].contains(self)
  }

  private static let signatures = Dictionary(
    uniqueKeysWithValues: allCases.map { command in
      let (arity, flags) = command.shape
      return (command, CommandSignature(command.rawValue, arity, flags))
    })

  /// Its arity and flags, as `CommandSignature` has them.
  private var shape: (arity: Int, flags: String) {
    switch self {
    case .ping: (-1, "fast")
    case .echo: (2, "fast")
    case .hello: (-1, "noscript loading stale fast no_auth allow_busy")
    case .auth: (-2, "noscript loading stale fast no_auth allow_busy")
    case .select: (2, "loading stale fast")
    case .quit: (-1, "noscript loading stale fast no_auth allow_busy")
    case .reset: (1, "noscript loading stale fast no_auth allow_busy")
    case .client, .config, .raft: (-2, "noscript loading stale")
    case .command, .info: (-1, "loading stale")
    case .multi, .exec, .discard: (1, "noscript loading stale fast")
    case .wait: (3, "noscript")
    case .readonly, .readwrite: (1, "loading stale fast")
    }
  }
}

extension Reply {
  /// What HELP answers.
  static func help(_ command: ServerCommand, _ subcommands: some Sequence<String>) -> Reply {
    let name = command.rawValue.uppercased()
    return .array(subcommands.map { .simple("\(name) \($0.uppercased())") })
  }
}

extension CommandError {
  static let notAuthenticated = CommandError("NOAUTH Authentication required.")

  static func unknown(_ subcommand: [UInt8], of command: ServerCommand) -> CommandError {
    let name = String(decoding: subcommand.prefix(128), as: UTF8.self)
    return CommandError(
      "ERR unknown subcommand '\(name)'. Try \(command.rawValue.uppercased()) HELP.")
  }
}
