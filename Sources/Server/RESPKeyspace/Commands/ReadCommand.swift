// Query: a command that reads. It is answered from the keyspace of one node, and changes nothing.

package import RESPCodec

package enum ReadCommand: Hashable, Sendable {
  case get([UInt8])
  case length([UInt8])
  case exists([[UInt8]])
  case values([[UInt8]])
  case type([UInt8])
  case size
  case streamLength([UInt8])
  case range(StreamRange)
  case read(StreamRead)
}

extension ReadCommand {
  enum Name: String {
    case get, strlen, exists, mget, type, dbsize
    case xlen, xrange, xrevrange, xread
  }

  init(_ name: Name, _ arguments: inout Arguments) throws(CommandError) {
    switch name {
    case .get: self = .get(arguments.next())
    case .strlen: self = .length(arguments.next())
    case .exists: self = .exists(arguments.rest)
    case .mget: self = .values(arguments.rest)
    case .type: self = .type(arguments.next())
    case .dbsize: self = .size
    case .xlen: self = .streamLength(arguments.next())
    case .xrange: self = .range(try StreamRange(&arguments, isReversed: false))
    case .xrevrange: self = .range(try StreamRange(&arguments, isReversed: true))
    case .xread: self = .read(try StreamRead(&arguments))
    }
  }
}

extension Keyspace {
  package func answer(_ query: ReadCommand) -> Reply {
    var room = PendingReply.bytesMax
    return answer(query, &room)
  }

  /// - Parameter room: bytes that may be looked at. What is too long for it takes all of it, and is not looked at again.
  func answer(_ query: ReadCommand, _ room: inout Int) -> Reply {
    guard room > 0 else { return CommandError.tooMuchTogether.reply }
    do throws(CommandError) {
      switch query {
      case .range(let range): return try answer(range, &room)
      case .read(let read): return try answer(read, &room)
      default:
        let reply = try shortAnswer(query)
        room -= reply.size
        return reply
      }
    } catch {
      return error.reply
    }
  }

  /// What takes no longer to find than to say.
  private func shortAnswer(_ query: ReadCommand) throws(CommandError) -> Reply {
    switch query {
    case .get(let key): try string(key).map(Reply.bulk) ?? .null
    case .length(let key): .integer(Int64(try string(key)?.count ?? 0))
    case .exists(let keys): .integer(Int64(keys.count { self[$0] != nil }))
    case .values(let keys):
      .array(keys.map { if case .string(let value)? = self[$0] { .bulk(value) } else { .null } })
    case .type(let key): .simple(self[key]?.kind ?? "none")
    case .size: .integer(Int64(count))
    case .streamLength(let key): .integer(Int64(try stream(key)?.count ?? 0))
    case .range, .read: preconditionFailure("entries of streams are counted one by one")
    }
  }
}

extension CommandError {
  fileprivate static let tooMuchTogether = CommandError(
    "ERR the answers to this transaction have more than \(PendingReply.bytesMax) bytes: ask for less at a time"
  )
}
