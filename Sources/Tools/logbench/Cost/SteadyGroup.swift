// SteadyGroup: three nodes that do the same each time: one thread, simulated time and network, and real files.
//
// What must always hold: the same number of entries leads to the same steps.

import LogBuffers
import LogFormat
import Logging
import Raft
import RaftLog
import RaftLogTesting
import RaftLogToolSupport
import Synchronization

final class SteadyGroup<Machine: StateMachine> {
  typealias Node = ReplicatedLog<Machine>

  private let world = SimulatedWorld(seed: 1)
  private let nodes: [(node: Node, host: SimulatedHost)]
  /// In nanoseconds since the beginning.
  private static var patience: UInt64 { 3600 * 1_000_000_000 }

  init(in path: String, machine: () -> sending Machine) throws {
    let peers = (1...3).map { SimulatedWorld.address(of: $0) }
    nodes = try peers.map { [world] peer in
      let host = SimulatedHost(peer.id, in: world)
      let settings = ReplicatedLogOptions(
        id: peer.id, path: "\(path)/node\(peer.id)", peers: peers,
        logger: Logger(label: "logbench") { _ in SwiftLogNoOpLogHandler() })
      return (try Node(settings, machine: machine()) { host }, host)
    }
    for (node, _) in nodes { node.begin() }
  }

  /// Goes on until everybody in a crowd has all answers.
  ///
  /// - Parameter goOn: called after whatever happens.
  func serve(_ crowd: WorkloadCounter, _ goOn: () -> Void = {}) throws {
    advance(until: Self.patience) {
      goOn()
      return crowd.isDone
    }
    guard crowd.isDone else { throw ChildError(reason: "the group does not go on") }
  }

  /// Prints what its hosts were asked for: a real one does more for that than is done here.
  func tell() throws {
    for errand in SimulatedWorld.CostKind.allCases {
      try StandardOutput.line("\(errand) \(world.count(of: errand))")
    }
  }

  /// Waits until somebody leads, and whoever does.
  func leader() throws -> (node: Node, host: SimulatedHost) {
    let found = Mutex<Int?>(nil)
    while world.now < Self.patience {
      for (i, member) in nodes.enumerated() {
        member.node.look { status in
          if status?.role == .leader { found.withLock { $0 = i } }
        }
      }
      advance(until: world.now + 10_000_000) { false }
      if let leader = found.withLock({ $0 }) { return nodes[leader] }
    }
    throw ChildError(reason: "no node leads")
  }

  /// Lets time pass; in nanoseconds.
  private func advance(until end: UInt64, _ isDone: () -> Bool) {
    while !isDone(), world.step(until: end) {}
  }
}

/// How many entries are still to be asked for, and how many answers to come.
final class WorkloadCounter: Sendable {
  private let left: Mutex<(toAsk: Int, toCome: Int)>

  init(_ entries: Int) { left = Mutex((entries, entries)) }

  var isDone: Bool { left.withLock { $0.toCome == 0 } }

  func mayAsk() -> Bool {
    left.withLock { left in
      guard left.toAsk > 0 else { return false }
      left.toAsk -= 1
      return true
    }
  }

  func answered() { left.withLock { $0.toCome -= 1 } }
}

/// A program that asks for the next entry when it has an answer. What it asks with was made before: what is counted is the
/// group's.
final class ClosedLoopClient: Sendable {
  private let crowd: WorkloadCounter
  private let node: ReplicatedLog<NoStateMachine>
  private let payloads: [Bytes]
  private let isAwaited: Bool

  init(
    _ crowd: WorkloadCounter, _ node: ReplicatedLog<NoStateMachine>, _ payload: Bytes,
    isAwaited: Bool
  ) {
    (self.crowd, self.node, payloads, self.isAwaited) = (crowd, node, [payload], isAwaited)
  }

  func ask() {
    guard crowd.mayAsk() else { return }
    if isAwaited {
      node.perform(payloads[0]) { [self] _ in answered() }
    } else {
      node.submit(payloads) { [self] _ in answered() }
    }
  }

  private func answered() {
    crowd.answered()
    ask()
  }
}
