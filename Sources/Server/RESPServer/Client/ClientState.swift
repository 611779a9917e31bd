import RESPCodec
import RESPKeyspace

/// The authentication, protocol and `MULTI` state of one connection.
///
/// An unauthenticated client may run only `HELLO`, `AUTH`, `RESET` and `QUIT`. After `MULTI`,
/// keyspace commands, `PING` and `ECHO` are queued until `EXEC`.
///
/// This state is accessed for each request, so implicit copies would be costly. The type is
/// noncopyable to prevent them.
struct ClientState: ~Copyable {
  let id: UInt64
  let options: ServerOptions
  var version = ProtocolVersion.resp2
  var name: [UInt8] = []
  var library = Library()
  var subscriptions = SentinelSubscriptions()
  /// The user that the client acts as, or `nil` if it must authenticate first.
  var user: User?
  /// Whether reads use this node's possibly stale state and skip ReadIndex. Set by `READONLY`.
  var readsLocally = false
  var transaction: QueuedTransaction?
  var watches = WatchList()
  var replyMode = ReplyMode.all

  /// A command is validated in one turn of the event loop, which this limit keeps short.
  private static let argumentsMax = 1 << 16

  var isAuthenticated: Bool { user != nil }
  var mayAdminister: Bool { user == .admin || options.adminPassword == nil }

  enum User: String {
    case `default`, admin
  }

  /// The client library, as reported with `CLIENT SETINFO`.
  struct Library {
    var name: [UInt8] = []
    var version: [UInt8] = []
  }

  /// The mode selected with `CLIENT REPLY`.
  enum ReplyMode {
    case all
    case none
    /// Suppresses the replies to `CLIENT REPLY SKIP` itself and to the command after it.
    case skipTwo
    case skipOne
  }

  init(id: UInt64, _ options: ServerOptions) {
    self.id = id
    self.options = options
    user = options.password == nil ? .default : nil
  }

  /// How a request must be handled, given the state of the connection.
  enum RequestKind {
    /// A keyspace command, which the node executes. See `ReadCommand.isScan`.
    case keyspace(isWrite: Bool, isScan: Bool = false)
    /// A command for `StreamPoll`.
    case poll(Command)
    /// `RAFT SESSION <session> <number>` in a transaction.
    case transactionSession
    /// A command to add to the open transaction.
    case queue
    case server(ServerCommand)
    case rejected(CommandError)
    /// A line of an HTTP request, which makes the server close the connection. A malicious web page
    /// could otherwise run commands through a browser (cross-protocol scripting).
    case http
  }

  /// Validates and classifies a request without executing it.
  func classify(_ arguments: [[UInt8]]) -> RequestKind {
    do throws(CommandError) {
      guard arguments.count <= Self.argumentsMax else {
        throw CommandError(
          "ERR the command has \(arguments.count) arguments (limit \(Self.argumentsMax)); split it "
            + "into several commands")
      }
      if !subscriptions.isEmpty { try subscriptions.checkIsAllowed(arguments[0]) }
      guard let keyCommand = KeyCommand.named(arguments[0]) else {
        let name = arguments[0].lowercasedString
        // `RAFT SESSION` goes through the log like a keyspace write.
        if SessionRequest.matches(arguments), isAuthenticated, transaction == nil {
          _ = try Command(arguments)
          return .keyspace(isWrite: true)
        }
        if SessionRequest.matches(arguments), isAuthenticated, arguments.count == 4 {
          return .transactionSession
        }
        if let command = ServerCommand(rawValue: name) { return try classify(command, arguments) }
        if name == "post" || name == "host:" { return .http }
        throw .unknown(arguments)
      }
      guard keyCommand.allows(arguments.count) else { throw .arity(arguments[0].lowercasedString) }
      guard isAuthenticated else { throw .notAuthenticated }
      if transaction != nil { return .queue }
      let command = try Command(keyCommand, arguments)
      switch command {
      case .read(.streamRead(let read)) where read.blockMilliseconds != nil: return .poll(command)
      case .read(let read): return .keyspace(isWrite: false, isScan: read.isScan)
      case .write(let write): return write.isPoll ? .poll(command) : .keyspace(isWrite: true)
      }
    } catch {
      return .rejected(error)
    }
  }

  private func classify(
    _ command: ServerCommand, _ arguments: [[UInt8]]
  ) throws(CommandError) -> RequestKind {
    guard command.signature.allows(arguments.count) else { throw .arity(command.rawValue) }
    guard arguments.count <= ServerCommand.argumentsMax else {
      throw CommandError(
        "ERR too many arguments for '\(command.rawValue)' command "
          + "(limit \(ServerCommand.argumentsMax))")
    }
    let bytes = arguments.reduce(0) { $0 + $1.count }
    guard bytes <= command.argumentBytesMax else {
      throw CommandError(
        "ERR the arguments of '\(command.rawValue)' take \(bytes) bytes "
          + "(limit \(command.argumentBytesMax)); use shorter or fewer arguments")
    }
    guard isAuthenticated || command.isAllowedBeforeAuth else { throw .notAuthenticated }
    if transaction == nil || command.isTransactionControl { return .server(command) }
    guard [.ping, .echo, .unwatch].contains(command) else {
      throw CommandError("ERR Command not allowed inside a transaction")
    }
    return .queue
  }

  /// Returns whether `replyMode` allows the next reply to be sent. Call this once per reply,
  /// because it also counts down the replies that `CLIENT REPLY SKIP` suppresses.
  mutating func advanceReplyMode() -> Bool {
    switch replyMode {
    case .all: return true
    case .none: return false
    case .skipTwo: replyMode = .skipOne
    case .skipOne: replyMode = .all
    }
    return false
  }
}
