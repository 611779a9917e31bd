import RESPCodec
import RESPKeyspace

/// The result of dispatching a request to `ClientState`.
enum DispatchResult {
  case reply(Reply)
  /// The caller must execute the transaction.
  case exec(QueuedTransaction)
  /// The caller must read the keyspace's version for `WatchList.confirm`.
  case watch
  /// The caller must pass the request to `ClientService`.
  case serverRequest(ServerRequest)
  /// The caller must send the reply, if any, and close the connection.
  case close(Reply?)
}

/// A request that needs the state of the server, the node or the cluster.
enum ServerRequest {
  case clients(ClientSubcommand)
  case info(sections: [String])
  /// `WAIT`, which waits for replicas to receive this client's writes.
  case waitForReplicas(atLeast: Int64, timeoutMilliseconds: Int64)
  case raft(RaftCommand)
  case sentinel(SentinelCommand)

  /// Whether the request changes the cluster, starts maintenance or concerns other clients.
  fileprivate var isAdministrative: Bool {
    switch self {
    case .info, .waitForReplicas, .clients(.info), .raft(.status), .raft(.members), .raft(.leader):
      false
    case .sentinel: false
    case .clients, .raft: true
    }
  }
}

// Commands that operate on the state of the connection.
extension ClientState {
  /// Handles a request of any kind except `keyspace` and `poll`.
  mutating func dispatch(_ kind: RequestKind, _ arguments: [[UInt8]]) -> DispatchResult {
    do throws(CommandError) {
      switch kind {
      case .server(let command):
        let result = try dispatch(command, arguments)
        if case .serverRequest(let request) = result, request.isAdministrative, !mayAdminister {
          let name = arguments.prefix(2).map(\.lowercasedString).joined(separator: "|")
          throw CommandError("NOPERM this user has no permissions to run the '\(name)' command")
        }
        return result
      case .queue: return .reply(try queue(arguments))
      case .rejected(.arity("exec")):
        (transaction, watches) = (nil, WatchList())
        throw CommandError(
          "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command"
        )
      case .rejected(let error): throw error
      case .http: return .close(nil)
      case .transactionSession: return .reply(try queueSession(arguments))
      case .keyspace, .poll:
        preconditionFailure("keyspace commands must be executed by the node")
      }
    } catch {
      transaction?.abort()
      if arguments.count > 1, arguments[0].matchesKeyword("WATCH") { watches.fail() }
      return .reply(error.reply)
    }
  }

  private mutating func dispatch(
    _ command: ServerCommand, _ arguments: [[UInt8]]
  ) throws(CommandError) -> DispatchResult {
    var cursor = Arguments(arguments)
    switch command {
    case .ping where version == .resp2 && !subscriptions.isEmpty && arguments.count <= 2:
      return .reply(.array([.bulk("pong"), .bulk(cursor.rest.first ?? [])]))
    case .ping, .echo: return .reply(try echo(command, arguments))
    case .hello: return .reply(try hello(&cursor))
    case .auth: return .reply(try authenticate(&cursor))
    case .select:
      guard try cursor.nextInteger() == 0 else {
        throw CommandError("ERR DB index is out of range")
      }
      return .reply(.ok)
    case .quit: return .close(.ok)
    case .reset:
      self = ClientState(id: id, options)
      return .reply(.simple("RESET"))
    case .sentinel: return try SentinelCommand.dispatch(&cursor, serviceName: options.sentinelName)
    case .role: return .serverRequest(.sentinel(.role))
    case .subscribe, .psubscribe:
      let confirmation = try subscriptions.subscribe(command, to: cursor.rest)
      return .serverRequest(.sentinel(.subscribe(confirmation: confirmation)))
    case .unsubscribe, .punsubscribe:
      return .reply(subscriptions.unsubscribe(command, from: cursor.rest))
    case .client: return try dispatchClientCommand(&cursor)
    case .command: return .reply(try CommandTable.execute(&cursor))
    case .config: return .reply(try ServerParameters(options).execute(&cursor))
    case .info: return .serverRequest(.info(sections: cursor.rest.map(\.lowercasedString)))
    case .multi:
      guard transaction == nil else { return .reply(.error("ERR MULTI calls can not be nested")) }
      transaction = QueuedTransaction()
      return .reply(.ok)
    case .exec: return exec()
    case .discard:
      guard transaction != nil else { return .reply(.error("ERR DISCARD without MULTI")) }
      (transaction, watches) = (nil, WatchList())
      return .reply(.ok)
    case .watch:
      guard transaction == nil else {
        return .reply(.error("ERR WATCH inside MULTI is not allowed"))
      }
      try watches.add(cursor.rest)
      return .watch
    case .unwatch:
      watches = WatchList()
      return .reply(.ok)
    case .wait:
      let count = try cursor.nextInteger()
      return .serverRequest(
        .waitForReplicas(atLeast: count, timeoutMilliseconds: try cursor.nextTimeout()))
    case .readonly, .readwrite:
      readsLocally = command == .readonly
      return .reply(.ok)
    case .raft: return .serverRequest(.raft(try RaftCommand(&cursor)))
    }
  }

  private func echo(_ command: ServerCommand, _ arguments: [[UInt8]]) throws(CommandError) -> Reply
  {
    guard arguments.count <= 2 else { throw .arity(command.rawValue) }
    return arguments.count == 2 ? .bulk(arguments[1]) : .simple("PONG")
  }

  // MARK: Transactions

