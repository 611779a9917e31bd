import RESPCodec
import RESPKeyspace

/// A `CLIENT` subcommand that needs access to the server's connections.
enum ClientSubcommand {
  case info
  case list(ClientFilter)
  /// Closes the matching connections. The old form, `CLIENT KILL address`, replies with `OK` or an
  /// error instead of a count.
  case kill(ClientFilter, isOldForm: Bool)
  case unblock(UInt64, withError: Bool)
}

/// The criteria of `CLIENT LIST` and `KILL`. A connection must match every criterion that is set.
struct ClientFilter {
  /// The types of Redis. No connection is a master or a replica.
  enum Kind: String {
    case normal, pubsub, master, replica, slave
  }

  var ids: [UInt64]?
  var kind: Kind?
  var user: ClientState.User?
  var address: String?
  var localAddress: String?
  var ageMin = Duration.zero
  var skipsCaller = true
}

extension ClientState {
  /// Handles a `CLIENT` subcommand. `INFO`, `LIST`, `KILL` and `UNBLOCK` need access to the
  /// server's connections, so they are returned as server requests.
  mutating func dispatchClientCommand(_ arguments: inout Arguments) throws(CommandError)
    -> DispatchResult
  {
    let subcommand = arguments.next()
    let arities: [String: ClosedRange<Int>] = [
      "id": 0...0, "getname": 0...0, "setname": 1...1, "setinfo": 2...2, "info": 0...0,
      "list": 0 ... .max, "reply": 1...1, "no-evict": 1...1, "no-touch": 1...1, "kill": 1 ... .max,
      "unblock": 1...2,
    ]
    if subcommand.matchesKeyword("HELP") { return .reply(.help(.client, arities.keys.sorted())) }
    guard let arity = arities[subcommand.lowercasedString] else {
      throw .unknown(subcommand, of: .client)
    }
    guard arity.contains(arguments.remaining) else {
      throw .arity("client|\(subcommand.lowercasedString)")
    }
    switch subcommand.lowercasedString {
    case "id": return .reply(.integer(Int64(id)))
    case "getname": return .reply(name.isEmpty ? .null : .bulk(name))
    case "setname": name = try Self.validateAttribute(arguments.next(), "Client names")
    case "setinfo": try setInfo(&arguments)
    case "info": return .serverRequest(.clients(.info))
    case "list": return .serverRequest(.clients(.list(try Self.parseListFilter(&arguments))))
    case "reply":
      if arguments.consumeKeyword("OFF") {
        replyMode = .none
      } else if arguments.consumeKeyword("SKIP") {
        if replyMode != .none { replyMode = .skipTwo }
      } else if arguments.consumeKeyword("ON") {
        replyMode = .all
      } else {
        throw .syntax
      }
    case "no-evict", "no-touch":
      guard arguments.consumeKeyword("ON") || arguments.consumeKeyword("OFF") else { throw .syntax }
    case "kill":
      let isOldForm = arguments.remaining == 1
      let filter = try ClientFilter(&arguments, hasAdmin: options.adminPassword != nil)
      return .serverRequest(.clients(.kill(filter, isOldForm: isOldForm)))
    default:
      let id = try arguments.nextInteger()
      let withError = arguments.consumeKeyword("ERROR")
      guard withError || arguments.isAtEnd || arguments.consumeKeyword("TIMEOUT") else {
        throw CommandError("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
      }
      return .serverRequest(.clients(.unblock(UInt64(clamping: id), withError: withError)))
    }
    return .reply(.ok)
  }

  private mutating func setInfo(_ arguments: inout Arguments) throws(CommandError) {
    if arguments.consumeOption("LIB-NAME") {
      library.name = try Self.validateAttribute(arguments.next(), "lib-name")
    } else if arguments.consumeOption("LIB-VER") {
      library.version = try Self.validateAttribute(arguments.next(), "lib-ver")
    } else {
      let option = String(decoding: arguments.next(), as: UTF8.self)
      throw CommandError("ERR Unrecognized option '\(option)'")
    }
  }

  private static func parseListFilter(_ arguments: inout Arguments) throws(CommandError)
    -> ClientFilter
  {
    if arguments.isAtEnd { return ClientFilter() }
    if arguments.remaining == 2, arguments.consumeKeyword("TYPE") {
      return ClientFilter(kind: try ClientFilter.Kind(arguments.next()))
    }
    guard arguments.consumeOption("ID") else { throw .syntax }
    var ids: [UInt64] = []
    while !arguments.isAtEnd {
      guard let id = Int64(decimal: arguments.next()), id > 0 else {
        throw CommandError("ERR Invalid client ID")
      }
      ids.append(UInt64(id))
    }
    return ClientFilter(ids: ids)
  }
}

extension ClientFilter.Kind {
  fileprivate init(_ name: [UInt8]) throws(CommandError) {
    guard let kind = Self(rawValue: name.lowercasedString) else {
      throw CommandError("ERR Unknown client type '\(String(decoding: name, as: UTF8.self))'")
    }
    self = kind
  }
}

extension ClientFilter {
  fileprivate init(_ arguments: inout Arguments, hasAdmin: Bool) throws(CommandError) {
    if arguments.remaining == 1 {
      address = arguments.next().shortString
      skipsCaller = false
      return
    }
    while !arguments.isAtEnd {
      if arguments.consumeOption("ID") {
        guard let number = Int64(decimal: arguments.next()), number > 0 else {
          throw CommandError("ERR client-id should be greater than 0")
        }
        ids = [UInt64(number)]
      } else if arguments.consumeOption("TYPE") {
        kind = try Kind(arguments.next())
      } else if arguments.consumeOption("USER") {
        let name = arguments.next().shortString
        user = ClientState.User(rawValue: name)
        guard user == .default || user == .admin && hasAdmin else {
          throw CommandError("ERR No such user '\(name)'")
        }
      } else if arguments.consumeOption("MAXAGE") {
        guard let seconds = Int64(decimal: arguments.next()) else {
          throw CommandError("ERR maxage is not an integer or out of range")
        }
        guard seconds > 0 else { throw CommandError("ERR maxage should be greater than 0") }
        ageMin = .seconds(seconds)
      } else if arguments.consumeOption("ADDR") {
        address = arguments.next().shortString
      } else if arguments.consumeOption("LADDR") {
        localAddress = arguments.next().shortString
      } else if arguments.consumeOption("SKIPME") {
        skipsCaller = arguments.consumeKeyword("YES")
        guard skipsCaller || arguments.consumeKeyword("NO") else { throw .syntax }
      } else {
        throw .syntax
      }
    }
  }
}
