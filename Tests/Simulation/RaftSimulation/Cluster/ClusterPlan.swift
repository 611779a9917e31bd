import LogFormat
import LogStorage
import Raft
import RaftNode

/// An effect of an injected fault. Reports count effects rather than injection attempts.
package enum ClusterFault: String, SimulationEvent, CaseIterable {
  case loss = "messages lost"
  case duplication = "messages duplicated"
  case reordering = "messages reordered"
  case corruption = "corrupt messages rejected"
  case partition = "messages lost to partitions"
  case lateVote = "election messages delayed or lost"
  case forcedElection = "elections caused by faults"
  case stalledLink = "messages delayed by stalled links"
  case pause = "events delayed by process pauses"
  case crash = "process crashes during a write"
  case powerLoss = "sectors lost to power failures"
  case garbage = "power failures that left garbage"
  case wipe = "entries lost to wiped disks"
  case clockDrift = "timers shifted by clock drift"
  case clockJump = "timers affected by clock jumps"
  case slowDisk = "I/O operations delayed by slow disks"
  case failedWrite = "nodes halted by failed writes"
  case failedSync = "nodes halted by failed syncs"
  case failedRead = "failed disk reads"
  case shortWrite = "short writes"
  case interruptedRecovery = "interrupted recoveries"
  case fullDisk = "disk-full errors"
  case bitFlip = "bits flipped on disk"
  case garbageBlock = "blocks overwritten with garbage"
  case zeroedData = "blocks, tails and files zeroed"
  case staleData = "stale blocks and files"
  case misdirectedBlock = "misdirected blocks"
  case truncatedFile = "files truncated"
  case deletedFile = "files deleted"
}

