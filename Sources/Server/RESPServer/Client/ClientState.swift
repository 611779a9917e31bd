// Session: what a client has said about itself, and what that makes of its next request.
//
// What must always hold: before the password nothing is done; what belongs to a transaction waits for EXEC.

import RESPCodec
import RESPKeyspace

/// Each request is held against it: a copy for each would cost more than the look.
struct ClientState: ~Copyable {
  let id: UInt64
  let server: ServerOptions
  var version = ProtocolVersion.resp2
  var name: [UInt8] = []
  var library = Library()
  var isAuthenticated: Bool
  /// Reads are answered with what this node has, which may be behind (READONLY).
  var readsLocally = false
  var transaction: QueuedTransaction?
  var hearing = ReplyMode.all

  /// What a client library says that it is.
  struct Library {
    var name: [UInt8] = []
    var version: [UInt8] = []
  }

  /// Which replies a client wants (CLIENT REPLY).
  enum ReplyMode {
    case all
    case none
    /// Not the one to this command, nor the next.
    case skipsTwo
    case skipsOne
  }

  init(id: UInt64, _ server: ServerOptions) {
    self.id = id
    self.server = server
    isAuthenticated = server.password == nil
  }

  /// What a request is, before anything comes of it.
  enum Step {
    /// A command on keys, for the node.
    case keys(isWrite: Bool)
    /// An XREAD that waits for entries.
    case follow(StreamRead)
    /// Belongs to the transaction that the client has begun.
    case queue(isWrite: Bool)
    case own(ServerCommand)
    case refused(CommandError)
    /// What a browser sends that was led here by somebody else's page.
    case foreign
  }

  func step(for arguments: [[UInt8]]) -> Step {
    do throws(CommandError) {
      guard let known = KeyCommand.named(arguments[0]) else {
        let name = arguments[0].name
        // It goes the way of what writes keys.
        if SessionRequest.isMeant(by: arguments), isAuthenticated, transaction == nil {
          _ = try Command(arguments)
          return .keys(isWrite: true)
        }
        if let command = ServerCommand(rawValue: name) { return try step(for: command, arguments) }
        if name == "post" || name == "host:" { return .foreign }
        throw .unknown(arguments)
      }
      guard known.allows(arguments.count) else { throw .arity(arguments[0].name) }
      guard isAuthenticated else { throw .notAuthenticated }
      if transaction != nil { return .queue(isWrite: known.isWrite) }
      switch try Command(known, arguments) {
      case .query(.read(let read)) where read.patience != nil: return .follow(read)
      case .query: return .keys(isWrite: false)
      case .change: return .keys(isWrite: true)
      }
    } catch {
      return .refused(error)
    }
  }

  private func step(
    for command: ServerCommand, _ arguments: [[UInt8]]
  ) throws(CommandError) -> Step {
    guard command.signature.allows(arguments.count) else { throw .arity(command.rawValue) }
    guard arguments.count <= ServerCommand.argumentsMax else {
      throw CommandError(
        "ERR \(command.rawValue) takes \(ServerCommand.argumentsMax) words at most")
    }
    guard isAuthenticated || command.isAllowedBeforeAuth else { throw .notAuthenticated }
    if transaction == nil || command.endsOrBeginsTransaction { return .own(command) }
    guard command == .ping || command == .echo else {
      throw CommandError("ERR Command not allowed inside a transaction")
    }
    return .queue(isWrite: false)
  }

  /// - Returns: false if the client does not want the next reply.
  mutating func hearsNext() -> Bool {
    switch hearing {
    case .all: return true
    case .none: return false
    case .skipsTwo: hearing = .skipsOne
    case .skipsOne: hearing = .all
    }
    return false
  }
}
