import LogArchive
import LogFormat
import LogRecovery
import Raft
import RaftLog
import RaftLogTesting
import RaftSimulation
import SimulatedIO

// Corrupt files, archives and imports.
extension GroupRun {
  /// A restored directory, in which the register `Import.key` has at least the value `count`.
  struct Import {
    static var key: Int { -2 }
    let source: Group, index: LogIndex, count: Int
  }

  /// Changes a synced byte in one replica. No move is under way, so every later move has to notice it.
  func corruptReplica(of name: String, on id: NodeID, _ random: inout SplitMix64) async throws {
    let placement = try await hosts[id].placement(of: name)
    let (group, platform) = (self[placement.group], hosts.platform(of: id))
    guard placement.isSettled, placement.members.count > 2, hosts.isUp(id), !group.hasLostReplica,
      let disk = platform.disks["\(platform.path)/\(placement.group)"],
      // A replica that has yet to join cannot repair itself. `loseReplica` covers its remedy.
      disk.state.entries[DirectoryEvidence.FileNames.bootstrap] == nil,
      let (file, inode) = disk.state.entries.sorted(by: <).randomElement(using: &random),
      case let stored = disk.state.inodes[inode], stored.content == stored.durable,
      let offset = stored.content.indices.filter({ stored.content[$0] != 0 })
        .randomElement(using: &random)
    else { return }
    group.oracle.note("byte \(offset) of \(file) is corrupt on host \(id)")
    disk.state.inodes[inode].content[offset] ^= 0x55
    disk.state.inodes[inode].durable[offset] ^= 0x55
    group.hasLostReplica = true
    counts[GroupExplorer.Event.corruption] += 1
    if random.oneIn(2) { try await hosts[id].setMembers(of: name, to: [id, random.pick(members)]) }
  }

  /// Moves a group whose snapshots are ahead of its archive, and crashes an old member meanwhile.
  func moveDuringOutage(
    _ name: String, from id: NodeID, to members: Set<NodeID>, _ random: inout SplitMix64
  ) async throws {
    if !losesReplicas, random.oneIn(2) { try await hosts[id].setMembers(of: name, to: [id]) }
    guard let node = try await hosts[id].group(name) else { return }
    for round in 0..<6 where hasLoad {
      if round == 3 {
        try await hosts.sleep(for: .seconds(2))
        self[node.configuration.group!].archive?.startOutage(for: .seconds(4))
      }
      for _ in 0..<8 { try await node.perform([-1]) }
      try await node.takeSnapshot()
    }
    start("move of \(name)") { [self] _ in try await hosts[id].setMembers(of: name, to: members) }
    try await hosts.sleep(for: .milliseconds(random.next(below: 5000)))
    hosts.kill(id)
    restartTimes[id] = hosts.now + .seconds(random.next(below: 20))
    for host in Array(repeating: members.sorted(), count: 8).joined() where hasLoad {
      guard let node = try? await hosts[host].group(name) else { continue }
      for _ in 0..<4 { try await node.perform([-1]) }
      try await node.takeSnapshot()
      try await hosts.sleep(for: .milliseconds(400))
    }
  }

  /// Replaces a group by its last restore point, as the guide describes.
  func restore(_ name: String, on id: NodeID, members: Set<NodeID>, seed: UInt64) async throws {
    guard let node = try await hosts[id].group(name),
      case let group = self[node.configuration.group!],
      let checker = group.archive?.checker
    else { return }
    let count = try await node.perform([Import.key]) + 1
    guard let commit = try await node.status()?.commit else { return }
    try await hosts.sleep(for: .seconds(2))
    guard checker.restorePoints.last?.upperBound ?? 0 >= commit else { return }
    let (disk, path) = (SimulatedDisk(), "incoming/\(seed)")
    func write() throws {
      let archive = Archive(store: checker.store)
      var restore = Restore(from: archive, catalog: try archive.catalog())
      (restore.id, restore.clusterName) = (id, name)
      _ = try restore.run(seed: seed) { try $0(disk) }
      _ = try disk.open("import-\(seed)", .create)
      try disk.sync(nil)
      imports["import-\(seed)"] = Import(source: group, index: restore.index, count: count)
    }
    try write()
    deletedNames.insert(name)
    try await hosts[id].delete(name)
    hosts.platform(of: id).disks[path] = disk
    try await hosts[id].importGroup(name, from: path, members: members)
  }

  /// Each archive reaches its group's last entry. Only a lost replica or a full disk can cause a gap.
  func checkArchives(_ placements: [GroupPlacement]) throws {
    for placement in placements {
      let group = self[placement.group]
      guard let checker = group.archive?.checker else { continue }
      let mayHaveGap = group.hasLostReplica || hasFilledDisk
      try require(
        "the archive of \(placement.group), with \(checker.restorePoints)", within: .seconds(60)
      ) { checker.isCurrent && (mayHaveGap || checker.restorePoints.count == 1) }
      if oracle.isPassing { checker.checkContents() }
      counts[GroupExplorer.Event.archive] += 1
    }
  }
}
