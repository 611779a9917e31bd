import RaftLog

/// A state machine that counts its commands and throws on the command `fail`.
struct Counter: StateMachine, Codable {
  /// The applied commands, in order.
  private(set) var texts: [String] = []

  var value: Int { texts.count }

  mutating func apply(_ text: String, context: CommandContext) throws -> Int {
    if text == "fail" { throw CounterError() }
    texts.append(text)
    return value
  }
}

struct CounterError: Error {}

extension ReplicatedStateMachine<Counter> {
  convenience init(_ configuration: NodeConfiguration) {
    self.init(Counter(), codec: .json, configuration: configuration)
  }
}
