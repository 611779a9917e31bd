import Foundation
import RaftLog

/// The in-memory state machine of the embedding guide.
struct Inventory: StateMachine, Codable, Sendable {
  enum Command: Codable {
    case restock(count: Int)
    case reserve(until: Date)
    case expire(now: Date)
  }
  enum Output: Codable, Equatable {
    case done
    case reserved(id: LogIndex)
    case rejected(reason: String)
  }

  var available = 0
  var reservations: [LogIndex: Date] = [:]

  mutating func apply(_ command: Command, context: CommandContext) -> Output {
    switch command {
    case .restock(let count):
      guard (1...1_000_000).contains(count) else { return .rejected(reason: "invalid count") }
      available += count
    case .reserve(let deadline):
      guard available > 0 else { return .rejected(reason: "sold out") }
      available -= 1
      reservations[context.index] = deadline
      return .reserved(id: context.index)
    case .expire(let now):
      let remaining = reservations.filter { $0.value > now }
      available += reservations.count - remaining.count
      reservations = remaining
    }
    return .done
  }
}

extension Inventory {
  func digest() -> StateDigest {
    { [available, reservations] hasher in
      try hasher.combine(available)
      try hasher.combine(unordered: reservations) { hasher, reservation in
        try hasher.combine(reservation.key)
        try hasher.combine(reservation.value.timeIntervalSinceReferenceDate)
      }
    }
  }
}
