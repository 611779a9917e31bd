package import RESPCodec

/// A read-only command, which runs against the keyspace of a single node.
package enum ReadCommand: Hashable, Sendable {
  case get([UInt8])
  case length([UInt8])
  case exists([[UInt8]])
  case getMany([[UInt8]])
  case type([UInt8])
  case keyCount
  case streamLength([UInt8])
  case streamRange(StreamRange)
  case streamRead(StreamRead)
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
    case .mget: self = .getMany(arguments.rest)
    case .type: self = .type(arguments.next())
    case .dbsize: self = .keyCount
    case .xlen: self = .streamLength(arguments.next())
    case .xrange: self = .streamRange(try StreamRange(&arguments, isReversed: false))
    case .xrevrange: self = .streamRange(try StreamRange(&arguments, isReversed: true))
    case .xread: self = .streamRead(try StreamRead(&arguments))
    }
  }
}

extension Keyspace {
  package func execute(_ command: ReadCommand) -> Reply {
    var budget = replyBytesMax
    return execute(command, &budget)
  }

  /// Executes a read and deducts the size of its reply from `budget`.
  ///
  /// - Parameters:
  ///   - command: The read to execute.
  ///   - budget: The remaining allowance for replies, in bytes. If earlier replies have used it up,
  ///     the read does not run and returns an error reply.
  func execute(_ command: ReadCommand, _ budget: inout Int) -> Reply {
    guard budget > 0 else { return budgetExceededReply }
    do throws(CommandError) {
      switch command {
      case .streamRange(let range): return try execute(range, &budget)
      case .streamRead(let read): return try execute(read, &budget)
      default:
        let reply = try executeLookup(command)
        budget -= reply.estimatedSize
        return reply
      }
    } catch {
      return error.reply
    }
  }

  /// Executes a read that does not scan a stream. Such a reply is cheap to build, so its size can
  /// be deducted from the budget afterwards.
  private func executeLookup(_ command: ReadCommand) throws(CommandError) -> Reply {
    switch command {
    case .get(let key): try lookups.record(string(key)).map(Reply.bulk) ?? .null
    case .length(let key): .integer(Int64(try lookups.record(string(key))?.count ?? 0))
    case .exists(let keys): .integer(Int64(keys.count { lookups.record(self[$0]) != nil }))
    case .getMany(let keys):
      .array(
        keys.map {
          if case .string(let value)? = lookups.record(self[$0]) { .bulk(value) } else { .null }
        })
    case .type(let key): .simple(lookups.record(self[key])?.typeName ?? "none")
    case .keyCount: .integer(Int64(count))
    case .streamLength(let key): .integer(Int64(try lookups.record(stream(key))?.count ?? 0))
    case .streamRange, .streamRead:
      preconditionFailure("stream scans must check the budget for each entry")
    }
  }
}

extension Keyspace {
  /// The reply to a read that comes after the reply budget has been used up.
  var budgetExceededReply: Reply {
    .error("ERR transaction replies exceed \(replyBytesMax) bytes; read less data per transaction")
  }
}
