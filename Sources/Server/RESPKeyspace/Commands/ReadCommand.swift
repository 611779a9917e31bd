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
  case streamInfo(StreamInfo)
  case pending(PendingQuery)
  /// The retention policy of a stream, or the default policy.
  case retention([UInt8]?)
  /// The `TTL` family. `scale` is the number of milliseconds in the unit of the reply.
  case timeToLive([UInt8], scale: Int64, isRelative: Bool)
  case scan(KeyScan)
  case constant(Reply)
}

extension ReadCommand {
  enum Name: String {
    case get, strlen, exists, mget, type, dbsize, keys, scan
    case ttl, pttl, expiretime, pexpiretime
    case xlen, xrange, xrevrange, xread, xpending
  }

  init(_ name: Name, _ arguments: inout Arguments) throws(CommandError) {
    switch name {
    case .get: self = .get(arguments.next())
    case .strlen: self = .length(arguments.next())
    case .exists: self = .exists(arguments.rest)
    case .mget: self = .getMany(arguments.rest)
    case .type: self = .type(arguments.next())
    case .dbsize: self = .keyCount
    case .keys: self = .scan(KeyScan(keysMatching: arguments.next()))
    case .scan: self = .scan(try KeyScan(&arguments))
    case .ttl: self = .timeToLive(arguments.next(), scale: 1000, isRelative: true)
    case .pttl: self = .timeToLive(arguments.next(), scale: 1, isRelative: true)
    case .expiretime: self = .timeToLive(arguments.next(), scale: 1000, isRelative: false)
    case .pexpiretime: self = .timeToLive(arguments.next(), scale: 1, isRelative: false)
    case .xlen: self = .streamLength(arguments.next())
    case .xrange: self = .streamRange(try StreamRange(&arguments, isReversed: false))
    case .xrevrange: self = .streamRange(try StreamRange(&arguments, isReversed: true))
    case .xread: self = .streamRead(try StreamRead(&arguments, isGroupRead: false))
    case .xpending: self = .pending(try PendingQuery(&arguments))
    }
  }

  var keys: [[UInt8]] {
    switch self {
    case .get(let key), .length(let key), .type(let key), .streamLength(let key),
      .retention(let key?), .timeToLive(let key, _, _):
      [key]
    case .exists(let keys), .getMany(let keys): keys
    case .streamRange(let range): [range.key]
    case .streamRead(let read): read.sources.map(\.key)
    case .streamInfo(let info): [info.key]
    case .pending(let query): [query.key]
    case .keyCount, .retention(nil), .scan, .constant: []
    }
  }

  /// The steps that the read takes to look up its keys.
  var lookupSteps: Int {
    switch self {
    case .exists(let keys), .getMany(let keys): keys.count
    case .streamRead(let read): read.sources.count
    case .constant(.array(let lines)): lines.count
    default: 1
    }
  }

  /// Whether the work of the read depends on the keyspace, and not only on its arguments.
  package var isScan: Bool {
    switch self {
    case .streamRange, .streamRead, .streamInfo, .pending, .scan: true
    default: false
    }
  }

  /// Whether the reply consists of stored strings, and needs nothing else from the keyspace.
  var returnsStrings: Bool {
    switch self {
    case .get, .getMany: true
    default: false
    }
  }
}

extension Keyspace {
  package func execute(_ command: ReadCommand) -> Reply {
    var budget = ReadBudget(bytes: replyBytesMax)
    return execute(command, &budget)
  }

  /// Executes a read and charges it to `budget`. If the budget does not last, the reply is an error.
  func execute(_ command: ReadCommand, _ budget: inout ReadBudget) -> Reply {
    let (bytes, steps) = (budget.bytes, budget.steps)
    guard bytes > 0 else { return budgetExceededReply }
    defer {
      budget.bytes = min(budget.bytes, bytes - (steps - budget.steps) * ReadBudget.stepBytes)
    }
    do throws(CommandError) {
      try budget.spend(steps: command.lookupSteps)
      let reply = try evaluate(command, &budget)
      let size = reply.estimatedSize
      budget.steps -= size / 4096
      budget.bytes = min(budget.bytes, bytes - size)
      return reply
    } catch {
      // The failed read may have taken as long as one that uses up the budget.
      budget.bytes = error.isAboutSize ? 0 : bytes
      return error.reply
    }
  }

  /// Executes a read. A read that visits many elements charges them as it goes, and stops when
  /// `budget` is used up.
  private func evaluate(_ command: ReadCommand, _ budget: inout ReadBudget) throws(CommandError)
    -> Reply
  {
    let now = readTime
    return switch command {
    case .get(let key): try lookups.record(string(key)).map(Reply.bulk) ?? .null
    case .length(let key): .count(try lookups.record(string(key))?.count ?? 0)
    case .exists(let keys): .count(keys.count { lookups.record(self[$0]) != nil })
    case .getMany(let keys):
      .array(
        keys.map {
          if case .string(let value)? = lookups.record(self[$0]) { .bulk(value) } else { .null }
        })
    case .type(let key): .simple(lookups.record(self[key])?.typeName ?? "none")
    case .keyCount: .count(count)
    case .streamLength(let key): .count(try lookups.record(stream(key))?.records.count ?? 0)
    case .streamRange(let range): try execute(range, &budget)
    case .streamRead(let read): try execute(read, &budget)
    case .streamInfo(let info): try execute(info, at: now, &budget)
    case .pending(let query): try execute(query, at: now, &budget)
    case .retention(let key): try describeRetention(of: key)
    case .timeToLive(let key, let scale, let isRelative):
      timeToLive(of: key, scale: scale, isRelative: isRelative, at: now)
    case .scan(let scan): try execute(scan, &budget)
    case .constant(let reply): reply
    }
  }
}

extension Keyspace {
  /// The reply to a read that comes after the reply budget has been used up.
  var budgetExceededReply: Reply {
    .error(
      "ERR transaction replies exceed \(replyBytesMax) bytes; read less data per pipeline or transaction"
    )
  }
}
