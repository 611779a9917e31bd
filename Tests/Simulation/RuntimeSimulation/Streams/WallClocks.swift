import LogFormat
import RaftLogTesting

/// Small errors of any number of wall clocks. `TimeOracle` adds large ones, which must have no effect.
final class WallClocks {
  /// The precision with which a node reads the clock of another, in milliseconds.
  private static let error = 2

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

  /// How much further than the simulated time the log's time can advance, in milliseconds.
  var spread: Int {
    oracle.clockErrorRange.count - 1 + Self.error
      + (oracle.hasSlowMinority ? elapsed : oracle.messageDelayMax)
  }

  /// The latest time that an entry can have, in milliseconds since 1970.
  var latestTime: Int {
    SimulatedHost.wallClockStart + elapsed + oracle.clockErrorRange.upperBound + Self.error
  }
}
