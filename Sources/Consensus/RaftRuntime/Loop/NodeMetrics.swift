package import CoreMetrics
package import LogFormat
import Raft
import RaftNode

/// A node's swift-metrics instruments. The node never reads them, so they cannot affect it.
struct NodeMetrics {
  private let term: Gauge
  private let isLeader: Gauge
  private let hasLeader: Gauge
  private let indices: [(gauge: Gauge, value: (Status) -> LogIndex)]
  private let diskBytes: Gauge
  private let segments: Gauge
  private let terms: Counter
  /// The number of segments and snapshots that were found to be corrupt.
  let damages: Counter
  let heals: Counter
  let scrubs: Counter
  /// A follower's lag in entries and the progress of its file transfer. Only the leader has these.
  private struct Peer {
    var lag: Gauge
    var arrived: Gauge
    var whole: Gauge
  }

  private var peers: [NodeID: Peer] = [:]
  private let factory: any MetricsFactory
  private let node: (String, String)
  /// The duration of each writer job, including its sync.
  let writes: Timer
  /// The time taken to read and apply each batch of entries.
  let applies: Timer

  init(_ id: NodeID, _ factory: any MetricsFactory) {
    let node = ("node", "\(id)")
    func gauge(_ label: String, _ dimensions: [(String, String)] = []) -> Gauge {
      Gauge(label: "raftlog.\(label)", dimensions: [node] + dimensions, factory: factory)
    }
    self.node = node
    self.factory = factory
    term = gauge("term")
    isLeader = gauge("is_leader")
    hasLeader = gauge("has_leader")
    indices = [
      (gauge("index", [("kind", "first")]), { $0.compacted + 1 }),
      (gauge("index", [("kind", "durable")]), { $0.durable }),
      (gauge("index", [("kind", "commit")]), { $0.commit }),
      (gauge("index", [("kind", "applied")]), { $0.applied }),
      (gauge("index", [("kind", "last")]), { $0.last.index }),
    ]
    diskBytes = gauge("disk_bytes")
    segments = gauge("segments")
    terms = Counter(label: "raftlog.leader_changes", dimensions: [node], factory: factory)
    damages = Counter(label: "raftlog.corrupt_files", dimensions: [node], factory: factory)
    heals = Counter(label: "raftlog.repaired_files", dimensions: [node], factory: factory)
    scrubs = Counter(label: "raftlog.scrubbed_bytes", dimensions: [node], factory: factory)
    writes = Timer(label: "raftlog.write", dimensions: [node], factory: factory)
    applies = Timer(label: "raftlog.apply", dimensions: [node], factory: factory)
  }

  func leaderChanged() { terms.increment() }

  mutating func record(_ status: Status, _ storage: StorageStatus) {
    term.record(status.hardState.term)
    isLeader.record(status.role == .leader ? 1 : 0)
    hasLeader.record(status.leader == nil ? 0 : 1)
    for (gauge, value) in indices { gauge.record(value(status)) }
    diskBytes.record(storage.bytes)
    segments.record(storage.segments.count)
    for (id, peer) in peers where !status.peers.contains(where: { $0.id == id }) {
      for gauge in [peer.lag, peer.arrived, peer.whole] { gauge.destroy() }
      peers[id] = nil
    }
    for peer in status.peers {
      let gauges = peers[peer.id] ?? gauges(for: peer.id)
      peers[peer.id] = gauges
      gauges.lag.record(status.last.index - min(peer.match, status.last.index))
      gauges.arrived.record(peer.transfer?.received ?? 0)
      gauges.whole.record(peer.transfer?.bytes ?? 0)
    }
  }

  private func gauges(for peer: NodeID) -> Peer {
    func gauge(_ label: String, _ dimensions: [(String, String)] = []) -> Gauge {
      Gauge(
        label: "raftlog.\(label)", dimensions: [node, ("peer", "\(peer)")] + dimensions, factory: factory)
    }
    return Peer(
      lag: gauge("peer_lag"), arrived: gauge("peer_file_bytes", [("kind", "received")]),
      whole: gauge("peer_file_bytes", [("kind", "total")]))
  }
}

/// Counts the entries that were proposed through this node, by outcome. Thread-safe.
package struct ProposalCounts: Sendable {
  private let proposals: Counter
  private let refusals: Counter
  private let unknownOutcomes: Counter

  package init(_ id: NodeID, _ factory: any MetricsFactory) {
    func counter(_ label: String) -> Counter {
      Counter(label: "raftlog.\(label)", dimensions: [("node", "\(id)")], factory: factory)
    }
    proposals = counter("proposals")
    refusals = counter("proposals_rejected")
    unknownOutcomes = counter("unknown_outcomes")
  }

  func count(_ outcome: RequestOutcome, of entries: Int) {
    proposals.increment(by: entries)
    switch outcome {
    case .done: break
    case .rejected: refusals.increment(by: entries)
    case .unknown: unknownOutcomes.increment(by: entries)
    }
  }
}

extension Timer {
  func record(_ duration: Duration) {
    let (seconds, attoseconds) = duration.components
    recordNanoseconds(seconds * 1_000_000_000 + attoseconds / 1_000_000_000)
  }
}
