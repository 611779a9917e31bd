import LogFormat
import Raft
import RaftLog
import RaftLogTesting

/// The cluster, clients and kinds of action that a seed selects.
package struct RuntimePlan: Sendable {
  package enum ClientKind: String, CaseIterable, Sendable {
    case redis, streams, persistent, log
    case inMemory = "in-memory"
  }

  /// A fault under which the cluster must make progress after it has converged.
  enum PersistentFault { case fullDisks, fullDisksAndRestart, slowFollower }

  let nodes: Int
  let persistentFault: PersistentFault?
  let clients: Int
  let clientKind: ClientKind
  let leaderTimeout: Duration
  /// Set if the clients fill the disks.
  let disks: SmallDisks?
  /// Whether the nodes archive to a store that has faults.
  let archives: Bool
  /// The kinds of action that this run may perform: `heal` and about half of the others, chosen at
  /// random. Omitting some kinds exercises the rest more intensively (swarm testing).
  let kinds: [RuntimeAction.Kind]
  private(set) var options = NodeOptions.small

  init(_ random: inout SplitMix64, clientKind: ClientKind?, archives: Bool, hasSmallDisks: Bool) {
    self.archives = archives
    nodes = random.pick([1, 2, 3, 3, 3, 3, 4, 5])
    clients = 2 + random.next(below: 4)
    let randomKind = random.pick([ClientKind.redis, .streams, .inMemory, .persistent, .log])
    let fillingKind: ClientKind = randomKind == .inMemory ? .inMemory : .streams
    self.clientKind = clientKind ?? (hasSmallDisks ? fillingKind : randomKind)
    disks = hasSmallDisks ? SmallDisks(nodes: nodes, &random) : nil
    leaderTimeout = .milliseconds(random.pick([0, 50, 1000]))
    kinds = RuntimeAction.Kind.allCases.filter { $0 == .heal || random.oneIn(2) }
      .filter { $0 != .fillDisk || !hasSmallDisks }
    options.engine.manifestPreallocationBytes = 1 << 10
    options.raft.electionTimeoutMax = .seconds(1)
    options.raft.clockDriftMax = random.pick([nil, 0])
    options.raft.commitDelay = .milliseconds(random.pick([0, 3]))
    options.raft.messageBytesMax = random.pick([300, 1 << 20])
    options.raft.uncommittedBytesMax = random.pick([300, 1 << 20])
    options.raft.tailBytesMax = random.pick([500, 1 << 20])
    options.raft.tailBytesKept = options.raft.tailBytesMax / 8
    options.raft.chunkBytes = 9000
    options.segmentTransferBytesMin = random.pick([0, .max])
    options.scrubCycle = random.pick([nil, .seconds(2)])
    var snapshots = SnapshotPolicy()
    snapshots.entries = random.pick([nil, 10, 40])
    snapshots.entriesKept = random.pick([0, 20])
    snapshots.retryInterval = .milliseconds(100)
    options.snapshots = snapshots
    let faults = [nil, nil, nil, PersistentFault.fullDisks, .fullDisksAndRestart, .slowFollower]
    persistentFault = hasSmallDisks ? nil : random.pick(faults)
    // The headroom must hold a few segments and snapshots, as it does with the default sizes.
    if persistentFault != nil { options.engine.reserveBytes = 96 << 10 }
    var peek = random
    if peek.next() >> 63 == 0 {
      (options.engine.paddingBytesMax, options.engine.repackIdleDelay) = (24 << 10, .seconds(1))
    }
  }

  /// A one-line description for failure reports.
  package var summary: String {
    "\(nodes) nodes; \(clients) \(clientKind) clients; "
      + (archives ? "archive; " : "") + (disks.map { "\($0); " } ?? "")
      + "leader timeout \(leaderTimeout); actions: "
      + kinds.map { "\($0)" }.joined(separator: ", ")
  }
}
