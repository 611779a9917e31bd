package import RESPCodec

/// A command that may modify the keyspace. It is stored in a log entry and applied on every node.
///
/// Writes must be deterministic. The result may depend only on the keyspace, the command and the
/// timestamp in the entry.
package enum WriteCommand: Hashable, Sendable {
  case set([UInt8], [UInt8], SetOptions)
  /// `SETNX`, which replies 1 if it set the key and 0 otherwise.
  case setIfAbsent([UInt8], [UInt8])
  case setMany([[UInt8]])
  case delete([[UInt8]])
  case increment([UInt8], Int64)
  case append([UInt8], [UInt8])
  case clear
  case appendToStream(StreamAppend)
  case trimStream([UInt8], StreamTrim)
  case session(SessionRequest)
}

extension WriteCommand {
  /// Whether the command can add data, which corresponds to Redis's `denyoom` flag. A node that is
  /// out of memory or disk space rejects these commands and accepts the others.
  ///
  /// Opening a session does not count, because the session table is bounded and a client may need
  /// a session in order to delete.
  package var canGrow: Bool {
    switch self {
    case .set, .setIfAbsent, .setMany, .increment, .append, .appendToStream: true
    case .delete, .clear, .trimStream, .session(.open): false
    case .session(.perform(let write, _, _)): write.canGrow
    }
  }

  /// Whether a bulk reply to the command is a value that stays in the keyspace, as for a read.
  var repliesWithStoredValue: Bool {
    switch self {
    case .set(_, _, let options): options.returnsOldValue && options.condition == .absent
    case .session(.perform(let write, _, _)): write.repliesWithStoredValue
    default: false
    }
  }
}

/// The `NX`, `XX` and `GET` options of `SET`.
package struct SetOptions: Hashable, Sendable {
  package enum Condition: Sendable {
    case always
    case absent
    case present
  }

  package var condition = Condition.always
  /// Whether to reply with the previous value.
  package var returnsOldValue = false

  package init() {}
}

extension WriteCommand {
  enum Name: String {
    case set, getset, setnx, mset, del, unlink, incr, decr, incrby, decrby, append
    case flushall, flushdb
    case xadd, xtrim
  }

  init(_ name: Name, _ arguments: inout Arguments) throws(CommandError) {
    switch name {
    case .set:
      let (key, value) = (arguments.next(), arguments.next())
      self = .set(key, value, try SetOptions(&arguments))
    case .getset:
      var options = SetOptions()
      options.returnsOldValue = true
      self = .set(arguments.next(), arguments.next(), options)
    case .setnx: self = .setIfAbsent(arguments.next(), arguments.next())
    case .mset:
      guard arguments.remaining.isMultiple(of: 2) else { throw .arity(name.rawValue) }
      self = .setMany(arguments.rest)
    case .del, .unlink: self = .delete(arguments.rest)
    case .incr: self = .increment(arguments.next(), 1)
    case .decr: self = .increment(arguments.next(), -1)
    case .incrby: self = .increment(arguments.next(), try arguments.nextInteger())
    case .decrby:
      let key = arguments.next()
      let amount = try arguments.nextInteger()
      guard amount != .min else { throw CommandError("ERR decrement would overflow") }
      self = .increment(key, -amount)
    case .append: self = .append(arguments.next(), arguments.next())
    case .flushall, .flushdb:
      guard
        arguments.isAtEnd || arguments.consumeKeyword("SYNC") || arguments.consumeKeyword("ASYNC"),
        arguments.isAtEnd
      else { throw .syntax }
      self = .clear
    case .xadd: self = .appendToStream(try StreamAppend(&arguments))
    case .xtrim:
      let key = arguments.next()
      self = .trimStream(key, try StreamTrim(&arguments))
    }
  }
}

extension SetOptions {
  /// Parses the options. Expiry is unsupported, so options such as `EX` are syntax errors.
  fileprivate init(_ arguments: inout Arguments) throws(CommandError) {
    while !arguments.isAtEnd {
      if arguments.consumeKeyword("GET") {
        returnsOldValue = true
      } else if condition != .present, arguments.consumeKeyword("NX") {
        condition = .absent
      } else if condition != .absent, arguments.consumeKeyword("XX") {
        condition = .present
      } else {
        throw .syntax
      }
    }
  }
}

extension Keyspace {
  /// Applies a write and returns its reply.
  ///
  /// - Parameters:
  ///   - command: The write to apply.
  ///   - time: The timestamp in the log entry, in milliseconds since the Unix epoch.
  package mutating func apply(_ command: consuming WriteCommand, at time: UInt64) -> Reply {
    do throws(CommandError) {
      switch consume command {
      case .set(let key, let value, let options): return try set(key, to: value, options)
      case .setIfAbsent(let key, let value):
        guard self[key] == nil else { return .integer(0) }
        self[key] = .string(value)
        return .integer(1)
      case .setMany(let pairs):
        for i in stride(from: 0, to: pairs.count, by: 2) { self[pairs[i]] = .string(pairs[i + 1]) }
        return .ok
      case .delete(let keys):
        let oldCount = count
        for key in keys { self[key] = nil }
        return .integer(Int64(oldCount - count))
      case .increment(let key, let amount): return try add(amount, to: key)
      case .append(let key, let suffix): return try append(suffix, to: key)
      case .clear:
        removeAll()
        return .ok
      case .appendToStream(let append): return try apply(append, at: time)
      case .trimStream(let key, let trim): return try apply(trim, to: key)
      case .session(let request): return apply(request, at: time)
      }
    } catch {
      return error.reply
    }
  }

  private mutating func set(
    _ key: [UInt8], to value: consuming [UInt8], _ options: SetOptions
  ) throws(CommandError) -> Reply {
    let old: Reply = options.returnsOldValue ? try string(key).map(Reply.bulk) ?? .null : .null
    let shouldSet =
      switch options.condition {
      case .always: true
      case .absent: self[key] == nil
      case .present: self[key] != nil
      }
    if shouldSet { self[key] = .string(value) }
    return options.returnsOldValue || !shouldSet ? old : .ok
  }

  private mutating func add(_ amount: Int64, to key: [UInt8]) throws(CommandError) -> Reply {
    guard let value = Int64(decimal: try string(key) ?? [UInt8(ascii: "0")]) else {
      throw .notInteger
    }
    let (sum, didOverflow) = value.addingReportingOverflow(amount)
    guard !didOverflow else { throw .overflow }
    self[key] = .string(Array(String(sum).utf8))
    return .integer(sum)
  }

  private mutating func append(
    _ suffix: [UInt8], to key: [UInt8]
  ) throws(CommandError) -> Reply {
    let length = (try string(key)?.count ?? 0) + suffix.count
    guard length <= Self.stringBytesMax else { throw .stringTooLong }
    modify(key, default: .string([])) { $0.append(suffix) }
    return .integer(Int64(length))
  }
}
