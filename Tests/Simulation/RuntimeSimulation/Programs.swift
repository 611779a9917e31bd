import LogFormat
import Raft
import RaftLog
import RaftLogTesting

/// Chooses the supported version of each node whenever it starts, and checks the active version.
///
/// - A node stops because its program is too old only if it went back to that program, or if its
///   removal was requested.
/// - The active version eventually reaches the lowest version of the members.
///
/// `Registers` checks the order of the migrations and the version of each command.
final class Programs: @unchecked Sendable {
  private static let newest = 3

  private var random: SplitMix64
  private let oracle: RuntimeOracle
  /// The time from which nodes keep their programs, in nanoseconds.
  private let end: UInt64
  /// The lowest version that a read may find.
  private(set) var versionMin = 1
  private var versions: [NodeID: (first: Int, current: Int, highest: Int)] = [:]

  init(_ oracle: RuntimeOracle, seed: UInt64, changingUntil end: Duration) {
    (self.oracle, random) = (oracle, SplitMix64(seed: seed))
    self.end = UInt64(end / .nanoseconds(1))
  }

  /// Gives all nodes the same program.
  convenience init(_ oracle: RuntimeOracle, version: Int) {
    self.init(oracle, seed: 0, changingUntil: .zero)
    versionMin = version
    for id in NodeID(1)...9 { versions[id] = (version, version, version) }
  }

  /// Calls `create` with `Registers.supportedVersion` set to the node's next version.
  func start<Node>(_ id: NodeID, _ create: () -> Node) -> Node {
    let first = random.pick([1, 1, 2, Self.newest, Self.newest])
    var node = versions[id] ?? (first, first, first)
    if versions[id] != nil, oracle.world.now < end {
      node.current = min(max(node.current + random.pick([-1, 0, 1, 1, 2]), 1), Self.newest)
    }
    node.highest = max(node.highest, node.current)
    versions[id] = node
    return Registers.$supportedVersion.withValue(node.current, operation: create)
  }

  /// Returns whether a node may fail with `error`. If so, its next program is the newest.
  func excuses(_ error: any Error, of id: NodeID) -> Bool {
    guard "\(error)".contains("upgrade the program"), let node = versions[id],
      node.current < node.highest || oracle.departingNodes.contains(id)
    else { return false }
    oracle.count(.oldProgramStopped)
    versions[id] = (node.first, Self.newest, Self.newest)
    return true
  }

  func checkActiveVersion(of cluster: RuntimeCluster<some Workload>) throws {
    cluster.startTask("activation of the members' lowest version") { [self] in
      while oracle.isPassing {
        if let leader = cluster.lastLeader, let status = try? await cluster.nodes[leader].status(),
          case let members = status.members.compactMap({ versions[$0.id] }),
          status.activeVersion == members.map(\.current).min()
        {
          if members.contains(where: { $0.first < status.activeVersion }) { oracle.count(.upgrade) }
          return
        }
        await cluster.tasks.sleep(for: .milliseconds(100))
      }
    }
    try cluster.waitForTasks()
  }
}
