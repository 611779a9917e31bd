import LogBuffers
import LogFormat
import Logging
import Raft
import RaftLog
import RaftLogTesting
import RaftLogToolSupport
import Synchronization

/// A three-node cluster that runs on one thread with real files and a simulated clock and network.
///
/// The same workload always executes the same sequence of steps.
final class DeterministicCluster<Node: ClusterNode> {
  private let world = SimulatedWorld(seed: 1)
  private let nodes: [(node: Node, host: SimulatedHost)]
  /// The simulated time at which a run is considered stuck, in nanoseconds.
  private static var timeLimit: UInt64 { 3600 * 1_000_000_000 }

  init(in path: String, makeNode: (NodeConfiguration) -> Node) throws {
    let peers = (1...3).map { SimulatedWorld.address(of: $0) }
    nodes = try peers.map { [world] peer in
      var configuration = NodeConfiguration(
        id: peer.id, directory: "\(path)/node\(peer.id)", peers: peers)
      configuration.logger = Logger(label: "logbench") { _ in SwiftLogNoOpLogHandler() }
      let node = makeNode(configuration)
      return (node, try node.prepare { SimulatedHost(peer.id, in: world) })
    }
    for (node, _) in nodes { try node.start() }
  }

  /// Runs the simulation until all requests have completed, calling `betweenSteps` before each
  /// step.
  func runToCompletion(_ counter: WorkloadCounter, _ betweenSteps: () -> Void = {}) throws {
    advance(until: Self.timeLimit) {
      betweenSteps()
      return counter.isDone
    }
    guard counter.isDone else {
      throw BenchmarkError(reason: "the workload did not finish within one hour of simulated time")
    }
  }

  /// Prints the number of messages, thread handoffs and timers, for `CallCounts` to parse.
  ///
  /// These are counted separately because they cost more on a real host than in the simulation.
  func printCounters() throws {
    for kind in SimulatedWorld.CostKind.allCases {
      try StandardOutput.line("\(kind) \(world.count(of: kind))")
    }
  }

  /// Runs the simulation until a leader is elected, and returns the leader.
  func leader() throws -> (node: Node, host: SimulatedHost) {
    let found = Mutex<Int?>(nil)
    while world.now < Self.timeLimit {
      for (i, member) in nodes.enumerated() {
        _ = member.host.execute {
          if member.node.preparedRuntime.leaderTerm != nil { found.withLock { $0 = i } }
        }
      }
      advance(until: world.now + 10_000_000) { false }
      if let leader = found.withLock({ $0 }) { return nodes[leader] }
    }
    throw BenchmarkError(reason: "no leader was elected within one hour of simulated time")
  }

  /// Runs the simulation until `isDone` returns true or the clock reaches `deadline` nanoseconds.
  private func advance(until deadline: UInt64, _ isDone: () -> Bool) {
    while !isDone(), world.step(until: deadline) {}
  }
}

/// Counts the remaining requests of a workload across all clients.
final class WorkloadCounter: Sendable {
  private let remaining: Mutex<(toSend: Int, toComplete: Int)>

  init(_ entries: Int) { remaining = Mutex((entries, entries)) }

  var isDone: Bool { remaining.withLock { $0.toComplete == 0 } }

  /// Reserves one request for the caller to send. Returns `false` if none remain.
  func claimRequest() -> Bool {
    remaining.withLock { remaining in
      guard remaining.toSend > 0 else { return false }
      remaining.toSend -= 1
      return true
    }
  }

  func completeRequest() { remaining.withLock { $0.toComplete -= 1 } }
}

/// A client that proposes its next entry as soon as the previous proposal completes.
///
/// The payload is allocated up front, so that the counts reflect only the cluster's work.
final class ClosedLoopClient: Sendable {
  private let counter: WorkloadCounter
  private let runtime: NodeHandle
  private let payloads: [Bytes]
  /// Whether to wait for the state machine's result rather than only for the commit.
  private let waitsForApply: Bool

  init(
    _ counter: WorkloadCounter, _ node: ReplicatedLog<Bytes>, _ payload: Bytes,
    waitsForApply: Bool
  ) {
    (self.counter, runtime, payloads, self.waitsForApply) = (
      counter, node.preparedRuntime, [payload], waitsForApply
    )
  }

  func sendNext() {
    guard counter.claimRequest() else { return }
    if waitsForApply {
      let waiter = ProposalWaiter<Void> { [self] _ in handleCompletion() }
      unsafe runtime.perform(payloads[0], options: ProposalOptions(), for: waiter)
    } else {
      runtime.submit(payloads, options: ProposalOptions()) { [self] _ in handleCompletion() }
    }
  }

  private func handleCompletion() {
    counter.completeRequest()
    sendNext()
  }
}
