// ClusterPlan: how the group of a seed is made, and what goes wrong in its world, how often (swarm testing,
// Groce et al.): each seed leaves some faults out, so that others are met alone and often.
//
// What must always hold: the seed alone decides.

import LogFormat
import LogStorage
import Raft
import RaftNode

/// A kind of fault. What is counted of each is what it did, not how often it was tried.
package enum ClusterFault: String, Sendable, CaseIterable {
  case loss = "messages lost"
  case duplication = "messages delivered twice"
  case reordering = "messages overtaken"
  case corruption = "messages damaged, and refused"
  case partition = "messages lost to partitions"
  case lateVote = "votes late or lost"
  case forcedElection = "elections forced"
  case clog = "messages late by clogged links"
  case pause = "events late by pauses"
  case crash = "processes killed with writes under way"
  case powerCut = "sectors lost to power cuts"
  case garbage = "power cuts that left garbage"
  case wipe = "entries lost to wiped disks"
  case clockRate = "deadlines moved by clocks"
  case jump = "deadlines that clocks jumped over, or back from"
  case slowDisk = "writes late by slow disks"
  case failedWrite = "nodes stopped by failed writes"
  case failedSync = "nodes stopped by failed syncs"
  case failedRead = "reads that failed"
  case cutWrite = "writes cut short"
  case cutOpening = "openings cut short"
  case fullDisk = "calls that failed on full disks"
  case rot = "sectors that went bad, and were missed"
}

package struct ClusterPlan: Sendable {
  package let nodes: Int
  package let spares: Int
  private let options: NodeOptions
  /// Two bits a node where some ask before they campaign, or step down without a majority, and others do not; nil where all
  /// are alike.
  private let mixture: UInt64?
  /// Of a thousand messages.
  let losses: UInt64
  let duplicates: UInt64
  let corruptions: UInt64
  /// The longest way of a message, in microseconds.
  let delayMax: UInt64
  /// How fast the clocks of the nodes go, in thousandths.
  let clockRates: [UInt64]
  /// Relative frequencies, in the order of `ClusterAction.Kind`.
  let weights: [UInt64]
  /// The mean time between actions, in microseconds.
  let actionEvery: UInt64
  /// True if only a quorum is healed in the end, and the rest stays away.
  let leavesMinorityAway: Bool
  /// True if no leader is heard for long: each new one falls silent soon, and the last one is back. This way
  /// entries get around that are replaced later (figure 8).
  let silencesLeaders: Bool
  /// True if nodes die while they open their directories.
  let cutsOpenings: Bool
  /// Each node takes a snapshot after so many entries, at the same ones as the others; 0 for never.
  let snapshotEvery: UInt64

  init(_ random: inout SplitMix64) {
    nodes = Int(1 + random.next() % 7)
    spares = Int(random.next() % 3)
    var options = NodeOptions()
    options.engine = StorageExplorer.tinyOptions(&random)
    options.engine.syncMode = .always
    options.engine.entryBytesMax = 6 << 10
    options.raft = Self.protocolOptions(&random)
    options.snapshots = Self.snapshots(&random)
    silencesLeaders = random.next() % 8 == 0
    if silencesLeaders {
      // An entry of an earlier term comes alone, not together with one of its leader's own.
      options.raft.messageBytesMax = 1
      options.raft.inflightMessagesMax = 1
    }
    mixture = random.next() % 4 == 0 ? random.next() : nil
    func sometimes(_ most: UInt64, _ random: inout SplitMix64) -> UInt64 {
      random.next() % 2 == 0 ? 0 : 1 + random.next() % most
    }
    losses = sometimes(100, &random)
    duplicates = sometimes(100, &random)
    corruptions = sometimes(20, &random)
    delayMax = [500, 5000, 40_000][Int(random.next() % 3)]
    let drifts = random.next() % 3 == 0
    clockRates = (0..<nodes + spares).map { _ in drifts ? 700 + random.next() % 600 : 1000 }
    // A small group takes fewer steps for a request. With as few requests as the others it would spend its
    // history on starting anew.
    let requests: UInt64 = nodes == 1 ? 6 : nodes == 2 ? 2 : 1
    weights = ClusterAction.Kind.allCases.map { kind in
      if kind.isFault { return sometimes(kind.weight, &random) }
      return (1 + random.next() % kind.weight) * (kind.isRequest ? requests : 1)
    }
    actionEvery = [2000, 8000, 20_000][Int(random.next() % 3)]
    leavesMinorityAway = random.next() % 3 == 0
    cutsOpenings = random.next() % 2 == 0
    snapshotEvery = random.next() % 2 == 0 ? 0 : 5 + random.next() % 40
    options.scrubCycle = [nil, .seconds(1), .seconds(60)][Int(random.next() % 3)]
    options.shippedBytesMin = [0, 20_000, .max][Int(random.next() % 3)]
    // Chunks overtake each other here, and each time the rest begins anew: a whole log is sent in fewer of them.
    if options.shippedBytesMin < .max { options.raft.chunkBytes = 9000 }
    // Leases hold where clocks keep to what was said of them.
    let jumps = weights[ClusterAction.Kind.allCases.firstIndex(of: .jump)!] > 0
    if !jumps, random.next() % 2 == 0, options.raft.checkQuorum {
      options.raft.clockDriftMax = drifts ? 900 : 0
    }
    self.options = options
  }

  func options(of id: NodeID) -> NodeOptions {
    guard let mixture else { return options }
    var options = options
    options.raft.preVote = mixture >> (2 * id) & 1 == 0
    options.raft.checkQuorum = mixture >> (2 * id + 1) & 1 == 0
    if !options.raft.checkQuorum { options.raft.clockDriftMax = nil }
    return options
  }

  private static func snapshots(_ random: inout SplitMix64) -> SnapshotPolicy {
    var policy = SnapshotPolicy()
    policy.logBytes = [nil, 10_000, 100_000][Int(random.next() % 3)]
    policy.entries = [nil, 5 + random.next() % 40][Int(random.next() % 2)]
    policy.pause = .milliseconds(100)
    policy.entriesKept = [0, 5, 10_000][Int(random.next() % 3)]
    policy.bytesKept = [0, 50_000, 1 << 30][Int(random.next() % 3)]
    return policy
  }

  private static func protocolOptions(_ random: inout SplitMix64) -> RaftOptions {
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

  /// The kinds that a shrunk history names.
  package var words: String {
    let actions = zip(ClusterAction.Kind.allCases, weights).filter { $0.1 > 0 }.map {
      "\($0.0) \($0.1)"
    }
    return
      "\(nodes) nodes, \(spares) spares; of 1000 messages \(losses) lost, \(duplicates) twice, "
      + "\(corruptions) damaged; delays up to \(delayMax) us; clocks \(clockRates); "
      + "\(mixture == nil ? "" : "each with its own pre-vote and check-quorum; ")"
      + "\(cutsOpenings ? "openings cut short; " : "")"
      + "\(silencesLeaders ? "leaders that fall silent; " : "")"
      + "\(leavesMinorityAway ? "a minority without peace; " : "")"
      + actions.joined(separator: ", ")
  }
}
