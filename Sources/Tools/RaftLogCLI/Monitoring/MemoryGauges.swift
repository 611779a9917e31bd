import CoreMetrics
import RESPServer
import RaftLog

/// The metrics for the size of the keyspace and the limit that writes observe.
struct MemoryGauges {
  private let node: ClusterNode
  private let usage: KeyspaceUsage
  private let used: Gauge
  private let limit: Gauge

  init(_ node: ClusterNode, _ usage: KeyspaceUsage, _ metrics: MetricsRegistry) {
    (self.node, self.usage) = (node, usage)
    let dimensions = [("node", "\(node.configuration.id)")]
    used = Gauge(label: "raftlog.memory_used_bytes", dimensions: dimensions, factory: metrics)
    limit = Gauge(label: "raftlog.memory_limit_bytes", dimensions: dimensions, factory: metrics)
  }

  /// Records the current values. This does not wait for the node. A limit of 0 means no limit.
  func update() {
    used.record(usage.bytes)
    limit.record(node.stateBytesMax ?? 0)
  }
}
