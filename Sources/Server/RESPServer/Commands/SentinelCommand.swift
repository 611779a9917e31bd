import RESPCodec
import RESPKeyspace

/// A request of the Redis Sentinel discovery protocol, or `ROLE`, which clients use to verify the
/// result. See "Sentinel client spec" in the Redis documentation.
enum SentinelCommand {
  case masterAddress, master, masters, replicas, sentinels, checkQuorum, myID, role
  /// Confirms a subscription that the connection has already recorded.
  case subscribe(confirmation: Reply)

  /// Parses the arguments of `SENTINEL`.
  static func dispatch(
    _ arguments: inout Arguments, serviceName: String
  ) throws(CommandError) -> DispatchResult {
    let subcommand = arguments.next()
    let commands: [String: (command: SentinelCommand, takesName: Bool)] = [
      "get-master-addr-by-name": (.masterAddress, true), "master": (.master, true),
      "masters": (.masters, false), "replicas": (.replicas, true), "slaves": (.replicas, true),
      "sentinels": (.sentinels, true), "ckquorum": (.checkQuorum, true), "myid": (.myID, false),
    ]
    if subcommand.matchesKeyword("HELP") { return .reply(.help(.sentinel, commands.keys.sorted())) }
    guard let (command, takesName) = commands[subcommand.lowercasedString] else {
      throw .unknown(subcommand, of: .sentinel)
    }
    guard arguments.remaining == (takesName ? 1 : 0) else {
      throw .arity("sentinel|\(subcommand.lowercasedString)")
    }
    if takesName, !arguments.next().elementsEqual(serviceName.utf8) {
      if case .masterAddress = command { return .reply(.nullArray) }
      throw CommandError("ERR No such master with that name")
    }
    return .serverRequest(.sentinel(command))
  }

  /// Whether the reply is worth delaying until an election has ended.
  var needsMaster: Bool {
    switch self {
    case .masterAddress, .master, .masters, .checkQuorum: true
    case .replicas, .sentinels, .myID, .role, .subscribe: false
    }
  }
}
