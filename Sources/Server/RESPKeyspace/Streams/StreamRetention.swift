import RESPCodec

/// The limits beyond which a stream drops its oldest records. A record is dropped when it exceeds
/// any of them.
///
/// Policies are replicated state and are enforced as entries are applied, so all replicas drop the
/// same records.
package struct StreamRetention: Hashable, Sendable {
  var lengthMax: Int64?
  var idMin: StreamID?
  /// The age limit in seconds. The age of a record is given by the milliseconds in its ID.
  var secondsMax: Int64?
  /// The limit on the total size of the records' bodies.
  var bytesMax: Int64?

  /// The highest age limit, which is about 30,000 years.
  static let secondsLimit: Int64 = 1_000_000_000_000

  /// Consumes one limit. Returns `false` if the next argument is not one.
  fileprivate mutating func consumeLimit(_ arguments: inout Arguments) throws(CommandError) -> Bool
  {
    func value(_ name: String, _ range: ClosedRange<Int64>, _ arguments: inout Arguments)
      throws(CommandError) -> Int64
    {
      let value = try arguments.nextInteger()
      guard range.contains(value) else {
        throw CommandError(
          "ERR \(name) must be between \(range.lowerBound) and \(range.upperBound), but is "
            + "\(value); omit the option for no limit")
      }
      return value
    }
    if arguments.consumeOption("MAXLEN") {
      lengthMax = try value("MAXLEN", 1 ... .max, &arguments)
    } else if arguments.consumeOption("MINID") {
      idMin = try StreamID(arguments.next(), defaultSequence: 0)
    } else if arguments.consumeOption("MAXAGE") {
      secondsMax = try value("MAXAGE", 1...Self.secondsLimit, &arguments)
    } else if arguments.consumeOption("MAXBYTES") {
      bytesMax = try value("MAXBYTES", 1 ... .max, &arguments)
    } else {
      return false
    }
    return true
  }

  fileprivate var fields: [Reply.Pair] {
    [
      .field("maxlen", lengthMax.map(Reply.integer) ?? .null),
      .field("minid", idMin?.reply ?? .null),
      .field("maxage", secondsMax.map(Reply.integer) ?? .null),
      .field("maxbytes", bytesMax.map(Reply.integer) ?? .null),
    ]
  }
}

extension RecordStream {
  /// Drops the records that exceed the policy, and schedules the next check of their age.
  ///
  /// Invariant: `trimDeadline` is afterwards either 0 or later than `now`.
  mutating func enforceRetention(
    default policy: StreamRetention, at now: Int64, _ usage: inout LogUsage
  ) {
    let policy = retention ?? policy
    let age = policy.secondsMax.map { $0 * 1000 }
    let timeMin = age.map { UInt64(max(now - $0 + 1, 0)) } ?? 0
    let idMin = max(policy.idMin ?? .min, StreamID(timeMin, 0))
    let (lengthMax, bytesMax) = (policy.lengthMax ?? .max, policy.bytesMax ?? .max)
    trim(&usage) { oldest, count, bytes in oldest < idMin || count > lengthMax || bytes > bytesMax }
    let delay = max(now - exchange(&trimDeadline, with: 0) - 1000, 0)
    if lastID.milliseconds <= now { ageMark = nil }
    if let age, let (id, time) = ageMark.take(), lastID.milliseconds > now + age {
      // Only a second after the deadline counts, because the rest may be a step of the clock.
      let time = min(time, now - delay) + delay
      let isDue = now - time >= age
      if isDue { trim(&usage) { oldest, _, _ in oldest <= id } }
      if records.count > 0 {
        ageMark = isDue ? (lastID, now) : (min(id, lastID), time)
      }
    }
    guard let age, let first = records.first?.id.milliseconds else { return }
    guard ageMark != nil || first < Int64.max / 2 else { return }
    let next = ageMark == nil ? Int64(first) + age : now + 1
    // Round up, so that an idle cluster trims many records with each entry.
    let interval = min(max(age / 64, 100), 60_000)
    trimDeadline = (next + interval - 1) / interval * interval
  }
}

/// An `XRETENTION` subcommand that changes a policy.
package enum RetentionChange: Hashable, Sendable {
  /// Sets the policy of a stream. With `nil`, the stream uses the default again.
  case stream([UInt8], StreamRetention?, createsStream: Bool)
  case setDefault(StreamRetention)
}

extension Command {
  private static let retentionHelp = {
    let limits = "[MAXLEN <count>] [MINID <id>] [MAXAGE <seconds>] [MAXBYTES <bytes>]"
    return help(
      "XRETENTION", "SET <key> [MKSTREAM] \(limits)", "RESET <key>", "GET <key>",
      "SETDEFAULT \(limits)", "GETDEFAULT")
  }()

  /// Parses the arguments of `XRETENTION`.
  init(retention arguments: inout Arguments) throws(CommandError) {
    let subcommand = arguments.next()
    let name = subcommand.lowercasedString
    var (policy, createsStream) = (StreamRetention(), false)
    switch (name, arguments.remaining) {
    case ("get", 1): self = .read(.retention(arguments.next()))
    case ("getdefault", 0): self = .read(.retention(nil))
    case ("reset", 1):
      self = .write(.setRetention(.stream(arguments.next(), nil, createsStream: false)))
    case ("set", 1...):
      let key = arguments.next()
      while !arguments.isAtEnd {
        if try policy.consumeLimit(&arguments) { continue }
        guard arguments.consumeKeyword("MKSTREAM") else { throw .syntax }
        createsStream = true
      }
      self = .write(.setRetention(.stream(key, policy, createsStream: createsStream)))
    case ("setdefault", _):
      while try policy.consumeLimit(&arguments) {}
      guard arguments.isAtEnd else { throw .syntax }
      self = .write(.setRetention(.setDefault(policy)))
    case ("help", 0): self = Self.retentionHelp
    case ("get", _), ("getdefault", _), ("reset", _), ("set", _), ("help", _):
      throw .arity("xretention", subcommand: name)
    default: throw .unknownSubcommand(subcommand, of: "XRETENTION")
    }
  }
}

extension Keyspace {
  mutating func apply(_ change: RetentionChange) throws(CommandError) -> Reply {
    switch change {
    case .stream(let key, let policy, let createsStream):
      if try !hasStream(key) {
        guard createsStream else { throw .noSuchKey }
        createStream(key)
      }
      try modifyStream(key) { stream, _ in stream.retention = policy }
    case .setDefault(let policy) where policy != defaultRetention:
      defaultRetention = policy
      startSweep()
      continueSweep()
    case .setDefault: break
    }
    return .ok
  }

  /// Describes the policy that applies to a stream, or the default policy if `key` is `nil`.
  func describeRetention(of key: [UInt8]?) throws(CommandError) -> Reply {
    guard let key else { return .map(defaultRetention.fields) }
    guard let stream = try stream(key) else { throw .noSuchKey }
    return .map(
      (stream.retention ?? defaultRetention).fields + [
        .field("source", .bulk(stream.retention == nil ? "default" : "stream")),
        .field("bytes", .count(stream.records.bodyBytes)),
      ])
  }
}
