import LogFormat
import LogStorage
import RaftLogTesting

/// Checks the times of the committed entries, and gives a minority of the nodes wrong clocks.
///
/// - Every node applies an entry with the same time.
/// - No entry is ahead of the correct clocks, and the times never decrease.
/// - Unless a clock has been behind, no entry is earlier than the election of its leader.
final class TimeOracle: @unchecked Sendable {
  /// Each change of leader can round the time by a millisecond.
  private static let tolerance = 100
  /// A reading of a peer's clock is late by up to the slowest round trip.
  private static let lag = 1000
  private static let day = 86_400_000

  private let oracle: RuntimeOracle
  private var random: SplitMix64
  /// The current error of each clock that steps by days, in milliseconds.
  private var wrongClocks: [NodeID: Int] = [:]
  private let errorChoices: [Int]
  private var times: [LogIndex: Int] = [:]

  init(_ plan: RuntimePlan, _ oracle: RuntimeOracle, seed: UInt64) {
    (self.oracle, random) = (oracle, SplitMix64(seed: seed))
    errorChoices = random.pick([[0, 30], [0, 30, -30], [30], [-30]]).map { $0 * Self.day }
    // A change of the members can turn a minority into a majority.
    guard !plan.kinds.contains(.changeMembers) else { return }
    let first = random.next(below: plan.nodes)
    for i in 0..<(plan.nodes - 1) / 2 {
      wrongClocks[NodeID((first + i) % plan.nodes + 1)] = random.pick(errorChoices)
    }
    oracle.hasSlowMinority = !wrongClocks.isEmpty && errorChoices.contains { $0 < 0 }
  }

  /// Sets the clock of a node that has started.
  func set(_ host: SimulatedHost, of node: NodeID) {
    if let error = wrongClocks[node] { host.setWallClockError(milliseconds: error) }
  }

  /// Sometimes steps the wrong clocks. `host` returns the current host of a node.
  func stepClocks(_ host: (NodeID) -> SimulatedHost) {
    for node in wrongClocks.keys.sorted() where random.oneIn(3) {
      wrongClocks[node] = random.pick(errorChoices)
      set(host(node), of: node)
    }
  }

  func willApply(_ batches: [StoredBatch]) {
    for stored in batches {
      guard let rows = try? stored.batch.rows() else { continue }
      for index in stored.indices {
        let row = rows[Int(index - stored.batch.header.firstIndex)]
        check(Int(row.time.milliseconds) - SimulatedHost.wallClockStart, of: index, in: row.term)
      }
    }
  }

  private func check(_ time: Int, of index: LogIndex, in term: Term) {
    func fail(_ problem: String) {
      oracle.recordViolation("the time of entry \(index), \(time) ms, \(problem)")
    }
    if let known = times.updateValue(time, forKey: index) {
      if known != time { fail("is \(known) ms on another node") }
      return
    }
    if let leader = oracle.leaders[term], wrongClocks[leader] ?? 0 != 0 {
      oracle.count(.entryFromWrongClock)
    }
    if time > -Self.day { oracle.hasReachedCorrectTime = true }
    let (slowest, fastest) = (oracle.clockErrorRange.lowerBound, oracle.clockErrorRange.upperBound)
    if time > Int(oracle.world.now / 1_000_000) + fastest + Self.tolerance {
      fail("is in the future")
    }
    if let previous = times[index - 1], time < previous, fastest - slowest < 500 {
      fail("is before that of the previous entry, \(previous) ms")
    }
    guard !oracle.hasSlowMinority, let election = oracle.electionTimes[term] else { return }
    if time < Int(election / 1_000_000) + slowest - Self.lag {
      fail("is before its leader's election")
    }
  }
}
