import RESPCodec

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
  /// `GETEX`, which replies with a string and changes its deadline.
  case getAndExpire([UInt8], SetOptions.Deadline)
  /// `GETDEL`, which replies with a string and deletes it.
  case getAndDelete([UInt8])
  /// `DELIFEQ`, which deletes a string if it has the given value.
  case deleteIfEqual([UInt8], [UInt8])
  indirect case expire(ExpireCommand)
  case persist([UInt8])
  case appendToStream(StreamAppend)
  case trimStream([UInt8], StreamTrim)
  case deleteRecords([UInt8], [StreamID])
  indirect case setStreamID(StreamSetID)
  indirect case setRetention(RetentionChange)
  indirect case group(GroupCommand)
  case readGroup(StreamRead)
  case acknowledge([UInt8], group: MemberName, [StreamID])
  indirect case claim(Claim)
  indirect case autoClaim(AutoClaim)
  case session(SessionRequest)
}

extension WriteCommand {
  /// Whether the command can add data, which corresponds to Redis's `denyoom` flag. A node that is
  /// out of memory or disk space rejects these commands and accepts the others.
  ///
  /// Opening a session does not count, because the session table is bounded and a client may need
  /// a session in order to delete. Deliveries do not count, so that consumers can drain a stream.
  package var canGrow: Bool {
    switch self {
    case .set, .setIfAbsent, .setMany, .increment, .append, .appendToStream, .setStreamID,
      .setRetention(.stream(_, _, createsStream: true)):
      true
    case .delete, .clear, .getAndExpire, .getAndDelete, .deleteIfEqual, .expire, .persist,
      .trimStream, .deleteRecords, .setRetention, .readGroup, .acknowledge, .claim, .autoClaim,
      .session(.open):
      false
    case .group(let command): command.canGrow
    case .session(.perform(let write, _)): write.canGrow
    }
  }

  /// Whether consumers poll with the command. See `Keyspace.poll`.
  package var isPoll: Bool {
    switch self {
    case .readGroup, .claim, .autoClaim: true
    default: false
    }
  }

  /// Whether a bulk reply to the command is a value that may stay in the keyspace, as for a read.
  package var repliesWithStoredValue: Bool {
    switch self {
    case .set(_, _, let options):
      options.returnsOldValue && options.condition != .always && options.condition != .present
    case .getAndExpire: true
    case .session(.perform(let write, _)): write.repliesWithStoredValue
    default: false
    }
  }

  var keys: [[UInt8]] {
    switch self {
    case .set(let key, _, _), .setIfAbsent(let key, _), .increment(let key, _), .append(let key, _),
      .getAndExpire(let key, _), .getAndDelete(let key), .deleteIfEqual(let key, _),
      .persist(let key), .trimStream(let key, _), .deleteRecords(let key, _),
      .setRetention(.stream(let key, _, _)), .acknowledge(let key, _, _):
      [key]
    case .delete(let keys): keys
    case .setMany(let pairs): stride(from: 0, to: pairs.count, by: 2).map { pairs[$0] }
    case .expire(let command): [command.key]
    case .appendToStream(let append): [append.key]
    case .setStreamID(let command): [command.key]
    case .group(let command): [command.key]
    case .readGroup(let read): read.sources.map(\.key)
    case .claim(let claim): [claim.target.key]
    case .autoClaim(let claim): [claim.target.key]
    case .session(.perform(let write, _)): write.keys
    case .clear, .setRetention(.setDefault), .session(.open): []
    }
  }
}

extension WriteCommand {
  enum Name: String {
    case set, getset, setnx, mset, del, unlink, incr, decr, incrby, decrby, append
    case setex, psetex, getex, getdel, delifeq, expire, pexpire, expireat, pexpireat, persist
    case flushall, flushdb
    case xadd, xtrim, xdel, xsetid, xreadgroup, xack, xclaim, xautoclaim
  }

