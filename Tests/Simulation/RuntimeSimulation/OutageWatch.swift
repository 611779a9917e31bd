import RaftLog
import RaftLogTesting

/// Records the outages of one node, which are the only reason for it to close a connection.
final class OutageWatch: @unchecked Sendable {
  private let runtime: NodeHandle
  private let host: SimulatedHost
  /// The number of samples that found an outage.
  private var count = 0

  init(_ node: RedisServers.Node, on host: SimulatedHost) {
    (runtime, self.host) = (node.preparedRuntime, host)
    sample(for: node)
  }

  /// Samples more often than the node looks for outages, so that none is missed.
  private func sample(for node: RedisServers.Node) {
    guard node.outcome == nil else { return }
    if runtime.outage != nil { count += 1 }
    host.execute(at: host.now + .milliseconds(200)) { [self] in sample(for: node) }
  }

  /// Returns a function that tells whether there has been an outage since this call.
  func observe() -> () -> Bool {
    let (wasInOutage, start) = (runtime.outage != nil, count)
    return { [self] in wasInOutage || count > start || runtime.outage != nil }
  }
}
