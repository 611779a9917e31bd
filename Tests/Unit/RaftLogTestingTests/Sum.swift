import RaftLogTesting

struct Sum: StateMachine, Codable {
  private(set) var value = 0

  mutating func apply(_ amount: Int, context: CommandContext) -> Int {
    value += amount
    return value
  }

  static func node(_ configuration: NodeConfiguration) -> ReplicatedStateMachine<Sum> {
    ReplicatedStateMachine(Sum(), codec: .json, configuration: configuration)
  }
}

typealias SumCluster = TestCluster<ReplicatedStateMachine<Sum>>
