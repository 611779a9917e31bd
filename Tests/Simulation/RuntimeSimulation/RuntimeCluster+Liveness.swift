import LogFormat
import Raft
import RaftLog
import RaftLogTesting
import RaftNode
import RaftSimulation

extension RuntimeCluster {
  private static var livenessTimeout: Duration { .seconds(60) }

  /// Ends the faults. All requests must then complete, and all members must become ready and
  /// reach the same state.
  func converge() throws {
    oracle.note("liveness phase")
    heal()
    try waitForTasks()
    startTask("convergence check") { [self] in
      let deadline = nodes.now + Self.livenessTimeout / 2
      var hasDeleted = false
      while oracle.isPassing, let obstacle = await checkConvergence() {
        if nodes.now > deadline - .seconds(10), !hasDeleted, await doesPaddingDelayPromotion() {
          hasDeleted = true
          _ = await workload.write(on: lastLeader!, of: self)
        }
        if nodes.now > deadline { oracle.recordViolation("no convergence: \(obstacle)") }
        await tasks.sleep(for: .milliseconds(100))
      }
    }
    try waitForTasks()
  }

  func waitForTasks() throws {
    taskAllowance = Self.livenessTimeout
    while case let time = exchange(&taskAllowance, with: .zero), time > .zero {
      try advance(to: nodes.now + time) {
        unfinishedTasks.isEmpty && nodes.nodes.allSatisfy(nodes.isUp)
      }
    }
    guard !unfinishedTasks.isEmpty else { return }
    oracle.recordViolation("requests never completed: \(unfinishedTasks.joined(separator: ", "))")
  }

  /// Checks that a cluster without clients comes to rest. Work that passes back and forth between
  /// the event loop and a lane advances the clock, so no other check notices it.
  func checkQuiescence() throws {
    for _ in 0..<50 {
      let start = world.count(of: .handOff)
      try advance(to: nodes.now + .milliseconds(100))
      // Such a loop makes about 5,000 hand-offs in this time.
      if world.count(of: .handOff) - start < 2000 { return }
    }
    oracle.recordViolation("no progress: the nodes stay busy without clients")
  }

  /// Writes through every member, and then reads the entire state of every member.
  ///
  /// - Returns: The reason why the cluster has not converged, or nil if it has.
  private func checkConvergence() async -> String? {
    guard let leader = lastLeader, let status = try? await nodes[leader].status(),
      status.role == .leader
    else { return "there is no leader" }
    if (try? await nodes[leader].storage()?.repackedBytes) ?? 0 > 0 { oracle.count(.repack) }
    let members = status.members
    // Write only after the membership change. A joining node is rightly not promoted while entries
    // arrive faster than it stores them, and with small segments a slow disk stores few per second.
    if let member = members.first(where: { $0.suffrage != .voter && $0.suffrage != .learner }) {
      let progress = status.peers.first { $0.id == member.id }
      let own = try? await nodes[member.id].status()
      oracle.note("node \(member.id): \(own as Any)")
      return "node \(member.id) is still \(member.suffrage): \(progress as Any)"
    }
    for member in members {
      if await workload.write(on: member.id, of: self) { continue }
      // The previous writes may have overloaded a leader with a slow disk.
      await tasks.sleep(for: .seconds(1))
      guard await workload.write(on: member.id, of: self) else {
        let progress = status.peers.first { $0.id == member.id }.map { "\($0)" } ?? "leader"
        let storage = try? await nodes[member.id].storage()
        oracle.note("node \(member.id): \(storage as Any)")
        return "node \(member.id) does not accept writes at commit \(status.commit): \(progress)"
      }
    }
    if await compareStates(of: members) == nil { return nil }
    // On a slow network, a retention policy can expire the new entries between two of the reads.
    await tasks.sleep(for: .seconds(2))
    return await compareStates(of: members)
  }

  /// Returns whether a joining node has caught up and is full, a quorum is not, and the padding that
  /// repacking leaves can explain the difference. Its promotion then rightly waits for a deletion.
  private func doesPaddingDelayPromotion() async -> Bool {
    guard let leader = lastLeader, let status = try? await nodes[leader].status(),
      let id = status.members.first(where: { $0.suffrage == .joining })?.id,
      (try? await nodes[id].status())?.applied == status.commit,
      let own = try? await nodes[id].storage(), let threshold = own.thresholdBytes, own.isDiskFull,
      own.liveBytes > threshold - SmallDisks.stepBytes / 2,
      own.paddingBytes <= SmallDisks.stepBytes / 4
    else { return false }
    var surplus = 0
    for voter in status.members where voter.suffrage.votes {
      guard let other = try? await nodes[voter.id].storage() else { return false }
      surplus += !other.isDiskFull && own.liveBytes <= other.liveBytes * 3 / 2 ? 1 : -1
    }
    return surplus > 0
  }

  private func compareStates(of members: [Member]) async -> String? {
    var states: Set<[UInt64?]> = []
    for member in members {
      guard let values = try? await workload.readState(of: nodes[member.id], oracle) else {
        return "node \(member.id) does not serve reads"
      }
      states.insert(values)
      let readiness = await nodes[member.id].readiness()
      guard readiness.isReady else { return "node \(member.id) is not ready: \(readiness)" }
    }
    guard states.count == 1 else { return "the members have different values" }
    do {
      let result = try await compareReplicas(on: nodes[members[0].id])
      return result.agreeing == members.map(\.id).sorted() ? nil : "\(result)"
    } catch {
      return "the replicas cannot be compared: \(error)"
    }
  }
}
