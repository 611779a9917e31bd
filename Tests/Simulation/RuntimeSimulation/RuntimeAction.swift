import LogFormat

/// A fault or an administrative request.
package struct RuntimeAction: Sendable {
  enum Kind: CaseIterable {
    case crash, powerCut, blackout, gracefulRestart
    case isolate, separate, heal, stallLinks, dropConnection, disconnectClients
    case stallLane, fillDisk
    /// These last until the next action of the same kind, and therefore into the liveness phase.
    case setRoundTrip, setWriteLatency
    case transferLeadership, changeMembers, snapshot, compareReplicas
  }

  let kind: Kind
  let time: Duration
  /// The seed that selects the target node and the other details of this action. Each action has
  /// its own seed, so removing an action while shrinking a run does not change the random numbers
  /// that the other actions draw.
  let seed: UInt64
}

extension SplitMix64 {
  mutating func next(below limit: Int) -> Int { Int(next() % UInt64(limit)) }
  mutating func oneIn(_ count: Int) -> Bool { next(below: count) == 0 }
  mutating func pick<Element>(_ choices: [Element]) -> Element {
    choices[next(below: choices.count)]
  }

  /// Returns a random duration below `limit`. Half of the calls use `limit / 100` as the bound
  /// instead, so that consecutive events often fall within one round of replication.
  mutating func delay(below limit: Duration) -> Duration {
    .microseconds(next(below: Int(limit / .microseconds(oneIn(2) ? 100 : 1))))
  }
}
