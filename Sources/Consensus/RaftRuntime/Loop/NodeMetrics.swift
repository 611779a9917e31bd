package import CoreMetrics
package import LogFormat
import LogRecovery
import Raft
import RaftNode

/// A node's swift-metrics instruments. They are write-only and never affect the node's behavior.
struct NodeMetrics {
  private let term: Gauge
  private let electionTimeout: Gauge
  private let isLeader: Gauge
  private let hasLeader: Gauge
  let isReady: Gauge
  let differingReplicas: Gauge
  private let indices: [(gauge: Gauge, value: (Status) -> LogIndex)]
  private let diskBytes: Gauge
  private let paddingBytes: Gauge
  private let repackedBytes: Counter
  private var lastRepackedBytes = 0
  private let isDiskFull: Gauge
  private let space: (capacity: Gauge, live: Gauge, threshold: Gauge)
  private let segments: Gauge
  private let unrepairedFiles: Gauge
  private let hasLossRecord: Gauge
  private let leaderChanges: Counter
  /// The number of files that were found to be corrupt.
  let corruptFiles: Counter
  let repairedFiles: Counter
  let scrubbedBytes: Counter
  /// The number of times that a follower restarted without entries that it had acknowledged.
  let followerLosses: Counter
  /// The gauges that a leader keeps for each follower: how many entries the follower is behind, and
  /// the progress of any file transfer to it.
  private struct PeerGauges {
    var lag: Gauge
    var receivedBytes: Gauge
    var totalBytes: Gauge
  }

  private var peers: [NodeID: PeerGauges] = [:]
  private var clockOffsets: [NodeID: Gauge] = [:]
  private let factory: any MetricsFactory
  private let nodeDimension: (String, String)
  /// The duration of each disk job on the writer lane, including any sync.
  let writeDuration: Timer
  /// The time taken to read and apply each batch of entries.
  let applyDuration: Timer

  init(_ id: NodeID, _ factory: any MetricsFactory) {
    let node = ("node", "\(id)")
    func gauge(_ label: String, _ dimensions: [(String, String)] = []) -> Gauge {
      Gauge(label: "raftlog.\(label)", dimensions: [node] + dimensions, factory: factory)
    }
    self.nodeDimension = node
    self.factory = factory
    term = gauge("term")
    electionTimeout = gauge("election_timeout_seconds")
    isLeader = gauge("is_leader")
    hasLeader = gauge("has_leader")
    isReady = gauge("ready")
    isReady.record(0)
    differingReplicas = gauge("differing_replicas")
    differingReplicas.record(0)
    indices = [
      (gauge("index", [("kind", "first")]), { $0.compacted + 1 }),
      (gauge("index", [("kind", "durable")]), { $0.durable }),
      (gauge("index", [("kind", "commit")]), { $0.commit }),
      (gauge("index", [("kind", "applied")]), { $0.applied }),
      (gauge("index", [("kind", "last")]), { $0.last.index }),
    ]
    diskBytes = gauge("disk_bytes")
    paddingBytes = gauge("padding_bytes")
    repackedBytes = Counter(label: "raftlog.repacked_bytes", dimensions: [node], factory: factory)
    isDiskFull = gauge("disk_full")
    space = (
      gauge("space_capacity_bytes"), gauge("space_live_bytes"), gauge("space_threshold_bytes")
    )
    segments = gauge("segments")
    unrepairedFiles = gauge("unrepaired_files")
    hasLossRecord = gauge("has_loss_record")
    leaderChanges = Counter(label: "raftlog.leader_changes", dimensions: [node], factory: factory)
    corruptFiles = Counter(label: "raftlog.corrupt_files", dimensions: [node], factory: factory)
    repairedFiles = Counter(label: "raftlog.repaired_files", dimensions: [node], factory: factory)
    scrubbedBytes = Counter(label: "raftlog.scrubbed_bytes", dimensions: [node], factory: factory)
    followerLosses = Counter(label: "raftlog.follower_losses", dimensions: [node], factory: factory)
    writeDuration = Timer(label: "raftlog.write", dimensions: [node], factory: factory)
    applyDuration = Timer(label: "raftlog.apply", dimensions: [node], factory: factory)
  }

