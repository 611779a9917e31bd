// Change: a command that may write. It becomes an entry of the log, and every node carries it out.
//
// What must always hold: what it does depends on the keyspace, the command and the time in its entry, and on
// nothing else.

package import RESPCodec

package enum WriteCommand: Hashable, Sendable {
  case set([UInt8], [UInt8], SetOptions)
  /// Tells whether it did, in place of the value.
  case setIfAbsent([UInt8], [UInt8])
  case setAll([[UInt8]])
  case delete([[UInt8]])
  case add([UInt8], Int64)
  case append([UInt8], [UInt8])
  case clear
  case appendToStream(StreamAppend)
  case trimStream([UInt8], StreamTrim)
  case session(SessionRequest)
}

/// What `SET` depends on, and answers.
package struct SetOptions: Hashable, Sendable {
  package enum Condition: Sendable {
    case always
    case absent
    case present
  }

  package var condition = Condition.always
  /// Answers with the value that was there.
  package var returnsOld = false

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
      options.returnsOld = true
      self = .set(arguments.next(), arguments.next(), options)
    case .setnx: self = .setIfAbsent(arguments.next(), arguments.next())
    case .mset:
      guard arguments.remaining.isMultiple(of: 2) else { throw .arity(name.rawValue) }
      self = .setAll(arguments.rest)
    case .del, .unlink: self = .delete(arguments.rest)
    case .incr: self = .add(arguments.next(), 1)
    case .decr: self = .add(arguments.next(), -1)
    case .incrby: self = .add(arguments.next(), try arguments.integer())
    case .decrby:
      let key = arguments.next()
      let amount = try arguments.integer()
      guard amount != .min else { throw CommandError("ERR decrement would overflow") }
      self = .add(key, -amount)
    case .append: self = .append(arguments.next(), arguments.next())
    case .flushall, .flushdb:
      guard arguments.isAtEnd || arguments.take("SYNC") || arguments.take("ASYNC"),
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
  /// Expiry is not there: whoever asks for it must not be told that all is well.
  fileprivate init(_ arguments: inout Arguments) throws(CommandError) {
    while !arguments.isAtEnd {
      if arguments.take("GET") {
        returnsOld = true
      } else if condition != .present, arguments.take("NX") {
        condition = .absent
      } else if condition != .absent, arguments.take("XX") {
        condition = .present
      } else {
        throw .syntax
      }
    }
  }
}

extension Keyspace {
  /// Carries a change out.
  ///
  /// - Parameters:
  ///   - change: what to do.
  ///   - time: milliseconds since 1970, as the entry has them.
  package mutating func apply(_ change: consuming WriteCommand, at time: UInt64) -> Reply {
    do throws(CommandError) {
      switch consume change {
      case .set(let key, let value, let options): return try set(key, to: value, options)
      case .setIfAbsent(let key, let value):
        guard self[key] == nil else { return .integer(0) }
        self[key] = .string(value)
        return .integer(1)
      case .setAll(let pairs):
        for i in stride(from: 0, to: pairs.count, by: 2) { self[pairs[i]] = .string(pairs[i + 1]) }
        return .ok
      case .delete(let keys):
        let before = count
        for key in keys { self[key] = nil }
        return .integer(Int64(before - count))
      case .add(let key, let amount): return try add(amount, to: key)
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
    let old: Reply = options.returnsOld ? try string(key).map(Reply.bulk) ?? .null : .null
    let isWanted =
      switch options.condition {
      case .always: true
      case .absent: self[key] == nil
      case .present: self[key] != nil
      }
    if isWanted { self[key] = .string(value) }
    return options.returnsOld || !isWanted ? old : .ok
  }

  private mutating func add(_ amount: Int64, to key: [UInt8]) throws(CommandError) -> Reply {
    guard let value = Int64(decimal: try string(key) ?? [UInt8(ascii: "0")]) else {
      throw .notInteger
    }
    let (sum, isTooLarge) = value.addingReportingOverflow(amount)
    guard !isTooLarge else { throw .overflow }
    self[key] = .string(Array(String(sum).utf8))
    return .integer(sum)
  }

  private mutating func append(
    _ suffix: [UInt8], to key: [UInt8]
  ) throws(CommandError) -> Reply {
    let length = (try string(key)?.count ?? 0) + suffix.count
    guard length <= Self.stringBytesMax else { throw .tooLong }
    self[key, default: .string([])].append(suffix)
    return .integer(Int64(length))
  }
}
