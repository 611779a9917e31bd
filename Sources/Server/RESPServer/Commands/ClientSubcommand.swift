import RESPCodec
import RESPKeyspace

/// A `CLIENT` subcommand that needs access to the server's connections.
enum ClientSubcommand {
  case info
  /// Lists the clients with the given IDs, or all clients if `nil`.
  case list([UInt64]?)
  /// Closes the matching connections. The old form, `CLIENT KILL address`, replies with `OK` or an
  /// error instead of a count.
  case kill(ClientFilter, isOldForm: Bool)
  case unblock(UInt64, withError: Bool)
}

/// The criteria of `CLIENT KILL`. A connection must match every criterion that is set.
struct ClientFilter {
  var id: UInt64?
  var address: String?
  var localAddress: String?
  var skipsItself = true
}

extension ClientState {
  /// Handles a `CLIENT` subcommand, or returns a server request if it needs more than this state.
  mutating func client(_ arguments: inout Arguments) throws(CommandError) -> DispatchResult {
    let subcommand = arguments.next()
    let arities: [String: ClosedRange<Int>] = [
      "id": 0...0, "getname": 0...0, "setname": 1...1, "setinfo": 2...2, "info": 0...0,
      "list": 0 ... .max, "reply": 1...1, "no-evict": 1...1, "no-touch": 1...1, "kill": 1 ... .max,
      "unblock": 1...2,
    ]
    if subcommand.isWord("HELP") { return .reply(.help(.client, arities.keys.sorted())) }
    guard let arity = arities[subcommand.name] else { throw .unknown(subcommand, of: .client) }
    guard arity.contains(arguments.remaining) else { throw .arity("client|\(subcommand.name)") }
    switch subcommand.name {
    case "id": return .reply(.integer(Int64(id)))
    case "getname": return .reply(name.isEmpty ? .null : .bulk(name))
    case "setname": name = try Self.word(arguments.next(), "Client names")
    case "setinfo": try setInfo(&arguments)
    case "info": return .ask(.clients(.info))
    case "list": return .ask(.clients(.list(try Self.listed(&arguments))))
    case "reply":
      if arguments.take("OFF") {
        hearing = .none
      } else if arguments.take("SKIP") {
        if hearing != .none { hearing = .skipsTwo }
      } else if arguments.take("ON") {
        hearing = .all
      } else {
        throw .syntax
      }
    case "no-evict", "no-touch":
      guard arguments.take("ON") || arguments.take("OFF") else { throw .syntax }
    case "kill":
      let isOldForm = arguments.remaining == 1
      return .ask(.clients(.kill(try ClientFilter(&arguments), isOldForm: isOldForm)))
    default:
      let id = try arguments.integer()
      let withError = arguments.take("ERROR")
      guard withError || arguments.isAtEnd || arguments.take("TIMEOUT") else {
        throw CommandError("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
      }
      return .ask(.clients(.unblock(UInt64(clamping: id), withError: withError)))
    }
    return .reply(.ok)
  }

  private mutating func setInfo(_ arguments: inout Arguments) throws(CommandError) {
    if arguments.takeOption("LIB-NAME") {
      library.name = try Self.word(arguments.next(), "lib-name")
    } else if arguments.takeOption("LIB-VER") {
      library.version = try Self.word(arguments.next(), "lib-ver")
    } else {
      let option = String(decoding: arguments.next(), as: UTF8.self)
      throw CommandError("ERR Unrecognized option '\(option)'")
    }
  }

  /// Parses the filter of `CLIENT LIST` into client IDs. Returns `nil` to select all clients.
  private static func listed(_ arguments: inout Arguments) throws(CommandError) -> [UInt64]? {
    if arguments.isAtEnd { return nil }
    if arguments.takeOption("TYPE") {
      let type = arguments.next()
      guard arguments.isAtEnd else { throw .syntax }
      if type.isWord("NORMAL") { return nil }
      guard ["MASTER", "REPLICA", "SLAVE", "PUBSUB"].contains(where: type.isWord) else {
        throw CommandError("ERR Unknown client type '\(String(decoding: type, as: UTF8.self))'")
      }
      return []
    }
    guard arguments.takeOption("ID") else { throw .syntax }
    var ids: [UInt64] = []
    while !arguments.isAtEnd {
      guard let id = Int64(decimal: arguments.next()), id > 0 else {
        throw CommandError("ERR Invalid client ID")
      }
      ids.append(UInt64(id))
    }
    return ids
  }
}

extension ClientFilter {
  fileprivate init(_ arguments: inout Arguments) throws(CommandError) {
    func text(_ argument: [UInt8]) -> String { String(decoding: argument, as: UTF8.self) }
    if arguments.remaining == 1 {
      address = text(arguments.next())
      skipsItself = false
      return
    }
    while !arguments.isAtEnd {
      if arguments.takeOption("ID") {
        guard let number = Int64(decimal: arguments.next()), number > 0 else {
          throw CommandError("ERR client-id should be greater than 0")
        }
        id = UInt64(number)
      } else if arguments.takeOption("ADDR") {
        address = text(arguments.next())
      } else if arguments.takeOption("LADDR") {
        localAddress = text(arguments.next())
      } else if arguments.takeOption("SKIPME") {
        skipsItself = arguments.take("YES")
        guard skipsItself || arguments.take("NO") else { throw .syntax }
      } else {
        throw .syntax
      }
    }
  }
}