  func leaderChanged() { leaderChanges.increment() }

  func countFinding(_ verdict: Verdict) {
    let dimensions = [nodeDimension, ("verdict", verdict.rawValue)]
    Counter(label: "raftlog.recovery_findings", dimensions: dimensions, factory: factory)
      .increment()
  }

  mutating func record(_ status: Status, _ storage: StorageStatus) {
    term.record(status.hardState.term)
    electionTimeout.record(status.electionTimeout / .seconds(1))
    isLeader.record(status.role == .leader ? 1 : 0)
    hasLeader.record(status.leader == nil ? 0 : 1)
    for (gauge, value) in indices { gauge.record(value(status)) }
    diskBytes.record(storage.bytes)
    paddingBytes.record(storage.paddingBytes)
    repackedBytes.increment(by: max(0, storage.repackedBytes - lastRepackedBytes))
    lastRepackedBytes = storage.repackedBytes
    isDiskFull.record(storage.isDiskFull ? 1 : 0)
    space.capacity.record(storage.capacityBytes ?? 0)
    space.live.record(storage.liveBytes)
    space.threshold.record(storage.thresholdBytes ?? 0)
    segments.record(storage.segments.count)
    unrepairedFiles.record(storage.unrepairedFileCount)
    hasLossRecord.record(status.lossRecord == nil ? 0 : 1)
    for (id, peer) in peers where !status.peers.contains(where: { $0.id == id }) {
      for gauge in [peer.lag, peer.receivedBytes, peer.totalBytes] { gauge.destroy() }
      peers[id] = nil
    }
    for peer in status.peers {
      let gauges = peers[peer.id] ?? gauges(for: peer.id)
      peers[peer.id] = gauges
      gauges.lag.record(status.last.index - min(peer.match, status.last.index))
      gauges.receivedBytes.record(peer.transfer?.received ?? 0)
      gauges.totalBytes.record(peer.transfer?.bytes ?? 0)
    }
  }

  mutating func record(clockSkews skews: [NodeID: Duration]) {
    for peer in clockOffsets.keys where skews[peer] == nil {
      clockOffsets.removeValue(forKey: peer)?.destroy()
    }
    for (peer, skew) in skews {
      let gauge = clockOffsets[peer] ?? gauge("peer_clock_offset_seconds", of: peer)
      clockOffsets[peer] = gauge
      gauge.record(skew / .seconds(1))
    }
  }

  private func gauges(for peer: NodeID) -> PeerGauges {
    PeerGauges(
      lag: gauge("peer_lag", of: peer),
      receivedBytes: gauge("peer_file_bytes", of: peer, [("kind", "received")]),
      totalBytes: gauge("peer_file_bytes", of: peer, [("kind", "total")]))
  }

  private func gauge(_ label: String, of peer: NodeID, _ dimensions: [(String, String)] = [])
    -> Gauge
  {
    Gauge(
      label: "raftlog.\(label)", dimensions: [nodeDimension, ("peer", "\(peer)")] + dimensions,
      factory: factory)
  }
}

/// Counts the entries that were proposed through this node, by outcome. Thread-safe.
package struct ProposalMetrics: Sendable {
  private let proposals: Counter
  private let rejections: Counter
  private let unknownOutcomes: Counter

  package init(_ id: NodeID, _ factory: any MetricsFactory) {
    func counter(_ label: String) -> Counter {
      Counter(label: "raftlog.\(label)", dimensions: [("node", "\(id)")], factory: factory)
    }
    proposals = counter("proposals")
    rejections = counter("proposals_rejected")
    unknownOutcomes = counter("unknown_outcomes")
  }

  func record(_ outcome: RequestOutcome, entries: Int) {
    proposals.increment(by: entries)
    switch outcome {
    case .done: break
    case .rejected: rejections.increment(by: entries)
    case .unknown: unknownOutcomes.increment(by: entries)
    }
  }
}

extension Timer {
  func record(_ duration: Duration) { recordNanoseconds(duration.totalNanoseconds) }
}
