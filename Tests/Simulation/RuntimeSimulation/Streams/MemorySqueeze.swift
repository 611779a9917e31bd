import LogFormat
import RESPServer

/// A memory limit that follows the size of the keyspace, as in a process that is short of memory.
///
/// The keyspace of a `StreamWorkload` keeps growing, so it would rarely be near a fixed limit.
final class MemorySqueeze {
  private var usages: [NodeID: KeyspaceUsage] = [:]
  private var limit = Int.max

  /// Returns the usage for a node that is about to start.
  func makeUsage(for node: NodeID) -> KeyspaceUsage {
    let usage = KeyspaceUsage()
    (usage.bytesMax, usages[node]) = (limit, usage)
    return usage
  }

  func isExceeded(on node: NodeID) -> Bool { usages[node].map { $0.bytes > limit } ?? false }

  /// Sets the limit of all nodes to a percentage of the size of the keyspace on `node`.
  func setLimit(percent: Int, on node: NodeID) {
    set(max((usages[node]?.bytes ?? 0) * percent / 100, 1000))
  }

  func removeLimit() { set(.max) }

  private func set(_ bytes: Int) {
    limit = bytes
    for usage in usages.values { usage.bytesMax = bytes }
  }
}