/// The cluster size, node options and fault rates derived from a seed.
///
/// Each seed disables a random subset of faults so that the others are tested more intensively
/// (Groce et al., "Swarm Testing").
package struct ClusterPlan: Sendable {
  /// The behavior of a state machine that retains entries.
  struct Retention {
    /// One proposal in this many is a trim.
    let trimEvery: UInt64
    /// A trim keeps fewer entries than this.
    let entriesKeptMax: UInt64
  }

  /// The number of initial members.
  package let nodes: Int
  /// The number of nodes that start outside the cluster and may be added later.
  package let standbyNodes: Int
  private let options: NodeOptions
  /// Per-node election options, or `nil` if all nodes use the same options. If set, bit `2 * id`
  /// disables pre-vote on node `id`, and bit `2 * id + 1` disables check-quorum.
  private let electionOptionBits: UInt64?
  let lossesPerThousand: UInt64
  let duplicatesPerThousand: UInt64
  let corruptionsPerThousand: UInt64
  /// The maximum random message delay, in microseconds.
  let delayMax: UInt64
  /// Each node's clock speed in thousandths, where 1000 means no drift.
  let clockRates: [UInt64]
  /// The relative frequency of each `ClusterAction.Kind`, in declaration order.
  let weights: [UInt64]
  /// The mean time between actions, in microseconds.
  let actionInterval: UInt64
  /// Whether a minority of the voters stays faulty during the liveness phase.
  let hasFaultyMinority: Bool
  /// Whether the simulator heals the network after each election, lets the new leader send a few
  /// messages, and then drops the leader's further messages. This produces partially replicated
  /// entries that are later overwritten (Raft paper, figure 8).
  let silencesLeaders: Bool
  /// Whether nodes may crash during recovery.
  let interruptsRecovery: Bool
  /// The step from which damage may cause data loss on a quorum or destroy all copies of an entry,
  /// if any. The cluster must then remain safe, but may need an operator, so this starts late.
  let quorumDamageStep: Int?
  /// Every node takes a snapshot when its applied index is a multiple of this value. Zero disables
  /// these snapshots.
  let snapshotEvery: UInt64
  /// How the state machine retains entries, or `nil` if it retains none.
  let retention: Retention?

  init(_ random: inout SplitMix64) {
    nodes = Int(1 + random.next() % 7)
    standbyNodes = Int(random.next() % 3)
    var options = NodeOptions()
    options.engine = StorageExplorer.tinyOptions(&random)
    options.engine.syncMode = .always
    options.engine.entryBytesMax = 6 << 10
    if random.next() % 4 == 0 {
      // Leave room for intact frames on both sides of a damaged one.
      (options.engine.segmentBytes, options.engine.initialSegmentBytes) = (64 << 10, 64 << 10)
    }
    // Segments hold only a few frames, so the watermark needs a short interval to keep up with
    // them.
    options.engine.watermarkInterval = .milliseconds([2, 20, 100][Int(random.next() % 3)])
    options.raft = Self.randomRaftOptions(&random)
    options.snapshots = Self.randomSnapshotPolicy(&random)
    silencesLeaders = random.next() % 8 == 0
    if silencesLeaders {
      // Replicate entries from earlier terms separately from the new leader's own entries.
      options.raft.messageBytesMax = 1
      options.raft.inflightMessagesMax = 1
    }
    electionOptionBits = random.next() % 4 == 0 ? random.next() : nil
    func randomRate(_ limit: UInt64, _ random: inout SplitMix64) -> UInt64 {
      random.next() % 2 == 0 ? 0 : 1 + random.next() % limit
    }
    lossesPerThousand = randomRate(100, &random)
    duplicatesPerThousand = randomRate(100, &random)
    corruptionsPerThousand = randomRate(20, &random)
    delayMax = [500, 5000, 40_000][Int(random.next() % 3)]
    let hasDrift = random.next() % 3 == 0
    clockRates = (0..<nodes + standbyNodes).map { _ in hasDrift ? 700 + random.next() % 600 : 1000 }
    // Send more requests to a small cluster. Each request takes fewer steps there, so restarts
    // would otherwise dominate the run.
    let requestFactor: UInt64 = nodes == 1 ? 6 : nodes == 2 ? 2 : 1
    weights = ClusterAction.Kind.allCases.map { kind in
      if kind.isFault { return randomRate(kind.weight, &random) }
      return (1 + random.next() % kind.weight) * (kind.isRequest ? requestFactor : 1)
    }
    actionInterval = [2000, 8000, 20_000][Int(random.next() % 3)]
    hasFaultyMinority = random.next() % 3 == 0
    interruptsRecovery = random.next() % 2 == 0
    quorumDamageStep = random.next() % 3 == 0 ? 3000 + Int(random.next() % 2000) : nil
    snapshotEvery = random.next() % 2 == 0 ? 0 : 5 + random.next() % 40
    options.scrubCycle = [nil, .seconds(1), .seconds(60)][Int(random.next() % 3)]
    options.segmentTransferBytesMin = [0, 20_000, .max][Int(random.next() % 3)]
    // Each reordered chunk causes a retransmission, so use fewer, larger chunks for segment
    // transfers.
    if options.segmentTransferBytesMin < .max { options.raft.chunkBytes = 9000 }
    // Leases are safe only if clocks never jump and their drift stays within the configured bound.
    let hasClockJumps = weights[ClusterAction.Kind.allCases.firstIndex(of: .clockJump)!] > 0
    if !hasClockJumps, random.next() % 2 == 0, options.raft.checkQuorum {
      options.raft.clockDriftMax = hasDrift ? 900 : 0
    }
    self.options = options
    let retention = Retention(
      trimEvery: [3, 10, 40][Int(random.next() % 3)],
      entriesKeptMax: [8, 30, 100][Int(random.next() % 3)])
    self.retention = random.next() % 5 < 2 ? retention : nil
  }

  func options(of id: NodeID) -> NodeOptions {
    guard let electionOptionBits else { return options }
    var options = options
    options.raft.preVote = electionOptionBits >> (2 * id) & 1 == 0
    options.raft.checkQuorum = electionOptionBits >> (2 * id + 1) & 1 == 0
    if !options.raft.checkQuorum { options.raft.clockDriftMax = nil }
    return options
  }

  /// Returns the options for one boot. If the election options are mixed, each boot has its own
  /// election timeout, which must not invalidate the leases that earlier boots have granted.
  func bootOptions(of id: NodeID, _ random: inout SplitMix64) -> NodeOptions {
    var options = options(of: id)
    guard electionOptionBits != nil else { return options }
    options.raft.electionTimeout = .milliseconds([60, 150, 400][Int(random.next() % 3)])
    return options
  }

  private static func randomSnapshotPolicy(_ random: inout SplitMix64) -> SnapshotPolicy {
    var policy = SnapshotPolicy()
    policy.logBytes = [nil, 10_000, 100_000][Int(random.next() % 3)]
    policy.entries = [nil, 5 + random.next() % 40][Int(random.next() % 2)]
    policy.retryInterval = .milliseconds(100)
    policy.entriesKept = [0, 5, 10_000][Int(random.next() % 3)]
    policy.bytesKept = [0, 50_000, 1 << 30][Int(random.next() % 3)]
    return policy
  }

  private static func randomRaftOptions(_ random: inout SplitMix64) -> RaftOptions {
    var options = RaftOptions()
    options.electionTimeoutMax = .seconds(2)
    options.preVote = random.next() % 4 != 0
    options.checkQuorum = random.next() % 4 != 0
    options.messageBytesMax = [300, 5000, 1 << 20][Int(random.next() % 3)]
    options.inflightMessagesMax = [1, 4, 256][Int(random.next() % 3)]
    options.inflightBytesMax = [500, 20_000, 8 << 20][Int(random.next() % 3)]
    options.uncommittedBytesMax = [8000, 64 << 20][Int(random.next() % 2)]
    options.tailBytesMax = [1, 5000, 16 << 20][Int(random.next() % 3)]
    options.tailBytesKept = options.tailBytesMax / 8
    options.chunkBytes = 700
    options.chunksMax = 1 + Int(random.next() % 3)
    options.waitingReadsMax = [2, 100][Int(random.next() % 2)]
    options.commitDelay = .milliseconds([0, 3, 30][options.chunksMax - 1])
    return options
  }

  /// A one-line description for failure reports.
  package var summary: String {
    let actions = zip(ClusterAction.Kind.allCases, weights).filter { $0.1 > 0 }.map {
      "\($0.0) \($0.1)"
    }
    return
      "\(nodes) nodes, \(standbyNodes) standby; per 1000 messages: \(lossesPerThousand) lost, "
      + "\(duplicatesPerThousand) duplicated, \(corruptionsPerThousand) corrupted; "
      + "delays up to \(delayMax) us; clock rates \(clockRates); "
      + "\(electionOptionBits == nil ? "" : "mixed timeouts, pre-vote and check-quorum; ")"
      + "\(interruptsRecovery ? "crashes during recovery; " : "")"
      + "\(quorumDamageStep == nil ? "" : "damage to a quorum; ")"
      + "\(retention == nil ? "" : "retained entries; ")"
      + "\(silencesLeaders ? "new leaders silenced; " : "")"
      + "\(hasFaultyMinority ? "permanently faulty minority; " : "")action weights: "
      + actions.joined(separator: ", ")
  }
}
