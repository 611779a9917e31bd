import RESPCodec
import RESPKeyspace

/// A command that operates on the connection, the node or the cluster instead of on keys.
enum ServerCommand: String, CaseIterable {
  case ping, echo, hello, auth, select, quit, reset
  case sentinel, role, subscribe, psubscribe, unsubscribe, punsubscribe
  case client, command, config, info
  case multi, exec, discard, watch, unwatch
  case wait, readonly, readwrite, raft

  /// The maximum number of arguments, including the command name. Server commands are handled on
  /// the node's event loop, where a long argument list would delay Raft messages.
  static let argumentsMax = 1024

  /// The maximum total size of the arguments, which are matched as patterns or quoted in errors.
  /// The commands that take keys or values are limited only by the size of a request.
  var argumentBytesMax: Int { [.ping, .echo, .watch, .command].contains(self) ? .max : 16 << 10 }

  var signature: CommandSignature { Self.signatures[self]! }

  var isAllowedBeforeAuth: Bool { [.hello, .auth, .reset, .quit].contains(self) }

  /// Whether the command runs immediately, instead of being queued, while a transaction is open.
  var isTransactionControl: Bool {
    [.multi, .exec, .discard, .watch, .quit, .reset].contains(self)
  }

  private static let signatures = Dictionary(
    uniqueKeysWithValues: allCases.map { command in
      let (arity, flags) = command.arityAndFlags
      let keys = command == .watch ? (1, -1, 1) : (0, 0, 0)
      return (command, CommandSignature(command.rawValue, arity, flags, keys: keys))
    })

  /// The arity and flags in the format that `CommandSignature` expects.
  private var arityAndFlags: (arity: Int, flags: String) {
    switch self {
    case .ping: (-1, "fast")
    case .echo: (2, "fast")
    case .hello: (-1, "noscript loading stale fast no_auth allow_busy")
    case .auth: (-2, "noscript loading stale fast no_auth allow_busy")
    case .select: (2, "loading stale fast")
    case .quit: (-1, "noscript loading stale fast no_auth allow_busy")
    case .reset: (1, "noscript loading stale fast no_auth allow_busy")
    case .sentinel: (-2, "noscript loading stale")
    case .role: (1, "noscript loading stale fast")
    case .subscribe, .psubscribe: (-2, "pubsub noscript loading stale")
    case .unsubscribe, .punsubscribe: (-1, "pubsub noscript loading stale")
    case .client, .config, .raft: (-2, "noscript loading stale")
    case .command, .info: (-1, "loading stale")
    case .watch: (-2, "noscript loading stale fast")
    case .multi, .exec, .discard, .unwatch: (1, "noscript loading stale fast")
    case .wait: (3, "noscript")
    case .readonly, .readwrite: (1, "loading stale fast")
    }
  }
}

extension Reply {
  /// Returns the reply to a `HELP` subcommand.
  static func help(_ command: ServerCommand, _ subcommands: some Sequence<String>) -> Reply {
    let name = command.rawValue.uppercased()
    return .array(subcommands.map { .simple("\(name) \($0.uppercased())") })
  }
}

extension CommandError {
  static let notAuthenticated = CommandError("NOAUTH Authentication required.")

  static func unknown(_ subcommand: [UInt8], of command: ServerCommand) -> CommandError {
    .unknownSubcommand(subcommand, of: command.rawValue.uppercased())
  }
}
