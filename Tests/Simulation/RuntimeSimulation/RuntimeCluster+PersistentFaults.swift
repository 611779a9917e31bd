import LogFormat
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO

// Liveness checks under faults that do not end.
extension RuntimeCluster {
  /// Subjects a converged cluster to `fault`, and then checks that it converges again.
  func checkProgress(under fault: RuntimePlan.PersistentFault) throws {
    oracle.note("persistent fault: \(fault)")
    nodes.setRoundTripDelay(.zero)
    for node in nodes.nodes { nodes.setWriteDelay(.zero, of: node) }
    // Let the nodes recreate the files that hold back space.
    try advance(to: nodes.now + .seconds(2))
    startTask("\(fault) check") { [self] in
      guard let leader = lastLeader, let status = try? await nodes[leader].status(),
        status.role == .leader
      else { return }
      if fault == .slowFollower {
        await checkCatchUp(under: leader, status)
      } else {
        await checkFullDisks(of: status.members.map(\.id), restarts: fault != .fullDisks)
      }
    }
    try waitForTasks()
    if oracle.isPassing { try converge() }
  }

  /// Fills all disks and writes until the cluster refuses. Every member that has the committed
  /// entries must then serve reads, and a deletion must succeed.
  private func checkFullDisks(of members: [NodeID], restarts: Bool) async {
    for node in members {
      let disk = nodes[diskOf: node]
      let bytes = (try? disk.list())?.first { $0.name == "headroom" }?.size ?? 0
      if bytes < 2 * plan.options.engine.reserveBytes {
        oracle.recordViolation("node \(node) has free space, but a headroom of only \(bytes) bytes")
      }
      disk.capacity = disk.usedBytes
    }
    for _ in 0..<100 {
      guard await workload.write(on: lastLeader!, of: self) else { break }
    }
    await tasks.sleep(for: .seconds(1))
    for node in members where restarts {
      let capacity = nodes[diskOf: node].capacity
      kill(node)
      try? restart(node)
      nodes[diskOf: node].capacity = capacity
    }
    for node in members {
      await require("node \(node) serves no reads while the disks are full") {
        if (try? await workload.readState(of: nodes[node], oracle)) != nil { return true }
        // A follower runs out of space if the others had more.
        guard let status = try? await nodes[node].status() else { return false }
        return status.role == .follower && status.durable < status.leaderCommit ?? 0
      }
    }
    await require("no deletion succeeds while the disks are full") {
      await workload.delete(on: lastLeader!, of: self)
    }
    oracle.count(.deletionOnFullDisks)
  }

  /// Makes a follower lag behind a link on which a transfer takes longer than several snapshots.
  private func checkCatchUp(under leader: NodeID, _ status: Status) async {
    guard status.members.count(where: \.suffrage.votes) >= 3,
      let follower = status.members.first(where: { $0.id != leader })?.id
    else { return }
    func writeAndTakeSnapshot() async {
      _ = await workload.write(on: leader, of: self)
      _ = try? await nodes[leader].takeSnapshot()
    }
    nodes.isolate(follower)
    for _ in 0..<plan.options.snapshots!.entriesKept + 3 { await writeAndTakeSnapshot() }
    // No follower can catch up over a link that is slower than the relocation of stream records.
    let relocationRate = plan.clientKind == .streams ? 2 * StreamWorkload.lowCleaningRate : 0
    nodes.host(of: follower).limitBandwidth(bytesPerSecond: 20_000 + relocationRate)
    nodes.heal()
    await require("node \(follower) does not catch up over a slow link") {
      let commit = (try? await nodes[leader].status())?.commit ?? .max
      await writeAndTakeSnapshot()
      return (try? await nodes[follower].status())?.applied ?? 0 >= commit
    }
    oracle.count(.slowCatchUp)
  }

  /// Records `violation` unless `condition` becomes true within 20 seconds.
  func require(_ violation: String, _ condition: () async -> Bool) async {
    let deadline = nodes.now + .seconds(20)
    while oracle.isPassing, await !condition() {
      if nodes.now > deadline { oracle.recordViolation(violation) }
      await tasks.sleep(for: .milliseconds(50))
    }
  }
}
