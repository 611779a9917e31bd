import LogFormat
import RaftLogTesting

/// The errors of the nodes' wall clocks. Only the clocks of leaders may affect expiry.
final class WallClocks {
  private let oracle: RuntimeOracle
  private var random: SplitMix64
  private let choices: [Int]

  init(_ oracle: RuntimeOracle, _ random: inout SplitMix64) {
    (self.oracle, self.random) = (oracle, random.split())
    choices = random.pick([[0], [0, 30, -30], [0, 0, 0, 2000, -2000]])
  }

  /// Sets the clock of a node that has started. A node keeps its error when it restarts.
  func set(_ host: SimulatedHost, of node: NodeID) {
    if oracle.clockErrors[node] == nil { oracle.clockErrors[node] = random.pick(choices) }
    host.setWallClockError(milliseconds: oracle.clockErrors[node]!)
  }

  /// The simulated time in milliseconds.
  var elapsed: Int { Int(oracle.world.now / 1_000_000) }

  /// The largest difference between the clocks of all leaders so far, in milliseconds.
  var leaderSpread: Int { oracle.leaderClockErrors.count - 1 }

  /// The latest time that the clock of any leader so far shows, in milliseconds since 1970.
  var latestLeaderTime: Int {
    SimulatedHost.wallClockStart + elapsed + oracle.leaderClockErrors.upperBound
  }
}
