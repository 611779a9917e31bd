import LogFormat
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO

extension RuntimeCluster {
  /// Puts back an older disk of a follower that has formed a quorum with the leader. After one
  /// handshake, which is the only evidence, the leader is cut off and the third node returns.
  ///
  /// - Returns: Whether the plan allows that. The history then shows any lost write.
  func rollBackFollower(_ random: inout SplitMix64) throws -> Bool {
    guard plan.nodes == 3, !plan.kinds.contains(.changeMembers), plan.disks == nil,
      plan.clientKind != .persistent, let leader = lastLeader
    else { return false }
    let victim = random.pick(nodes.nodes.filter { $0 != leader })
    func term() throws -> Term? {
      try nodes.wait { [self] in try? await nodes[victim].status()?.term }
    }
    func runClients(for time: Duration) throws {
      let end = nodes.now + time
      for client in 1...plan.clients {
        startTask("client \(client)") { [self, generator = random.split()] in
          var random = generator
          while nodes.now < end {
            await workload.runClient(on: self, &random)
            await pause(&random)
          }
        }
      }
      try advance(to: end)
    }
    let (oldTerm, oldDisk) = (try term(), nodes[diskOf: victim].afterProcessCrash())
    nodes.isolate(6 - leader - victim)
    try runClients(for: .milliseconds(500))
    // A node that has also lost a vote halts instead.
    guard try term() == oldTerm else { return true }
    oracle.recordAction("roll back node \(victim)")
    oracle.count(.rollback)
    kill(victim)
    nodes[diskOf: victim] = oldDisk
    nodes.host(of: leader).stallLink(to: victim, until: world.now + 1_500_000_000)
    oracle.messageDelayMax = max(oracle.messageDelayMax, 1500)
    try restart(victim)
    try advance(to: nodes.now + .milliseconds(1400))
    guard try term() != nil else { return true }
    nodes.heal()
    nodes.isolate(leader)
    try runClients(for: .seconds(1))
    return true
  }
}