  init(_ name: Name, _ arguments: inout Arguments) throws(CommandError) {
    switch name {
    case .set:
      let (key, value) = (arguments.next(), arguments.next())
      self = .set(key, value, try SetOptions(name, &arguments))
    case .getset:
      var options = SetOptions()
      options.returnsOldValue = true
      self = .set(arguments.next(), arguments.next(), options)
    case .setex, .psetex:
      var options = SetOptions()
      let (key, form) = (arguments.next(), name == .setex ? Expiry.Form.seconds : .milliseconds)
      options.deadline = .set(try Expiry(arguments.next(), form, of: name, mustBePositive: true))
      self = .set(key, arguments.next(), options)
    case .getex:
      let key = arguments.next()
      self = .getAndExpire(key, try SetOptions(name, &arguments).deadline)
    case .getdel: self = .getAndDelete(arguments.next())
    case .delifeq: self = .deleteIfEqual(arguments.next(), arguments.next())
    case .expire: self = .expire(try ExpireCommand(name, .seconds, &arguments))
    case .pexpire: self = .expire(try ExpireCommand(name, .milliseconds, &arguments))
    case .expireat: self = .expire(try ExpireCommand(name, .unixSeconds, &arguments))
    case .pexpireat: self = .expire(try ExpireCommand(name, .unixMilliseconds, &arguments))
    case .persist: self = .persist(arguments.next())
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
    case .xdel:
      let key = arguments.next()
      self = .deleteRecords(key, try arguments.remainingStreamIDs())
    case .xsetid: self = .setStreamID(try StreamSetID(&arguments))
    case .xreadgroup: self = .readGroup(try StreamRead(&arguments, isGroupRead: true))
    case .xack:
      let (key, group) = (arguments.next(), try arguments.nextMemberName())
      self = .acknowledge(key, group: group, try arguments.remainingStreamIDs())
    case .xclaim: self = .claim(try Claim(&arguments))
    case .xautoclaim: self = .autoClaim(try AutoClaim(&arguments))
    }
  }
}

extension Keyspace {
  /// Applies a write and returns its reply.
  ///
  /// - Parameters:
  ///   - command: The write to apply.
  ///   - time: The timestamp in the log entry, in milliseconds since the Unix epoch.
  mutating func apply(_ command: consuming WriteCommand, at time: UInt64) -> Reply {
    do throws(CommandError) {
      switch consume command {
      case .set(let key, let value, let options): return try set(key, to: value, options)
      case .setIfAbsent(let key, let value):
        guard self[key] == nil else { return .integer(0) }
        set(key, to: value)
        return .integer(1)
      case .setMany(let pairs):
        for i in stride(from: 0, to: pairs.count, by: 2) { set(pairs[i], to: pairs[i + 1]) }
        return .ok
      case .delete(let keys): return .count(keys.count { remove($0) })
      case .increment(let key, let amount): return try add(amount, to: key)
      case .append(let key, let suffix): return try append(suffix, to: key)
      case .clear:
        removeAll()
        return .ok
      case .getAndExpire(let key, let deadline): return try get(key, changing: deadline)
      case .getAndDelete(let key):
        guard let value = try string(key) else { return .null }
        remove(key)
        return .bulk(value)
      case .deleteIfEqual(let key, let value): return .flag(try string(key) == value && remove(key))
      case .expire(let command): return try apply(command)
      case .persist(let key): return .flag(persist(key))
      case .appendToStream(let append): return try apply(append, at: time)
      case .trimStream(let key, let trim): return try apply(trim, to: key)
      case .deleteRecords(let key, let ids): return try delete(ids, from: key)
      case .setStreamID(let command): return try apply(command)
      case .setRetention(let change): return try apply(change)
      case .group(let command): return try apply(command)
      case .readGroup(let read): return try apply(read)
      case .acknowledge(let key, let group, let ids):
        return try acknowledge(ids, group: group, in: key)
      case .claim(let claim): return try apply(claim, at: clock)
      case .autoClaim(let claim): return try apply(claim, at: clock)
      case .session(let request): return apply(request, at: time)
      }
    } catch {
      return error.reply
    }
  }
}
