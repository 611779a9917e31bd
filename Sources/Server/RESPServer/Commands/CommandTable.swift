import RESPCodec
import RESPKeyspace

/// Implements `COMMAND`, which clients use to discover the supported commands.
enum CommandTable {
  private static let all = ServerCommand.allCases.map(\.signature) + CommandSignature.all

  private static func named(_ name: String) -> CommandSignature? {
    ServerCommand(rawValue: name)?.signature ?? CommandSignature.named(name)
  }

  static func execute(_ arguments: inout Arguments) throws(CommandError) -> Reply {
    guard !arguments.isAtEnd else { return .array(all.map(\.reply)) }
    let subcommand = arguments.next()
    switch subcommand.lowercasedString {
    case "count" where arguments.isAtEnd: return .integer(Int64(all.count))
    case "list" where arguments.isAtEnd: return .array(all.map { .bulk($0.name) })
    case "info":
      guard !arguments.isAtEnd else { return .array(all.map(\.reply)) }
      return .array(arguments.rest.map { named($0.lowercasedString)?.reply ?? .nullArray })
    // The server has no command documentation. redis-cli accepts an empty map.
    case "docs": return .map([])
    case "getkeys" where !arguments.isAtEnd: return try extractKeys(arguments.rest)
    case "count", "list", "getkeys": throw .arity("command|\(subcommand.lowercasedString)")
    case "help": return .help(.command, ["count", "docs", "getkeys", "info", "list"])
    default: throw .unknown(subcommand, of: .command)
    }
  }

  private static func extractKeys(_ request: [[UInt8]]) throws(CommandError) -> Reply {
    guard let signature = named(request[0].lowercasedString), signature.allows(request.count) else {
      throw CommandError("ERR Invalid command specified")
    }
    var keys = signature.keyPositions(request.count).map { request[$0] }
    // The positions of some commands' keys depend on their options or subcommands.
    if keys.isEmpty, KeyCommand.named(request[0]) != nil { keys = try Command(request).keys }
    guard !keys.isEmpty else {
      throw CommandError("ERR The command has no key arguments")
    }
    return .array(keys.map(Reply.bulk))
  }
}

extension CommandSignature {
  /// Returns the indices of the keys in a request with `count` arguments.
  fileprivate func keyPositions(_ count: Int) -> [Int] {
    guard keyStep > 0 else { return [] }
    let last = lastKey < 0 ? count + lastKey : lastKey
    return Array(stride(from: firstKey, through: last, by: keyStep))
  }

  /// The `COMMAND INFO` entry. ACL categories, tips, key specifications and subcommands are empty.
  fileprivate var reply: Reply {
    .array([
      .bulk(name), .integer(Int64(arity)), .set(flags.map(Reply.simple)), .integer(Int64(firstKey)),
      .integer(Int64(lastKey)), .integer(Int64(keyStep)), .set([]), .set([]), .set([]), .set([]),
    ])
  }
}
