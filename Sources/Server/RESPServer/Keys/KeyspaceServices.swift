import RESPKeyspace
package import RaftLog

/// The work that a node does for its keyspace, whether or not it serves clients.
///
/// Create one instance per node, after `prepare`. Its timers end when the node stops.
package final class KeyspaceServices: Sendable {
  let loader: RecordLoader

  /// Starts the services.
  ///
  /// - Parameters:
  ///   - node: The node whose keyspace to maintain.
  ///   - host: The host that runs the node.
  ///   - cacheBytes: The memory for the log entries that stream reads have loaded.
  ///   - cleaning: Determines when and how fast the leader relocates old records.
  package init(
    _ node: ReplicatedStateMachine<KeyspaceMachine>, on host: any NodeHost,
    cacheBytes: Int = 32 << 20, cleaning: CleaningPolicy = CleaningPolicy()
  ) {
    loader = RecordLoader(node.runtime, cacheBytes: cacheBytes)
    Self.startExpiry(node, on: host)
    LogCleaner(node, on: host, loader: loader, policy: cleaning).start()
  }

  private static func startExpiry(
    _ node: ReplicatedStateMachine<KeyspaceMachine>, on host: any NodeHost
  ) {
    node.readWhenAvailable { machine in
      let usage = machine.usage
      let timer = ExpiryTimer(node, on: host, usage)
      usage.onEarlierDeadline { host.execute { timer.check() } }
    }
  }
}
