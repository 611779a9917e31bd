import LogFormat
import Raft
import RaftLog
import RaftLogTesting
import RaftSimulation
import SimulatedIO

// The checks after the faults have ended.
extension GroupRun {
  private func replicas(on host: NodeID) -> [HostStatus.Replica] {
    hosts[host].status()?.replicas ?? []
  }

  private var leaders: [GroupIdentity: Leadership] {
    let all = members.flatMap(replicas).filter { $0.leadership?.isLeader == true }
    return Dictionary(all.map { ($0.group, $0.leadership!) }) { $0.term > $1.term ? $0 : $1 }
  }

  func checkIdleHosts() throws {
    let result = Promise<[GroupPlacement], Never>()
    retry("settling of all groups") { [self] host in
      let placements = try await host.groups()
      oracle.note("\(placements)")
      let hasOnlyOwnFiles = members.allSatisfy { id in
        let expected = placements.filter { $0.members.contains(id) }.map { "host\(id)/\($0.group)" }
        return hosts.isUp(id)
          && Set(hosts.platform(of: id).disks.keys.filter { !$0.hasPrefix("incoming/") })
            == Set(expected + ["host\(id)", "host\(id)/directory"])
      }
      if hasOnlyOwnFiles, placements.allSatisfy(\.isSettled) { result.succeed(placements) }
      return result.currentResult != nil
    }
    try finishTasks()
    guard let placements = result.currentResult?.get() else { return }
    for id in groups.keys where !mayBeDeleted(id) && !placements.contains(where: { $0.group == id })
    {
      oracle.recordViolation("a group has disappeared")
    }
    try require("a leader on each replica", within: .seconds(60)) {
      members.flatMap(replicas).allSatisfy { $0.leadership?.leader != nil }
    }
    try checkStates(placements)
    try checkFailure(of: random.pick(members), placements.filter { $0.members.count > 2 })
    try checkStates(placements)
    try checkArchives(placements)
    guard balancesLeaders else { return }
    try require("balanced leaders", within: .seconds(30)) {
      let leaders = leaders.mapValues(\.leader)
      func count(_ host: NodeID??) -> Int { leaders.values.count { $0 == host } }
      return placements.allSatisfy { group in
        leaders[group.group] != nil
          && group.members.allSatisfy { count(leaders[group.group]) <= count($0) + 1 }
      }
    }
  }

  /// Each member is a voter, accepts a write and has the group's state. Then all replicas sleep.
  private func checkStates(_ placements: [GroupPlacement]) throws {
    for placement in placements {
      for member in placement.members {
        retry("write to \(placement.group) on host \(member)") { [self] _ in
          guard let node = try await hosts[member].group(placement.group.name),
            node.configuration.group == placement.group
          else { return false }
          if try await node.perform([Import.key]) < self[placement.group].importedCount {
            oracle.recordViolation("\(placement.group) lacks a write that was restored")
          }
          _ = try await self[placement.group].workload.readState(
            of: node, self[placement.group].oracle)
          let status = try await node.status()
          return status?.members.map { $0.suffrage == .voter ? $0.id : 0 } == placement.members
            && status?.activeVersion == 2
        }
      }
    }
    try finishTasks()
    try requireSleep()
  }

  private func requireSleep() throws {
    var since = hosts.now
    try require(
      "the sleep of \(members.map { replicas(on: $0).map { "\($0.group) \($0.state)" } })",
      within: .seconds(60)
    ) {
      if !members.filter(hosts.isUp).flatMap(replicas).allSatisfy({ $0.state == .asleep }) {
        since = hosts.now
      }
      return hosts.now - since > .seconds(3)
    }
  }

  /// Without any request, the groups that a host leads elect another leader, and the others keep theirs.
  private func checkFailure(of host: NodeID, _ placements: [GroupPlacement]) throws {
    try require("ready hosts", within: .seconds(60)) {
      members.allSatisfy { hosts[$0].readiness().isReady }
    }
    let (before, platform, fault) = (leaders, hosts.platform(of: host), random.next(below: 4))
    let led = placements.map(\.group).filter { before[$0]?.leader == host }
    oracle.recordAction("fault \(fault) of sleeping host \(host), which leads \(led)")
    restartTimes[host] = hosts.now + .seconds(1000)
    switch fault {
    case 0: hosts.kill(host)
    case 1: hosts.isolate(host)
    case 2: platform.disks[platform.path]!.failPersistently(startingAtCall: 1)
    default:
      // The group stops, and its host takes long to start it again.
      for group in led {
        platform.stalls[group.name] = [.stateMachine: oracle.world.now + 10_000_000_000]
        start("stop of \(group)") { [self] _ in try await hosts[host].group(group.name)?.stop() }
      }
    }
    try require("the failover of \(led)", within: .seconds(9)) {
      led.allSatisfy { leaders[$0]?.leader ?? host != host }
    }
    counts[GroupExplorer.Event.failover] += led.count
    if fault < 2 { try requireSleep() }
    restartTimes[host] = .zero
    hosts.heal()
    platform.disks[platform.path]!.clearFaults()
    try requireSleep()
    for placement in placements where !balancesLeaders && !led.contains(placement.group) {
      if fault == 0, placement.members.contains(host) {
        counts[GroupExplorer.Event.quietRestart] += 1
      }
      guard leaders[placement.group] != before[placement.group] else { continue }
      oracle.recordViolation("host \(host) deposed the sleeping leader of \(placement.group)")
    }
  }
}
