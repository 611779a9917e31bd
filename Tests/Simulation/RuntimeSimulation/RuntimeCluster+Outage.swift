import LogFormat
import Raft
import RaftLog
import RaftLogTesting

extension RuntimeCluster {
  private enum LongFault: CaseIterable {
    case hungDisk, stuckStateMachine, partition, oneWayPartition
  }

  /// Long enough for a node to notice any fault, and for a request to use up its grace period.
  private static var outageDuration: Duration { .seconds(20) }

  /// Disables one member of a converged cluster. By the end of the fault, that member must not be
  /// ready and must have ended all requests and connections, although clients have no timeouts. No
  /// node outside the cluster may be ready either.
  func checkOutage(_ random: inout SplitMix64) throws {
    let members = answer("status") { [self] () -> [Member] in
      guard let leader = lastLeader else { return [] }
      return (try? await nodes[leader].status())?.members ?? []
    }
    guard let members, !members.isEmpty, oracle.isPassing else { return }
    let victim = random.pick(members).id
    // A sole voter needs no network.
    let needsPeers = members.contains { $0.id != victim && $0.suffrage == .voter }
    let fault = random.pick(needsPeers ? LongFault.allCases : [.hungDisk, .stuckStateMachine])
    startTask("blocked reader") { [self] in await workload.waitForEntries(on: victim, of: self) }
    try advance(to: nodes.now + .milliseconds(100))

    oracle.recordAction("\(fault) node \(victim)")
    let end = nodes.now + Self.outageDuration
    inject(fault, on: victim, until: end + .milliseconds(100))
    startTask("write") { [self] in _ = await workload.write(on: victim, of: self) }
    startTask("read") { [self] in
      await tasks.sleep(for: .milliseconds(50))
      _ = try? await workload.readState(of: nodes[victim], oracle)
    }
    try advance(to: end)
    if !unfinishedTasks.isEmpty {
      oracle.recordViolation("node \(victim) has not released: \(unfinishedTasks)")
    }
    for id in nodes.nodes where id == victim || !members.contains(where: { $0.id == id }) {
      let readiness = answer("readiness") { [self] in await nodes[id].readiness() }
      if readiness?.isReady == true {
        oracle.recordViolation("node \(id) is ready but cannot serve")
      }
    }
    oracle.count(.outage)
  }

  private func inject(_ fault: LongFault, on node: NodeID, until end: Duration) {
    let (host, end) = (nodes.host(of: node), UInt64(end.attoseconds / 1_000_000_000))
    switch fault {
    case .hungDisk: host.stall(.writer, until: end)
    case .stuckStateMachine: host.stall(.stateMachine, until: end)
    case .partition: nodes.isolate(node)
    case .oneWayPartition: for peer in nodes.nodes { host.stallLink(to: peer, until: end) }
    }
  }

  /// Runs a request that needs only the node's event loop, and returns its result. Records a
  /// violation and returns `nil` if there is none yet.
  private func answer<Value: Sendable>(
    _ name: String, _ request: @escaping @Sendable () async -> Value
  ) -> Value? {
    let promise = Promise<Value, Never>()
    startTask(name) { promise.complete(.success(await request())) }
    nodes.advance(by: .milliseconds(1))
    let value = promise.currentResult?.get()
    if value == nil { oracle.recordViolation("the \(name) request was not answered at once") }
    return value
  }
}
