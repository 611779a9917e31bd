// NodeMetrics: a node in numbers, for whatever system its program counts with (swift-metrics).
//
// What must always hold: nothing here is asked for by the node; what is not counted changes nothing.

package import CoreMetrics
package import LogFormat
import Raft
import RaftNode

struct NodeMetrics {
  private let term: Gauge
  private let isLeader: Gauge
  private let hasLeader: Gauge
  private let indices: [(gauge: Gauge, value: (Status) -> LogIndex)]
  private let diskBytes: Gauge
  private let segments: Gauge
  private let terms: Counter
  /// Segments and snapshots that were found damaged, and those that were made anew.
  let damages: Counter
  let heals: Counter
  /// Bytes that were read to find what has rotted.
  let scrubs: Counter
  /// How far a follower is behind, and how much has arrived of the file that it is sent; a leader knows.
  private struct Peer {
    var lag: Gauge
    var arrived: Gauge
    var whole: Gauge
  }

  private var peers: [NodeID: Peer] = [:]
  private let factory: any MetricsFactory
  private let node: (String, String)
  /// Time that the writer's jobs take, their sync included.
  let writes: Timer
  /// Time that the state machine takes for a piece of the log.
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
      (gauge("index", [("of", "first")]), { $0.compacted + 1 }),
      (gauge("index", [("of", "durable")]), { $0.durable }),
      (gauge("index", [("of", "commit")]), { $0.commit }),
      (gauge("index", [("of", "applied")]), { $0.applied }),
      (gauge("index", [("of", "last")]), { $0.last.index }),
    ]
    diskBytes = gauge("disk_bytes")
    segments = gauge("segments")
    terms = Counter(label: "raftlog.leader_changes", dimensions: [node], factory: factory)
    damages = Counter(label: "raftlog.damaged_files", dimensions: [node], factory: factory)
    heals = Counter(label: "raftlog.healed_files", dimensions: [node], factory: factory)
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
    func gauge(_ label: String, _ more: [(String, String)] = []) -> Gauge {
      Gauge(
        label: "raftlog.\(label)", dimensions: [node, ("peer", "\(peer)")] + more, factory: factory)
    }
    return Peer(
      lag: gauge("peer_lag"), arrived: gauge("peer_file_bytes", [("of", "arrived")]),
      whole: gauge("peer_file_bytes", [("of", "all")]))
  }
}

/// What became of the entries that users of a node wanted in the log; from any thread.
package struct ProposalCounts: Sendable {
  private let proposals: Counter
  private let refusals: Counter
  private let unknownOutcomes: Counter

  package init(_ id: NodeID, _ factory: any MetricsFactory) {
    func counter(_ label: String) -> Counter {
      Counter(label: "raftlog.\(label)", dimensions: [("node", "\(id)")], factory: factory)
    }
    proposals = counter("proposals")
    refusals = counter("refusals")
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