  private mutating func queue(_ arguments: [[UInt8]]) throws(CommandError) -> Reply {
    var (reply, parsed): (Reply?, Command?)
    do throws(CommandError) {
      if let command = ServerCommand(rawValue: arguments[0].lowercasedString) {
        reply = command == .unwatch ? .ok : try echo(command, arguments)
      } else {
        parsed = try Command(arguments)
      }
    } catch {
      guard !error.isAboutSubcommand else { throw error }
      // As in Redis, a command with invalid options is queued, and its error appears in the `EXEC`
      // reply. The command never enters the log.
      reply = error.reply
    }
    transaction?.add(arguments, parsed: parsed, reply: reply)
    try transaction?.checkLimits(bytesMax: options.requestBytesMax)
    return .simple("QUEUED")
  }

  private mutating func queueSession(_ arguments: [[UInt8]]) throws(CommandError) -> Reply {
    guard transaction?.options.session == nil else {
      throw CommandError("ERR a transaction can have only one RAFT SESSION")
    }
    var cursor = Arguments(arguments, from: 2)
    let request = try RequestNumber(&cursor)
    transaction?.setSession(request)
    transaction?.add(arguments, reply: .ok)
    return .simple("QUEUED")
  }

  private mutating func exec() -> DispatchResult {
    guard var transaction = transaction.take() else {
      return .reply(.error("ERR EXEC without MULTI"))
    }
    let watches = exchange(&watches, with: WatchList())
    guard !transaction.isAborted else {
      return .reply(
        .error("EXECABORT Transaction discarded because of previous errors."))
    }
    // Only the log can tell whether a request of a session has been executed before.
    if watches.hasFailure, transaction.options.session == nil { return .reply(.nullArray) }
    transaction.setWatches(watches.hasFailure ? [.failed] : watches.confirmed)
    do {
      try transaction.checkLimits(bytesMax: options.requestBytesMax)
    } catch {
      return .reply(.error("EXECABORT Transaction discarded because of: \(error.message)"))
    }
    return transaction.commands.isEmpty && transaction.options.isEmpty
      ? .reply(transaction.mergeReplies([])) : .exec(transaction)
  }

  // MARK: Handshake and authentication

  /// Handles `HELLO [version [AUTH user password] [SETNAME name]]`. An error leaves the state
  /// unchanged.
  private mutating func hello(_ arguments: inout Arguments) throws(CommandError) -> Reply {
    var (version, name, user) = (version, name, user)
    if !arguments.isAtEnd {
      guard let number = Int64(decimal: arguments.next()) else {
        throw CommandError("ERR Protocol version is not an integer or out of range")
      }
      guard let requested = ProtocolVersion(rawValue: Int(truncatingIfNeeded: number)) else {
        throw CommandError("NOPROTO unsupported protocol version")
      }
      version = requested
    }
    while !arguments.isAtEnd {
      if arguments.remaining > 2, arguments.consumeKeyword("AUTH") {
        user = try verifyCredentials(name: arguments.next(), password: arguments.next())
      } else if arguments.consumeOption("SETNAME") {
        name = try Self.validateAttribute(arguments.next(), "Client names")
      } else {
        let option = String(decoding: arguments.next(), as: UTF8.self)
        throw CommandError("ERR Syntax error in HELLO option '\(option)'")
      }
    }
    guard user != nil else { throw .helloRequiresAuth }
    (self.version, self.name, self.user) = (version, name, user)
    return .map([
      .init(.bulk("server"), .bulk("redis")),
      .init(.bulk("version"), .bulk(ServerOptions.redisVersion)),
      .init(.bulk("proto"), .integer(Int64(version.rawValue))),
      .init(.bulk("id"), .integer(Int64(id))),
      .init(.bulk("mode"), .bulk("standalone")),
      .init(.bulk("role"), .bulk("master")),
      .init(.bulk("modules"), .array([])),
    ])
  }

  private mutating func authenticate(_ arguments: inout Arguments) throws(CommandError) -> Reply {
    guard arguments.remaining <= 2 else { throw .syntax }
    if arguments.remaining == 1, options.password == nil {
      throw CommandError(
        "ERR AUTH <password> called without any password configured for the default user. Are you "
          + "sure your configuration is correct?")
    }
    let name = arguments.remaining == 2 ? arguments.next() : Array("default".utf8)
    user = try verifyCredentials(name: name, password: arguments.next())
    return .ok
  }

  private func verifyCredentials(name: [UInt8], password: [UInt8]) throws(CommandError) -> User {
    switch User(rawValue: name.shortString) {
    case .default? where options.password.map(password.constantTimeEquals) ?? true: return .default
    case .admin? where options.adminPassword.map(password.constantTimeEquals) ?? false:
      return .admin
    default: throw CommandError("WRONGPASS invalid username-password pair or user is disabled.")
    }
  }

  /// Returns `text` if it is safe to print in `CLIENT LIST`. Otherwise throws an error that names
  /// `field`.
  static func validateAttribute(_ text: [UInt8], _ field: String) throws(CommandError) -> [UInt8] {
    guard text.count <= 1024, text.allSatisfy({ (0x21...0x7E).contains($0) }) else {
      throw CommandError("ERR \(field) cannot contain spaces, newlines or special characters.")
    }
    return text
  }
}

extension CommandError {
  fileprivate static let helloRequiresAuth = CommandError(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH "
      + "<user> <pass> option can be used to authenticate the client and select the RESP protocol "
      + "version at the same time")
}

extension [UInt8] {
  /// Returns whether the arrays are equal. The running time does not reveal the position of the
  /// first difference.
  fileprivate func constantTimeEquals(_ other: [UInt8]) -> Bool {
    var difference = count == other.count ? 0 : UInt8(1)
    for i in indices { difference |= self[i] ^ (i < other.count ? other[i] : 0) }
    return difference == 0
  }
}
