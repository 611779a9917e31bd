internal import DequeModule
import RESPCodec

/// Keys ordered by a time in milliseconds since the Unix epoch.
///
/// The order decides which entry removes a key, and thus the outcome of `WATCH`.
struct DeadlineQueue: Sendable {
  private struct Position: Comparable {
    let time: Int64
    let key: [UInt8]

    static func < (a: Self, b: Self) -> Bool {
      a.time != b.time ? a.time < b.time : a.key.precedes(b.key)
    }
  }

  private var keys = SortedMap<Position, Void>()

  var count: Int { keys.count }
  var first: (time: Int64, key: [UInt8])? { keys.first.map { ($0.key.time, $0.key.key) } }

  /// Changes the time of a key. The time 0 means that the key is not in the queue.
  mutating func move(_ key: [UInt8], from old: Int64, to new: Int64) {
    guard old != new else { return }
    if old != 0 { keys.removeValue(forKey: Position(time: old, key: key)) }
    if new != 0 { keys.updateValue((), forKey: Position(time: new, key: key)) }
  }
}

/// The argument of a command or option that sets a key's deadline.
package struct Expiry: Hashable, Sendable {
  private let milliseconds: Int64
  private let isRelative: Bool
  /// The name of the command, for error messages.
  private let command: WriteCommand.Name

  /// The unit and the origin of a time argument, named after the options of `SET`.
  enum Form: String, CaseIterable {
    case seconds = "EX"
    case milliseconds = "PX"
    case unixSeconds = "EXAT"
    case unixMilliseconds = "PXAT"

    var scale: Int64 { self == .seconds || self == .unixSeconds ? 1000 : 1 }
    var isRelative: Bool { self == .seconds || self == .milliseconds }
  }

  init(_ text: [UInt8], _ form: Form, of command: WriteCommand.Name, mustBePositive: Bool)
    throws(CommandError)
  {
    guard let value = Int64(decimal: text) else { throw .notInteger }
    let (product, didOverflow) = value.multipliedReportingOverflow(by: form.scale)
    guard !didOverflow, value > 0 || !mustBePositive else { throw .invalidExpiry(command) }
    (milliseconds, isRelative, self.command) = (product, form.isRelative, command)
  }

  func deadline(at now: Int64) throws(CommandError) -> Int64 {
    let (sum, didOverflow) = milliseconds.addingReportingOverflow(isRelative ? now : 0)
    guard !didOverflow else { throw .invalidExpiry(command) }
    return sum
  }
}

/// A command of the `EXPIRE` family.
package struct ExpireCommand: Hashable, Sendable {
  let key: [UInt8]
  fileprivate let expiry: Expiry
  fileprivate var conditions: Set<Condition> = []

  fileprivate enum Condition: String, CaseIterable {
    case hasNoDeadline = "NX"
    case hasDeadline = "XX"
    case isLater = "GT"
    case isEarlier = "LT"
  }

  init(_ name: WriteCommand.Name, _ form: Expiry.Form, _ arguments: inout Arguments)
    throws(CommandError)
  {
    key = arguments.next()
    let time = arguments.next()
    options: while !arguments.isAtEnd {
      for condition in Condition.allCases where arguments.consumeKeyword(condition.rawValue) {
        conditions.insert(condition)
        continue options
      }
      throw CommandError("ERR Unsupported option \(arguments.next().quoted)")
    }
    guard conditions.count == 1 || !conditions.contains(.hasNoDeadline) else {
      throw CommandError("ERR NX and XX, GT or LT options at the same time are not compatible")
    }
    guard !conditions.isSuperset(of: [.isLater, .isEarlier]) else {
      throw CommandError("ERR GT and LT options at the same time are not compatible")
    }
    expiry = try Expiry(time, form, of: name, mustBePositive: false)
  }
}

extension CommandError {
  fileprivate static func invalidExpiry(_ command: WriteCommand.Name) -> CommandError {
    CommandError("ERR invalid expire time in '\(command.rawValue)' command")
  }
}

