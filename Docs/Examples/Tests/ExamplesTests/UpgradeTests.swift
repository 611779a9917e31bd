import RaftLogTesting
import Testing

/// The first release of the state machine that the embedding guide upgrades.
private struct Tally: StateMachine, Codable {
  enum Command: Codable { case add(Int) }

  var total = 0

  mutating func apply(_ command: Command, context: CommandContext) {
    if case .add(let amount) = command { total += amount }
  }
}

private struct NextTally: StateMachine, Codable {
  enum Command: Codable {
    case add(Int)
    case undo  // Since version 2.
  }

  var total = 0
  var history: [Int]?  // Since version 2.

  static let supportedVersion = 2

  static func requiredVersion(for command: Command) -> Int {
    if case .undo = command { 2 } else { 1 }
  }

  mutating func migrate(to version: Int) {
    if version == 2 { history = [] }
  }

  mutating func apply(_ command: Command, context: CommandContext) {
    switch command {
    case .add(let amount):
      total += amount
      if context.version >= 2 { history?.append(amount) }
    case .undo: total -= history?.popLast() ?? 0
    }
  }
}

@Suite struct UpgradeTests {
  @Test func undoIsAvailableAfterARollingUpgrade() throws {
    let old = try TestCluster { ReplicatedStateMachine(Tally(), codec: .json, configuration: $0) }
    let new = old.withProgram {
      ReplicatedStateMachine(NextTally(), codec: .json, configuration: $0)
    }
    for id in old.nodes {
      try old.perform(.add(1), on: id)
      try new.restart(id)
    }
    try new.perform(.undo)
    #expect(try new.read { $0.total } == 3)
  }
}
