import RESPCodec

/// A `SCAN` or `KEYS` command.
///
/// A scan visits the keys from the newest to the oldest, and its cursor is a serial number. It
/// returns each key that exists throughout exactly once, and can continue on another node.
package struct KeyScan: Hashable, Sendable {
  fileprivate var cursor: UInt64 = 0
  fileprivate var pattern: [UInt8]?
  fileprivate var typeName: String?
  /// The number of keys to examine, or `nil` for `KEYS`.
  fileprivate var count: Int?

  init(keysMatching pattern: [UInt8]) { self.pattern = pattern }

  init(_ arguments: inout Arguments) throws(CommandError) {
    let text = arguments.next()
    guard let cursor = UInt64(text.quoted), text.count <= StreamID.digitsMax else {
      throw CommandError("ERR invalid cursor")
    }
    (self.cursor, count) = (cursor, 10)
    while !arguments.isAtEnd {
      if arguments.consumeOption("COUNT") {
        count = Int(try arguments.nextInteger())
        guard count! > 0 else { throw .syntax }
      } else if arguments.consumeOption("MATCH") {
        pattern = arguments.next()
      } else if arguments.consumeOption("TYPE") {
        typeName = arguments.next().lowercasedString
      } else {
        throw .syntax
      }
    }
  }
}

extension Keyspace {
  /// The work that one command may spend on matching, because other slow reads wait for it.
  private static let matchStepsMax = 200_000_000
  /// The steps of matching, and the bytes of a key, that count as one step of a `ReadBudget`.
  private static let matchStepsPerStep = 128

  func execute(_ scan: KeyScan, _ budget: inout ReadBudget) throws(CommandError) -> Reply {
    var (keys, examined, cursor, steps) = ([Reply](), 0, scan.cursor, Self.matchStepsMax)
    var isComplete = true
    for (serial, key) in keysBySerial.descending(before: cursor == 0 ? .max : cursor) {
      if examined == scan.count || budget.bytes <= 0 {
        isComplete = false
        break
      }
      (examined, cursor, steps) = (examined + 1, serial, steps - 8)
      let allowance = min(steps, budget.elementsMax(perStep: Self.matchStepsPerStep))
      var unused = allowance
      let isMatch = scan.pattern.map { key.matches(glob: $0, steps: &unused) } ?? true
      steps -= allowance - unused
      try budget.spend(steps: 1 + (key.count + allowance - unused) / Self.matchStepsPerStep)
      guard steps > 0 else {
        throw .tooLarge("matching the keys takes too long; use SCAN with a lower COUNT")
      }
      guard isMatch, let type = self[key]?.typeName, type == scan.typeName ?? type else { continue }
      keys.append(.bulk(key))
      budget.bytes -= key.count + 16
    }
    budget.bytes -= (Self.matchStepsMax - steps) / 2
    if scan.count != nil { return .array([.bulk(isComplete ? "0" : "\(cursor)"), .array(keys)]) }
    guard isComplete else {
      throw .tooLarge("the keys exceed \(replyBytesMax) bytes; use SCAN instead of KEYS")
    }
    return .array(keys)
  }
}