extension Keyspace {
  /// The most keys that one entry removes, trims or sweeps, which bounds its duration.
  /// Each chunk of records that it removes counts as another key, and so do 128 bytes of a key.
  private static let expirationsPerEntryMax = 2048

  /// The time from which an entry would remove a key or trim a stream, or `nil` if there is none.
  package var nextDeadline: Int64? {
    guard sweep == nil else { return 0 }
    return switch (keyDeadlines.first?.time, trimDeadlines.first?.time) {
    // An expired key must be removed even if the time has stepped back since the last entry.
    case (let a?, _) where a <= clock: 0
    case (let a?, let b?): min(a, b)
    case (let a, let b): a ?? b
    }
  }

  /// The number of keys that have a deadline.
  package var expiringKeyCount: Int { keyDeadlines.count }

  /// Sets the clock to the time of an entry, and removes some of the data that has expired. Expired
  /// keys that remain are invisible.
  mutating func advanceClock(to time: Int64) {
    // A step back must not bring expired keys back.
    if time < clock, let first = keyDeadlines.first?.time, first <= clock {
      startSweep(after: (clock, version))
    }
    (clock, expirationBudget) = (time, Self.expirationsPerEntryMax)
    while expirationBudget > 0, let (time, key) = keyDeadlines.first, time <= clock {
      expireData(of: key)
    }
    while expirationBudget > 0, let (time, key) = trimDeadlines.first, time <= clock {
      expireData(of: key)
    }
    if sweep != nil { continueSweep() }
  }

  /// Removes a stored key if it has expired, or else the records that exceed its retention.
  mutating func expireData(of key: [UInt8]) {
    let before = chunkCount(of: key)
    if item(key) == nil {
      remove(key)
      expiredKeyCount += 1
    } else if (try? hasStream(key)) == true {
      _ = try? modifyStream(key) { _, _ in }
    }
    expirationBudget -= 1 + key.count / 128 + before - (before > 0 ? chunkCount(of: key) : 0)
  }

  /// Returns the number of chunks under a key that count toward `expirationsPerEntryMax`.
  private func chunkCount(of key: [UInt8]) -> Int {
    guard case .stream(let stream)? = storedItem(key)?.value else { return 0 }
    return stream.records.chunks.count
  }

  mutating func apply(_ command: ExpireCommand) throws(CommandError) -> Reply {
    let new = try command.expiry.deadline(at: clock)
    guard let old = item(command.key)?.deadline else { return .integer(0) }
    let isAllowed = command.conditions.allSatisfy {
      switch $0 {
      case .hasNoDeadline: old == 0
      case .hasDeadline: old != 0
      case .isLater: old != 0 && new > old
      case .isEarlier: old == 0 || new < old
      }
    }
    if isAllowed { expire(command.key, at: new) }
    return .integer(isAllowed ? 1 : 0)
  }

  /// Sets the deadline of a key that exists, or removes the key if the deadline has passed.
  mutating func expire(_ key: [UInt8], at deadline: Int64) {
    if deadline <= clock { remove(key) } else { modifyItem(key) { $0.deadline = deadline } }
  }

  /// Removes the deadline of a key. Returns `false` if it has none.
  mutating func persist(_ key: [UInt8]) -> Bool {
    guard item(key)?.deadline ?? 0 != 0 else { return false }
    modifyItem(key) { $0.deadline = 0 }
    return true
  }

  /// Returns the reply to a command of the `TTL` family.
  func timeToLive(of key: [UInt8], scale: Int64, isRelative: Bool, at now: Int64) -> Reply {
    guard let deadline = lookups.record(item(key))?.deadline else { return .integer(-2) }
    guard deadline != 0 else { return .integer(-1) }
    let milliseconds = isRelative ? max(deadline - now, 0) : deadline
    return .integer(milliseconds / scale + (milliseconds % scale * 2 >= scale ? 1 : 0))
  }
}
