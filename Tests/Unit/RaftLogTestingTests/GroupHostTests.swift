import LogArchive
import LogBuffers
import LogFormat
import LogStorage
import Raft
import RaftLog
import RaftLogTesting
import RaftNode
import SimulatedIO
import SimulatedStorage
import Synchronization
import Testing

/// The hazards of hosted groups that `raftlog-sim groups` does not reach, or reaches rarely.
@Suite struct GroupHostTests {
  private typealias Hosts = TestHosts<ReplicatedLog<Bytes>>

  /// Runs `body` on hosts whose group `a` has one entry and sleeps.
  private func withHosts(
    _ count: Int = 3, members: Set<NodeID> = [1, 2, 3],
    configure: @escaping (inout HostConfiguration) -> Void = { _ in },
    store: SimulatedArchiveStore? = nil,
    _ body: @escaping @Sendable (Hosts) async throws -> Void
  ) async throws {
    let hosts = try Hosts(hosts: count) {
      var configuration = $0
      configure(&configuration)
      return GroupHost(configuration) {
        var node = $0
        node.archive = store.map { ArchiveOptions(store: $0) }
        return ReplicatedLog(configuration: node)
      }
    }
    try await hosts.run(timeout: .seconds(1000)) {
      try await hosts[1].create("a", members: members).append([1])
      try await hosts.sleep(for: .seconds(5))
      #expect(hosts[1].status()?.replicas.map(\.state) == [.asleep])
      try await body(hosts)
    }
  }

  private func blobHost(capacity: Int) throws -> TestHosts<ReplicatedStateMachine<Blobs>> {
    let hosts = try TestHosts(hosts: 1) {
      GroupHost($0) {
        ReplicatedStateMachine(
          Blobs(), codec: CommandCodec(command: Blobs.codec, output: nil), configuration: $0)
      }
    }
    hosts.platform(of: 1).capacity = capacity
    return hosts
  }

  private func code(_ body: () async throws -> some Any) async -> GroupError.Code? {
    do { _ = try await body() } catch { return (error as? GroupError)?.code }
    return nil
  }

  private func leader(_ hosts: Hosts) -> NodeID {
    hosts[1].status()!.replicas[0].leadership!.leader!
  }

  private func entryCount(_ host: GroupHost<ReplicatedLog<Bytes>>, in name: String = "a")
    async throws -> Int
  {
    var count = 0
    for try await _ in try await host.group(name)!.entries() { count += 1 }
    return count
  }

  private func corrupt(_ payload: Bytes, on disk: SimulatedDisk) throws {
    for info in try disk.list() where SegmentName(info.name) != nil {
      let file = try disk.open(info.name, .update)
      if let range = try file.read(info.size, at: 0).array.firstRange(of: payload.array) {
        return try file.write(Bytes("?"), at: range.lowerBound)
      }
    }
    Issue.record("no segment contains the payload")
  }

  /// Recovers group `a` into the directory `copy` of host 1, and deletes the group.
  private func prepareImport(_ hosts: Hosts) async throws {
    let (path, copy) = (try await hosts[2].group("a")!.configuration.directory, SimulatedDisk())
    _ = try QuorumRecovery(from: hosts.platform(of: 2).disks[path]!.afterProcessCrash())
      .createCluster(
        1, at: "host:1", in: copy, options: NodeOptions(), seed: 1, reporter: StorageReporter(nil))
    hosts.kill(1)
    hosts[disksOf: 1]["copy"] = copy
    try hosts.restart(1)
    try await hosts[1].delete("a")
  }

  @Test func importOnAHostWithAFastClockExpiresNothing() async throws {
    try await withHosts { hosts in
      try await hosts[1].group("a")!.setRetention(age: .seconds(3600))
      try await hosts.sleep(for: .seconds(5))
      try await prepareImport(hosts)
      hosts.platform(of: 1).host.setWallClockError(milliseconds: 86_400_000)
      try await hosts[1].importGroup("a", from: "copy", members: [1, 2, 3])
      try await hosts.sleep(for: .seconds(100))
      #expect(try await entryCount(hosts[3]) == 1)
    }
  }

  @Test func importWithoutItsSegmentIsRefused() async throws {
    try await withHosts { hosts in
      try await prepareImport(hosts)
      let disk = hosts.platform(of: 1).disks["copy"]!
      for file in try disk.list() where SegmentName(file.name) != nil { try disk.remove(file.name) }
      let result = await code { try await hosts[1].importGroup("a", from: "copy", members: [1]) }
      #expect(result == .invalidRequest)
      #expect(try await hosts[1].groups().isEmpty)
    }
  }

  @Test func soleMemberWithACorruptAppliedEntryMovesBySnapshot() async throws {
    struct Words: StateMachine, Codable {
      var all: [String] = []
      mutating func apply(_ command: String, context: CommandContext) { all.append(command) }
    }
    let hosts = try TestHosts(hosts: 3) {
      GroupHost($0) { ReplicatedStateMachine(Words(), codec: .json, configuration: $0) }
    }
    try await hosts.run(timeout: .seconds(200)) {
      let (node, words) = (try await hosts[1].create("a", members: [1]), ["damaged", "intact"])
      for word in words { try await node.perform(word) }
      try await hosts.sleep(for: .seconds(30))
      try corrupt(Bytes(words[0]), on: hosts.platform(of: 1).disks[node.configuration.directory]!)
      try await hosts[1].move("a", from: 1, to: 2)
      #expect(try await hosts[2].group("a")!.read { $0.all } == words)
    }
  }

  @Test func importTakesItsSourceOnlyOnce() async throws {
    try await withHosts { hosts in
      try await prepareImport(hosts)
      let duplicate = hosts.platform(of: 1).disks["copy"]!.afterProcessCrash()
      hosts.kill(3)
      async let call = code {
        try await hosts[1].importGroup("a", from: "copy", members: [1, 2, 3])
      }
      try await hosts.sleep(for: .seconds(10))
      let log = try await hosts[1].group("a")!
      try await log.append([2])
      hosts.kill(1)
      (hosts[disksOf: 1][log.configuration.directory], hosts[disksOf: 1]["copy"]) = (nil, duplicate)
      try hosts.restart(1)
      _ = await call
      try await hosts.sleep(for: .seconds(10))
      #expect(await code { try await hosts[1].group("a") } == .replicaFailed)
    }
  }

  @Test func interruptedImportCanBeRepeated() async throws {
    try await withHosts { hosts in
      try await prepareImport(hosts)
      hosts.kill(3)
      async let first = code { try await hosts[1].importGroup("a", from: "copy", members: [1, 3]) }
      try await hosts.sleep(for: .seconds(10))
      try hosts.restart(1)
      #expect(await first == .stopped)
      hosts.platform(of: 1).disks["copy"] = SimulatedDisk()
      #expect(
        await code { try await hosts[1].importGroup("a", from: "copy", members: [1, 3]) } != nil)
      hosts.platform(of: 1).disks["copy"] = nil
      async let second: Void = hosts[1].importGroup("a", from: "copy", members: [1, 3])
      try await hosts.sleep(for: .seconds(20))
      try hosts.restart(3)
      try await second
      #expect(try await entryCount(hosts[3]) == 1)
    }
  }

  @Test(arguments: [false, true]) func moveLeavesNoGapInTheArchive(isDown: Bool) async throws {
    let store = SimulatedArchiveStore()
    try await withHosts(members: [1], store: store) { hosts in
      let log = try await hosts[1].group("a")!
      for round in 0..<3 {
        try await hosts.sleep(for: .seconds(30))
        store.isAvailable = round < 2 || !isDown
        for _ in 0..<5 { try await log.trim(before: log.append([2])) }
        _ = try await log.takeSnapshot()
      }
      async let move: Void = hosts[2].setMembers(of: "a", to: [2, 3])
      try await hosts.sleep(for: .seconds(10))
      let last = try await hosts[2].group("a")!.append([3])
      try await hosts[2].group("a")!.trim(before: last)
      for host in NodeID(2)...3 { _ = try await hosts[host].group("a")!.takeSnapshot() }
      try hosts.restart(1)
      try await hosts.sleep(for: .seconds(30))
      #expect(hosts[1].status()?.replicas.count == (isDown ? 1 : 0))
      store.isAvailable = true
      try await move
      try await hosts.sleep(for: .seconds(30))
      func points() throws -> [ClosedRange<LogIndex>] {
        try Archive(store: store).catalog().restorePoints
      }
      #expect(try points().count == 1 && points()[0].contains(last))
      #expect(hosts[1].status()?.replicas.count == 0)
    }
  }

  @Test(arguments: [0, 1, 2], [false, true])
  func oldMemberThatReturnsFillsTheGap(outageRounds: Int, failsAgain: Bool) async throws {
    let store = SimulatedArchiveStore()
    try await withHosts(members: [1], store: store) { hosts in
      func compact(on members: [NodeID]) async throws {
        for host in members {
          let log = try await hosts[host].group("a")!
          for _ in 0..<10 { try await log.trim(before: log.append([2])) }
          _ = try await log.takeSnapshot()
        }
        try await hosts.sleep(for: .seconds(25))
      }
      for round in 0..<3 {
        store.isAvailable = round < 2
        try await compact(on: [1])
      }
      async let move: Void = hosts[2].setMembers(of: "a", to: [2, 3])
      try await hosts.sleep(for: .seconds(10))
      hosts.kill(1)
      for round in 0..<4 {
        store.isAvailable = round >= outageRounds
        try await compact(on: [2, 3])
      }
      func ranges() throws -> Int { try Archive(store: store).catalog().restorePoints.count }
      try #require(try ranges() == 2)
      store.isAvailable = !failsAgain
      try hosts.restart(1)
      try await hosts.sleep(for: .seconds(10))
      store.isAvailable = true
      try await move
      #expect(try ranges() == 1)
    }
  }

  @Test func moveWaitsForARunningHostThatHasLostItsArchive() async throws {
    let stores = [SimulatedArchiveStore(), SimulatedArchiveStore()]
    let isMounted = Atomic(true)
    stores[1].capacity = 0
    let hosts = try Hosts(hosts: 3) {
      GroupHost($0) {
        var node = $0
        let isShared = isMounted.load(ordering: .relaxed) || node.id != 1
        node.archive = ArchiveOptions(store: stores[isShared ? 0 : 1])
        return ReplicatedLog(configuration: node)
      }
    }
    try await hosts.run(timeout: .seconds(1000)) {
      for round in 0..<4 {
        try await hosts.sleep(for: .seconds(30))
        isMounted.store(round < 3, ordering: .relaxed)
        try hosts.restart(1)
        let log = try await hosts[1].create("a", members: [1])
        for _ in 0..<5 { try await log.trim(before: log.append([2])) }
        _ = try await log.takeSnapshot()
      }
      async let move: Void = hosts[2].setMembers(of: "a", to: [2, 3])
      try await hosts.sleep(for: .seconds(60))
      #expect(try await hosts[2].placement(of: "a").leaving == [1])
      hosts.kill(1)
      try await hosts.sleep(for: .seconds(10))
      try hosts.restart(1)
      try await hosts.sleep(for: .seconds(60))
      hosts.kill(1)
      try await hosts.sleep(for: .seconds(290))
      #expect(try await hosts[2].placement(of: "a").leaving == [1])
      try await move
    }
  }

  @Test func drainWaitsForAGroupThatWasCreatedWithoutTheHost() async throws {
    try await withHosts(4, members: [1]) { hosts in
      hosts.kill(3)
      try await hosts[1].create("b", members: [1, 2, 3]).append([1])
      hosts.platform(of: 4).stalls["b"] = [.writer: hosts.world.now + 5_000_000_000]
      try await hosts[1].drainHost(3, to: 4)
      #expect(try await hosts[1].placement(of: "b").isSettled)
    }
  }

  @Test func leavingVoterRepairsTheEntryThatBlocksItsRemoval() async throws {
    try await withHosts(5, members: [1], configure: { $0.balancesLeaders = false }) { hosts in
      try await hosts[1].setMembers(of: "a", to: [1, 2, 3])
      hosts.kill(3)
      let (log, payload) = (try await hosts[1].group("a")!, Bytes("an entry that host 3 lacks"))
      for entry in [payload, [2]] { try await log.append(entry) }
      try await hosts.sleep(for: .seconds(30))
      try corrupt(payload, on: hosts.platform(of: 1).disks[log.configuration.directory]!)
      hosts.kill(2)
      try hosts.restart(3)
      try await hosts.sleep(for: .seconds(3))
      async let change = log.remove(2)
      try await hosts.sleep(for: .seconds(20))
      #expect(try await log.status()?.members.map(\.id) == [1, 3])
      try hosts.restart(2)
      _ = try? await change
      try await hosts.sleep(for: .seconds(30))
      #expect(try await entryCount(hosts[3]) == 3)
    }
  }

  @Test(arguments: [(2, 3), (3, 2)] as [(NodeID, NodeID)])
  func hostIsToldToStopOnlyOnceItsVoteIsNotNeeded(down: NodeID, removed: NodeID) async throws {
    try await withHosts(members: [1]) { hosts in
      hosts.kill(down)
      #expect(await code { try await hosts[1].removeHost(removed) } == .unavailable)
      #expect(hosts[removed].readiness().reason != .removed)
      try hosts.restart(down)
      try await hosts.sleep(for: .seconds(20))
      try await hosts[1].removeHost(removed)
      try await hosts.sleep(for: .seconds(5))
      #expect(hosts[removed].readiness().reason == .removed)
    }
  }

  @Test func groupThatShrinksRepairsTheFollowerThatStays() async throws {
    try await withHosts(configure: { $0.balancesLeaders = false }) { hosts in
      try await hosts.sleep(for: .seconds(30))
      let (leader, follower) = (leader(hosts), leader(hosts) % 3 + 1)
      let path = try await hosts[follower].group("a")!.configuration.directory
      for name in VoteFile.names {
        try hosts.platform(of: follower).disks[path]!.open(name, .update).write([1, 2, 3], at: 40)
      }
      try await hosts[1].setMembers(of: "a", to: [leader, follower])
      try hosts.restart(follower)
      try await hosts.sleep(for: .seconds(10))
      #expect(try await entryCount(hosts[follower]) == 1)
    }
  }

  @Test func namesAndMembersAreValidated() async throws {
    try await withHosts { hosts in
      for name in [
        "", ".", "..", "../a", "a/b", "a@1", "é", "a\0", String(repeating: "a", count: 129),
      ] {
        #expect(await code { try await hosts[1].group(name) } == .invalidName)
        #expect(await code { try await hosts[1].create(name, members: [1]) } == .invalidName)
      }
      #expect(await code { try await hosts[1].group("A") } == .unknownGroup)
      #expect(await code { try await hosts[1].create("b", members: [1, 9]) } == .invalidRequest)
      #expect(await code { try await hosts[1].create("b", members: [2]) } == .noReplica)
      #expect(await code { try await hosts[1].removeHost(2) } == .invalidRequest)
      #expect(await code { try await hosts[1].drainHost(2) } == .invalidRequest)
      try await hosts[1].delete("a")
      #expect(await code { try await hosts[1].group("a") } == .unknownGroup)
    }
  }

  @Test func stalledHostGivesUpALeaderThatHasLostAFollowerInItsSleep() async throws {
    try await withHosts(5, members: [1, 2, 3, 4, 5]) { hosts in
      try await hosts.sleep(for: .seconds(40))
      let old = leader(hosts)
      let others = hosts.hosts.filter { $0 != old }
      hosts.kill(others[0])
      try await hosts.sleep(for: .seconds(30))
      hosts.setWriteDelay(.seconds(3600), of: old)
      try await hosts.sleep(for: .seconds(30))
      #expect(others.contains { $0 == hosts[others[1]].status()?.replicas[0].leadership?.leader })
    }
  }

  @Test func electionsAfterAFailureSlowDownWhileManyGroupsAreAwake() async throws {
    let hosts = try Hosts(hosts: 3) {
      var configuration = $0
      configuration.wakeUpsMax = 5
      return GroupHost(configuration) { ReplicatedLog(configuration: $0) }
    }
    try await hosts.run(timeout: .seconds(1000)) {
      for i in 0..<150 { try await hosts[1].create("g\(i)", members: [1, 2, 3]) }
      try await hosts.sleep(for: .seconds(20))
      try #require(hosts[3].status()!.leaderCount >= 49)
      hosts.kill(3)
      var awakeCounts: [Int] = []
      for _ in 0..<100 {
        try await hosts.sleep(for: .milliseconds(100))
        awakeCounts.append(hosts[1].status()!.replicas.count { $0.state == .awake })
      }
      #expect(awakeCounts.max()! <= 35, "\(awakeCounts)")
      #expect(hosts[1].status()!.replicas.allSatisfy { [1, 2].contains($0.leadership?.leader) })
    }
  }

  @Test func balancingWakesGroupsNoFasterThanTheySleepAgain() async throws {
    let hosts = try Hosts(hosts: 3) {
      var configuration = $0
      (configuration.idleTimeout, configuration.wakeUpsMax) = (.seconds(5), 1)
      return GroupHost(configuration) { ReplicatedLog(configuration: $0) }
    }
    try await hosts.run(timeout: .seconds(1000)) {
      for i in 0..<54 { try await hosts[1].create("g\(i)", members: [1, 2, 3]) }
      hosts.kill(3)
      try await hosts.sleep(for: .seconds(20))
      try hosts.restart(3)
      var awakeCounts: [Int] = []
      while hosts[3].status()?.leaderCount ?? 0 < 17 {
        try await hosts.sleep(for: .milliseconds(500))
        let status = hosts[1].status()!
        if hosts[3].status()!.leaderCount > 0 {
          awakeCounts.append(status.replicas.count { $0.state == .awake })
        }
      }
      // The return of the host has woken all groups. After that, each giver wakes one at a time.
      let later = awakeCounts.drop { $0 > 2 }
      #expect(later.count > 10 && later.max() == 2, "\(awakeCounts)")
    }
  }

  @Test func sleepingGroupsAddNoTimersOrMessages() async throws {
    try await withHosts { hosts in
      func idleCost() async throws -> Int {
        func total() -> Int { SimulatedWorld.CostKind.allCases.map(hosts.world.count).reduce(0, +) }
        try await hosts.sleep(for: .seconds(20))
        let before = total()
        try await hosts.sleep(for: .seconds(30))
        return total() - before
      }
      let before = try await idleCost()
      for i in 0..<30 {
        try await hosts[1].create("g\(i)", members: [1, 2, 3]).setRetention(bytes: 1 << 20)
      }
      #expect(try await idleCost() < before * 101 / 100)
    }
  }

  @Test func wokenLeaderHasNoLeaseAndInventsNoContact() async throws {
    try await withHosts(configure: { $0.options.raft.clockDriftMax = 0 }) { hosts in
      let node = try await hosts[leader(hosts)].group("a")!
      try await hosts.sleep(for: .seconds(20))
      hosts.isolate(leader(hosts))
      let read = hosts.start { try await node.preparedRuntime.attemptLinearizableRead() }
      try await hosts.sleep(for: .seconds(1))
      let status = try await node.status()!
      #expect(status.role == .leader && status.peers.allSatisfy { !$0.isResponsive })
      #expect((try? await read.value) == nil)
    }
  }

  @Test func oneCutLinkDoesNotDeposeASleepingLeader() async throws {
    try await withHosts { hosts in
      let (leader, before) = (leader(hosts), hosts[leader(hosts)].status()!.replicas[0].leadership)
      hosts.world.separate(leader, from: leader % 3 + 1)
      try await hosts.sleep(for: .seconds(30))
      #expect(hosts[leader].status()!.replicas[0].leadership == before)
    }
  }

  @Test func retentionAndArchivingContinueDuringSleep() async throws {
    let store = SimulatedArchiveStore()
    try await withHosts(store: store) { hosts in
      let log = try await hosts[1].group("a")!
      try await log.setRetention(age: .seconds(100))
      let index = try await log.append([2])
      func archived() throws -> LogIndex { try Archive(store: store).catalog().lastIndex }
      try await hosts.sleep(for: .seconds(80))
      #expect(try hosts[1].status()?.replicas[0].state == .asleep && archived() == index)
      try await hosts.sleep(for: .seconds(30))
      #expect(try await entryCount(hosts[1]) == 0)
    }
  }

  @Test(arguments: [false, true]) func scrubRepairsASleepingGroupOrItsLastCopy(shrinks: Bool)
    async throws
  {
    try await withHosts(configure: { $0.options.scrubCycle = .seconds(shrinks ? 86400 : 60) }) {
      hosts in
      let log = try await hosts[1].group("a")!
      for _ in 0..<20 { try await log.append([2]) }
      try await hosts.sleep(for: .seconds(10))
      let disk = hosts.platform(of: 1).disks[log.configuration.directory]!
      let name = try disk.list().first { $0.name.hasSuffix(".wal") }!.name
      try disk.open(name, .update).write([1, 2, 3], at: 8300)
      if shrinks { try await hosts[2].setMembers(of: "a", to: [1]) }
      try await hosts.sleep(for: .seconds(130))
      #expect(disk.state.entries[name] == nil)
      #expect(try await entryCount(hosts[1]) == 21)
    }
  }

  @Test(arguments: [0, 30]) func sleepingGroupFollowsAStepOfTheClocks(idle: Int) async throws {
    try await withHosts { hosts in
      let log = try await hosts[1].group("a")!
      let before = try await log.read(log.append([1])).time
      try await hosts.sleep(for: .seconds(idle))
      let leader = try await log.status()?.leader
      for id in NodeID(1)...3 where id != leader {
        hosts.platform(of: id).host.setWallClockError(milliseconds: 86_400_000)
      }
      try await hosts.sleep(for: .seconds(30))
      #expect(try await log.read(log.append([2])).time > before + .seconds(86_400))
    }
  }

  @Test(arguments: 0..<16) func correctedClockDoesNotConfirmAnotherWrongOne(phase: Int) async throws
  {
    try await withHosts { hosts in
      let log = try await hosts[2].group("a")!
      let before = try await log.read(log.append([1])).time
      let (first, second) = (leader(hosts) % 3 + 1, leader(hosts))
      hosts.setRoundTripDelay(.milliseconds(100))
      for (id, days, time) in [(first, 1, 5000 + 500 * phase), (first, 0, 1500), (second, 1, 5000)]
      {
        hosts.platform(of: id).host.setWallClockError(milliseconds: days == 0 ? 0 : 86_400_000)
        let end = hosts.now + .milliseconds(time)
        while hosts.now < end { try await log.append([2]) }
      }
      for try await entry in log.entries() { #expect(entry.time < before + .seconds(100)) }
    }
  }

  @Test func followerOfAMovedReplicaGetsAnError() async throws {
    try await withHosts { hosts in
      var entries = try await hosts[1].group("a")!.follow().makeAsyncIterator()
      #expect(try await entries.next() != nil)
      try await hosts[2].setMembers(of: "a", to: [2, 3])
      try await hosts.sleep(for: .seconds(10))
      await #expect(throws: ReplicatedLogError.self) { try await entries.next() }
    }
  }

  @Test(arguments: [false, true]) func sleepingGroupRefusesAnOldSegment(isCut: Bool) async throws {
    try await withHosts(1, members: [1]) { hosts in
      let log = try await hosts[1].group("a")!
      let disk = hosts.platform(of: 1).disks[log.configuration.directory]!
      let old = disk.afterProcessCrash()
      try await log.append([2])
      try await hosts.sleep(for: .seconds(5))
      for name in try old.list().map(\.name) where name.hasSuffix(".wal") {
        let (file, target) = try (old.open(name, .read), disk.open(name, .update))
        try target.write(file.read(file.size(), at: 0), at: 0)
        if isCut { try target.truncate(to: 4096) }
      }
      await #expect(throws: ReplicatedLogError.self) { try await log.append([3]) }
    }
  }

  @Test func soleVoterIsNotRestartedOnAnOldCopy() async throws {
    try await withHosts(1, members: [1]) { hosts in
      let log = try await hosts[1].group("a")!
      let old = hosts.platform(of: 1).disks[log.configuration.directory]!.afterProcessCrash()
      try await log.append([2])
      hosts.platform(of: 1).disks[log.configuration.directory] = old
      log.stop()
      try await hosts.sleep(for: .seconds(5))
      let failure = hosts[1].status()?.replicas.first?.failure as? NodeError
      #expect(failure?.message.contains("this host has committed entry") == true)
    }
  }

  @Test func voterThatIsRestartedOnAnOldCopyElectsNoStaleLeader() async throws {
    try await withHosts(configure: { $0.balancesLeaders = false }) { hosts in
      hosts.kill(3)
      try await hosts.sleep(for: .seconds(10))
      let log = try await hosts[1].group("a")!
      try await log.append([2])
      let old = hosts.platform(of: 1).disks[log.configuration.directory]!.afterProcessCrash()
      for _ in 1...3 { try await log.append([2]) }
      try await hosts.sleep(for: .seconds(5))
      hosts.kill(2)
      hosts.platform(of: 1).disks[log.configuration.directory] = old
      log.stop()
      try await hosts.sleep(for: .seconds(20))
      try hosts.restart(3)
      try await hosts.sleep(for: .seconds(20))
      #expect(try await hosts[3].group("a")!.status()?.leader == nil)
      try hosts.restart(2)
      try await hosts.sleep(for: .seconds(20))
      #expect(try await entryCount(hosts[1]) == 5)
    }
  }

  @Test func groupThatSleepsRightAfterADiskStallAcceptsWrites() async throws {
    try await withHosts(1, members: [1]) { hosts in
      let log = try await hosts[1].group("a")!
      for step: UInt64 in 0..<30 {
        let end = hosts.world.now + 8_000_000_000 + step * 50_000_000
        hosts.platform(of: 1).stalls["a"] = [.writer: end]
        _ = try? await log.append([2])
        try await hosts.sleep(for: .seconds(10))
        try await log.append([3])
      }
    }
  }

  @Test func sleepKeepsTheEvidenceOfARollback() async throws {
    try await withHosts { hosts in
      let (leader, victim) = (leader(hosts), leader(hosts) % 3 + 1)
      let (other, path) = (
        6 - leader - victim, try await hosts[victim].group("a")!.configuration.directory
      )
      let old = hosts.platform(of: victim).disks[path]!.afterProcessCrash()
      hosts.isolate(other)
      try await hosts[leader].group("a")!.append([2])
      try await hosts.sleep(for: .seconds(20))
      hosts.kill(victim)
      hosts[disksOf: victim][path] = old
      try hosts.restart(victim)
      let node = try await hosts[victim].group("a")!
      while try await node.status()?.lossRecord == nil, hosts.now < .seconds(28) {
        try await hosts.sleep(for: .microseconds(100))
      }
      #expect(try await node.status()?.lossRecord != nil)
    }
  }

  @Test func groupRestartsWithoutAQuorumOfTheHosts() async throws {
    try await withHosts(5) { hosts in
      for id in hosts.hosts { hosts.cutPower(of: id) }
      for id in NodeID(1)...2 { try hosts.restart(id) }
      try await hosts[1].group("a")!.append([2])
      #expect(try await entryCount(hosts[2]) == 2)
      #expect(await code { try await hosts[1].create("b", members: [1]) } == .unavailable)
    }
  }

  @Test func nameStaysTakenWhileAQuorumHasMissedTheDeletion() async throws {
    try await withHosts(5) { hosts in
      for a in NodeID(1)...2 { for b in NodeID(3)...5 { hosts.world.separate(a, from: b) } }
      #expect(await code { try await hosts[4].delete("a") } == .unavailable)
      #expect(await code { try await hosts[4].create("a", members: [4]) } == .unavailable)
      hosts.kill(1)
      try await hosts[4].removeHost(1)
      try await hosts[4].create("a", members: [2, 3, 4])
      hosts.heal()
      try await hosts.sleep(for: .seconds(10))
      #expect(try await entryCount(hosts[2]) == 0)
    }
  }

  @Test func removedHostsThatReturnDoNotServeADeletedGroup() async throws {
    try await withHosts(5) { hosts in
      for id in NodeID(1)...2 { hosts.kill(id) }
      #expect(await code { try await hosts[4].delete("a") } == .unavailable)
      for id in NodeID(1)...2 { try await hosts[4].removeHost(id) }
      try await hosts[4].create("a", members: [3, 4, 5])
      try await hosts.sleep(for: .seconds(60))
      for id in NodeID(1)...2 { try hosts.restart(id) }
      await #expect(throws: GroupError.self) { try await hosts[1].group("a")?.append([2]) }
      #expect(hosts[1].readiness() == .removed)

      try await hosts.sleep(for: .seconds(1))
      for id in hosts.hosts { hosts.cutPower(of: id) }
      for id in NodeID(1)...2 { try hosts.restart(id) }
      await #expect(throws: GroupError.self) { try await hosts[1].group("a")?.append([2]) }
      #expect(hosts[1].readiness() == .removed)
    }
  }

  @Test(arguments: [NodeID(0), 1], [false, true])
  func groupThatShrinksDoesNotRelyOnAHostThatHasJustFailed(offset: NodeID, keepsIt: Bool)
    async throws
  {
    try await withHosts(5, configure: { $0.balancesLeaders = false }) { hosts in
      let (leader, dead) = (leader(hosts), (leader(hosts) + offset) % 3 + 1)
      let log = try await hosts[leader].group("a")!
      try await log.append([2])
      hosts.kill(dead)
      let change = hosts.start {
        try await hosts[leader].setMembers(of: "a", to: keepsIt ? [leader, dead] : [leader])
      }
      try await hosts.sleep(for: .seconds(30))
      try await log.append([3])
      #expect(try await log.status()?.members.count == (keepsIt ? 3 : 1))
      change.cancel()
    }
  }

  @Test(arguments: NodeID(1)...5, [false, true])
  func groupThatShrinksKeepsAnIntactCopy(intact: NodeID, isDown: Bool)
    async throws
  {
    try await withHosts(5, members: [1, 2, 3, 4, 5]) { hosts in
      let payload = Bytes("an entry with one intact copy")
      try await hosts[1].group("a")!.append(payload)
      try await hosts[1].group("a")!.append([2])
      try await hosts.sleep(for: .seconds(30))
      let others = hosts.hosts.filter { $0 != intact }
      for id in others {
        let path = try await hosts[id].group("a")!.configuration.directory
        try corrupt(payload, on: hosts.platform(of: id).disks[path]!)
      }
      if isDown { hosts.kill(intact) }
      try await hosts.sleep(for: .seconds(5))
      async let change: Void = hosts[others[3]].setMembers(of: "a", to: Set(others.suffix(2)))
      try await hosts.sleep(for: .seconds(20))
      if isDown { try hosts.restart(intact) }
      try await change
      for id in others.suffix(2) { try hosts.restart(id) }
      try await hosts.sleep(for: .seconds(30))
      #expect(try await entryCount(hosts[others[3]]) == 3)
    }
  }

  @Test func hostOfAnotherClusterIsNeitherLinkedNorRemoved() async throws {
    let other = try Hosts(hosts: 3, seed: 99) { GroupHost($0) { ReplicatedLog(configuration: $0) } }
    try await other.run {
      try await other[3].create("b", members: [3]).append([1])
      try await other.sleep(for: .seconds(5))
    }
    other.kill(3)
    try await withHosts(members: [1]) { hosts in
      hosts.kill(3)
      try await hosts[1].removeHost(3)
      hosts[disksOf: 3] = other[disksOf: 3]
      try hosts.restart(3)
      try await hosts.sleep(for: .seconds(10))
      #expect(hosts[3].readiness().reason == .noQuorum)
      #expect(try await entryCount(hosts[3], in: "b") == 1)
    }
  }

  @Test(arguments: [NodeID(2), 3], [false, true])
  func fullOrStalledMemberDelaysNeitherWritesNorMoves(bad: NodeID, isFull: Bool) async throws {
    try await withHosts(4, members: [1]) { hosts in
      let names = ["a", "b", "c", "d", "e", "f"]
      for name in names {
        try await hosts[1].create(name, members: [1])
        try await hosts[1].setMembers(of: name, to: [1, 2, 3])
      }
      let (platform, good) = (hosts.platform(of: bad), hosts[5 - bad])
      if isFull { platform.capacity = 0 }
      for name in names {
        if !isFull { platform.stalls[name] = [.writer: hosts.world.now + 300_000_000_000] }
        _ = try? await good.group(name)!.append(Blobs.set(1, bytes: 900_000))
      }
      try await hosts.sleep(for: .seconds(30))
      for i in 0..<60 {
        let (start, name) = (hosts.now, names[i % 6])
        if i >= 54 { try await good.move(name, from: 1, to: 4) }
        try await good.group(name)!.append([1])
        #expect(hosts.now - start < .seconds(i < 54 ? 1 : 5))
        try await hosts.sleep(for: .milliseconds(300))
      }
    }
  }

  @Test func staleMemberVotesForAReplicaThatHasLeftAndReturned() async throws {
    try await withHosts(5) { hosts in
      hosts.kill(3)
      try await hosts[1].move("a", from: 2, to: 4)
      try await hosts.sleep(for: .seconds(5))
      try await hosts[1].move("a", from: 4, to: 2)
      hosts.kill(1)
      try await hosts.sleep(for: .seconds(30))
      try hosts.restart(3)
      try await hosts[2].group("a")!.append([2])
      #expect(try await entryCount(hosts[3]) == 2)
    }
  }

  @Test func founderWithoutReplicasOrListFoundsNoSecondCluster() async throws {
    try await withHosts(1, members: [1]) { hosts in
      try hosts.join(2)
      try await hosts[1].addHost(2, at: hosts.address(of: 2))
      try await hosts[1].move("a", from: 1, to: 2)
      for host in hosts.hosts { hosts.cutPower(of: host) }
      hosts[disksOf: 1]["host1/directory"] = nil
      try hosts.restart(1)
      #expect(await code { try await hosts[1].create("a", members: [1]) } != nil)
    }
  }

  @Test func hostThatNeverBecameAVoterCanBeReplaced() async throws {
    try await withHosts { hosts in
      #expect(
        await code { try await hosts[1].addHost(4, at: hosts.address(of: 4)) } == .unavailable)
      try hosts.join(5)
      try await hosts[1].replaceHost(4, with: 5, at: hosts.address(of: 5))
      try await hosts[5].create("b", members: [1, 5]).append([1])
    }
  }

  @Test func listIsCopiedFromHostsThatTheConfigurationOmits() async throws {
    try await withHosts(configure: { if $0.id == 1 { $0.hosts = $0.hosts.filter { $0.key < 4 } } })
    { hosts in
      for new in NodeID(4)...5 {
        try hosts.join(new)
        try await hosts[1].replaceHost(new - 2, with: new, at: hosts.address(of: new))
        hosts.kill(new - 2)
      }
      hosts.kill(1)
      hosts[disksOf: 1]["host1/directory"] = nil
      try hosts.restart(1)
      try await hosts.sleep(for: .seconds(20))
      try await hosts[1].create("b", members: [1])
    }
  }

  @Test(arguments: [false, true]) func anotherHostCanStopOnceThisOneIsReady(losesLogs: Bool)
    async throws
  {
    try await withHosts { hosts in
      if !losesLogs { hosts.kill(3) }
      for i in 0..<30 { try await hosts[1].create("g\(i)", members: [1, 2, 3]).append([1]) }
      hosts.kill(3)
      hosts[disksOf: 3] = hosts[disksOf: 3].filter { !$0.key.contains("@") }
      try hosts.restart(3)
      while !hosts[3].readiness().isReady { try await hosts.sleep(for: .milliseconds(1)) }
      hosts.kill(2)
      try await hosts.sleep(for: .seconds(5))
      for i in 0..<30 { try await hosts[1].group("g\(i)")!.append([2]) }
    }
  }

  @Test func missingDirectoryNeverBecomesAnEmptyGroup() async throws {
    try await withHosts(members: [1]) { hosts in
      let path = try await hosts[1].group("a")!.configuration.directory
      hosts.kill(1)
      let disk = hosts[disksOf: 1].removeValue(forKey: path)
      try hosts.restart(1)
      #expect(await code { try await hosts[1].create("a", members: [1]) } == .replicaFailed)
      hosts.platform(of: 1).disks[path] = disk
      try await hosts.sleep(for: .seconds(10))
      #expect(try await entryCount(hosts[1]) == 1)
    }
  }

  @Test func moveDoesNotHideTheLossOfASoleReplica() async throws {
    try await withHosts(members: [1]) { hosts in
      let path = try await hosts[1].group("a")!.configuration.directory
      hosts.kill(1)
      let disk = hosts[disksOf: 1].removeValue(forKey: path)
      async let move = code { try await hosts[2].move("a", from: 1, to: 2) }
      try await hosts.sleep(for: .seconds(5))
      try hosts.restart(1)
      #expect(await code { try await hosts[1].group("a") } == .replicaFailed)
      hosts.platform(of: 1).disks[path] = disk
      #expect(await move == nil)
      #expect(try await entryCount(hosts[2]) == 1)
    }
  }

  @Test func memberThatKnowsNoneOfItsPeersIsFoundAfterALateStart() async throws {
    try await withHosts(5) { hosts in
      hosts.kill(3)
      try await hosts[1].setMembers(of: "a", to: [3, 4, 5])
      try await hosts.sleep(for: .seconds(10))
      try hosts.restart(3)
      hosts.platform(of: 3).stalls["a"] = [.background: hosts.world.now + 5_000_000_000]
      #expect(try await entryCount(hosts[3]) == 1)
    }
  }

  @Test(arguments: ["a@", "directory"]) func logThatIsDeletedDuringSleepIsCopiedAgain(name: String)
    async throws
  {
    try await withHosts { hosts in
      for id in hosts.hosts {
        let disk = hosts.platform(of: id).disks.first { $0.key.contains(name) }!.value
        for file in try disk.list() { try disk.remove(file.name) }
        try await hosts.sleep(for: .seconds(20))
      }
      #expect(try await entryCount(hosts[1]) == 1)
      #expect(try await hosts[3].placement(of: "a").isSettled)
    }
  }

  @Test func directoriesThatTheHostsDoNotKnowAreNeitherServedNorDeleted() async throws {
    try await withHosts(1, members: [1]) { hosts in
      let old = hosts.platform(of: 1).disks["host1/directory"]!.afterProcessCrash()
      let first = try await hosts[1].group("a")!.configuration
      try await hosts[1].delete("a")
      let second = try await hosts[1].create("a", members: [1]).configuration.directory
      try await hosts[1].create("n", members: [1]).append([1])
      hosts.kill(1)
      // The list is rolled back, and the second group is also put in the place of the first.
      hosts[disksOf: 1]["host1/directory"] = old
      let paths = [second, first.directory, "host1/old-\(first.group!)"]
      for path in paths { hosts[disksOf: 1][path] = hosts[disksOf: 1][second]!.afterProcessCrash() }
      for name in ["b", "c"] {
        try hosts.restart(1)
        #expect(await code { try await hosts[1].group("a") } == .replicaFailed)
        #expect(await code { try await hosts[1].create("n", members: [1]) } == .replicaFailed)
        try await hosts[1].create(name, members: [1]).append([1])
      }
      #expect(paths.allSatisfy { hosts.platform(of: 1).disks[$0] != nil })
    }
  }

  @Test func listThatWasRolledBackDeletesNoGroupThatHasMoved() async throws {
    try await withHosts(members: [1]) { hosts in
      let old = hosts.hosts.map {
        hosts.platform(of: $0).disks["host\($0)/directory"]!.afterProcessCrash()
      }
      try await hosts[1].setMembers(of: "a", to: [2, 3])
      for (id, disk) in zip(hosts.hosts, old) {
        hosts.kill(id)
        hosts[disksOf: id]["host\(id)/directory"] = disk
      }
      for id in hosts.hosts { try hosts.restart(id) }
      try await hosts.sleep(for: .seconds(30))
      #expect(await code { try await hosts[1].group("a") } == .replicaFailed)
      try await hosts[1].setMembers(of: "a", to: [2, 3])
      #expect(try await entryCount(hosts[2]) == 1)
    }
  }

  @Test func hostThatWasRolledBackDoesNotServeAGroupThatHasMoved() async throws {
    try await withHosts(members: [1]) { hosts in
      let old = hosts.platform(of: 1).disks.mapValues { $0.afterProcessCrash() }
      try hosts.restart(1)
      try await hosts[1].setMembers(of: "a", to: [2, 3])
      hosts.kill(1)
      hosts[disksOf: 1] = old
      try hosts.restart(1)
      try await hosts.sleep(for: .seconds(30))
      #expect((try? await hosts[1].group("a")) == nil)
      hosts.kill(1)
      hosts[disksOf: 1]["host1/directory"] = nil
      try hosts.restart(1)
      try await hosts.sleep(for: .seconds(30))
      #expect(hosts[1].readiness().isReady && hosts[1].status()!.replicas.isEmpty)
    }
  }

  @Test(arguments: [[1, 2, 3], [2, 3]] as [Set<NodeID>])
  func oldCopyOfASoleVoterDoesNotStart(movingThrough members: Set<NodeID>) async throws {
    try await withHosts(members: [1]) { hosts in
      let path = try await hosts[1].group("a")!.configuration.directory
      let old = hosts.platform(of: 1).disks[path]!.afterProcessCrash()
      for next in [members, [1, 2, 3]] { try await hosts[1].setMembers(of: "a", to: next) }
      hosts.kill(1)
      hosts[disksOf: 1][path] = old
      try hosts.restart(1)
      #expect(await code { try await hosts[1].group("a") } == .replicaFailed)
    }
  }

  @Test(arguments: [[1, 2, 4], [1, 2, 3, 4]] as [Set<NodeID>])
  func oldCopyOfASoleVoterDoesNotStartDuringAMove(to members: Set<NodeID>) async throws {
    try await withHosts(5, members: [1]) { hosts in
      let path = try await hosts[1].group("a")!.configuration.directory
      let old = hosts.platform(of: 1).disks[path]!.afterProcessCrash()
      hosts.kill(4)
      async let move = code { try await hosts[1].setMembers(of: "a", to: members) }
      try await hosts.sleep(for: .seconds(10))
      hosts.kill(1)
      hosts[disksOf: 1][path] = old
      try hosts.restart(1)
      _ = await move
      #expect(await code { try await hosts[1].group("a") } == .replicaFailed)
    }
  }

  @Test(arguments: 0..<40 as Range<UInt64>) func soleReplicaIsPutBackFileByFile(seed: UInt64)
    async throws
  {
    try await withHosts(members: [1]) { hosts in
      let path = try await hosts[1].group("a")!.configuration.directory
      hosts.kill(1)
      let original = hosts[disksOf: 1].updateValue(SimulatedDisk(), forKey: path)!
      var random = SplitMix64(seed: seed)
      for file in try original.list().shuffled(using: &random) {
        try hosts.restart(1)
        try await hosts.sleep(for: .seconds(4))
        hosts.kill(1)
        let disk = hosts[disksOf: 1][path]!
        try? disk.remove(file.name)
        try disk.open(file.name, .create)
          .write(original.open(file.name, .read).read(file.size, at: 0), at: 0)
      }
      try hosts.restart(1)
      #expect(try await entryCount(hosts[1]) == 1)
    }
  }

  @Test func hostThatKnowsOfItsRollbackDoesNotServeAnOldSoleVoter() async throws {
    try await withHosts(members: [1]) { hosts in
      let old = hosts.platform(of: 1).disks.mapValues { $0.afterProcessCrash() }
      try hosts.restart(1)
      hosts.kill(3)
      try await hosts[1].setMembers(of: "a", to: [1, 2])
      hosts.kill(1)
      hosts[disksOf: 1] = old
      try hosts.restart(1)
      try await hosts.sleep(for: .seconds(30))
      #expect((try? await hosts[1].group("a")) == nil)
      hosts.kill(1)
      hosts[disksOf: 1]["host1/directory"] = nil
      for _ in 0..<2 {
        try hosts.restart(1)
        try await hosts.sleep(for: .seconds(10))
        #expect((try? await hosts[1].group("a")) == nil)
      }
    }
  }

  @Test(arguments: [[1, 2, 3], [2, 3], [2]] as [Set<NodeID>], [false, true])
  func oldCopyOfASoleFounderStops(movingTo members: Set<NodeID>, lacksABoot: Bool) async throws {
    let listed = Mutex<[NodeID: String]>([:])
    let hosts = try Hosts(hosts: 1) {
      var configuration = $0
      listed.withLock { $0.merge(configuration.hosts) { $1 } }
      configuration.hosts = listed.withLock { $0 }
      return GroupHost(configuration) { ReplicatedLog(configuration: $0) }
    }
    try await hosts.run(timeout: .seconds(100)) {
      try await hosts[1].create("a", members: [1]).append([1])
      let old = hosts.platform(of: 1).disks.mapValues { $0.afterProcessCrash() }
      if lacksABoot { try hosts.restart(1) }
      for id in [2, 3] as [NodeID] {
        try hosts.join(id)
        try await hosts[1].addHost(id, at: hosts.address(of: id))
      }
      try await hosts[1].setMembers(of: "a", to: members)
      try await hosts[2].group("a")!.append([2])
      hosts.kill(1)
      hosts[disksOf: 1] = old
      // The remaining host has no quorum, so no leader contradicts the copy.
      if members == [2] { hosts.kill(3) }
      try await hosts.sleep(for: .seconds(10))
    }
    for _ in 0..<2 {
      try hosts.restart(1)
      #expect((try? await hosts.run { try await hosts[1].group("a")?.append([3]) }) == nil)
      hosts.advance(by: .seconds(5))
      #expect(!hosts.isUp(1) || !hosts[1].readiness().isReady)
    }
    hosts.kill(1)
    hosts[disksOf: 1]["host1/directory"] = nil
    for id in [1, 3] as [NodeID] where !hosts.isUp(id) { try hosts.restart(id) }
    try await hosts.run(timeout: .seconds(100)) {
      try await hosts.sleep(for: .seconds(30))
      #expect(hosts[1].readiness().isReady)
      #expect(try await entryCount(hosts[2]) == 2)
    }
  }

  @Test func oldCopyOfASoleVoterIsCheckedAfterItHasMetAMember() async throws {
    try await withHosts(5, members: [1]) { hosts in
      let old = hosts.platform(of: 1).disks.mapValues { $0.afterProcessCrash() }
      try await hosts[1].setMembers(of: "a", to: [1, 2, 3])
      try await hosts[1].group("a")!.append([2])
      for id in hosts.hosts { hosts.kill(id) }
      hosts[disksOf: 1] = old
      for id in hosts.hosts {
        try hosts.restart(id)
        try await hosts.sleep(for: .seconds(10))
      }
      #expect(await code { try await hosts[1].group("a") } == .replicaFailed)
      #expect(try await entryCount(hosts[2]) == 2)
    }
  }

  @Test func oldCopyOfASoleVoterDoesNotLeadItsFormerLearner() async throws {
    try await withHosts(5, members: [1]) { hosts in
      let node = try await hosts[1].group("a")!
      hosts.setRoundTripDelay(.milliseconds(20))
      async let move = code { try await hosts[1].setMembers(of: "a", to: [2]) }
      while try await node.status()?.members.count == 1 {
        try await hosts.sleep(for: .milliseconds(1))
      }
      try await node.append([2])
      let old = hosts.platform(of: 1).disks.mapValues { $0.afterProcessCrash() }
      try #require(await node.status()?.members.last?.suffrage.votes == false)
      #expect(await move == nil)
      try await hosts[2].group("a")!.append([3])
      try await hosts.sleep(for: .seconds(1))
      for id in hosts.hosts { hosts.kill(id) }
      hosts[disksOf: 1] = old
      // Each start raises the term of the old copy.
      for id in [1, 1, 1, 1, 1, 2, 3] as [NodeID] {
        try hosts.restart(id)
        try await hosts.sleep(for: .seconds(10))
      }
      #expect(try await entryCount(hosts[2]) == 3)
    }
  }

  @Test(arguments: ["x", "y"]) func newGroupDeletesNoForgottenGroup(name: String) async throws {
    try await withHosts { hosts in
      let old = hosts.hosts.map {
        hosts.platform(of: $0).disks["host\($0)/directory"]!.afterProcessCrash()
      }
      try await hosts[1].provision("x", members: [3])
      let path = try await hosts[3].group("x")!.configuration.directory
      for (id, disk) in zip(hosts.hosts, old) {
        hosts.kill(id)
        hosts[disksOf: id]["host\(id)/directory"] = disk
      }
      for id in [1, 2] as [NodeID] { try hosts.restart(id) }
      try await hosts[1].create(name, members: [1, 2])
      try hosts.restart(3)
      try await hosts.sleep(for: .seconds(30))
      #expect(hosts.platform(of: 3).disks[path] != nil)
      #expect(hosts[3].status()?.replicas.last?.state == .failed)
    }
  }

  @Test(arguments: [false, true]) func founderThatLosesAChangeOfMembersRepairsItself(
    losesFiles: Bool
  ) async throws {
    try await withHosts(members: [1], configure: { $0.options.snapshots = SnapshotPolicy() }) {
      hosts in
      try await hosts[1].setMembers(of: "a", to: [1, 2, 3])
      let path = try await hosts[1].group("a")!.configuration.directory
      try await hosts.sleep(for: .seconds(5))
      hosts.kill(1)
      let disk = hosts[disksOf: 1][path]!
      if losesFiles {
        for file in try disk.list() where SegmentName(file.name) != nil || file.name == "watermark"
        {
          try disk.remove(file.name)
        }
      } else {
        for _ in 0..<4 { try corrupt(Bytes("host-2"), on: disk) }
      }
      try hosts.restart(1)
      try await hosts.sleep(for: .seconds(30))
      #expect(try await entryCount(hosts[1]) == 1)
    }
  }

  @Test func stuckMovesDelayNeitherOtherMovesNorDeletions() async throws {
    try await withHosts(members: [1]) { hosts in
      for i in 0..<30 { try await hosts[1].create("g\(i)", members: [1]).append([1]) }
      let moves = (0..<30).map { i in
        hosts.platform(of: 3).stalls["g\(i)"] = [.writer: hosts.world.now + 100_000_000_000]
        return hosts.start { try await hosts[1].move("g\(i)", from: 1, to: 3) }
      }
      try await hosts.sleep(for: .seconds(2))
      let start = hosts.now
      #expect(try await hosts[3].group("g28") == nil)
      try await hosts[1].move("a", from: 1, to: 2)
      let deletion = hosts.start { try await hosts[1].delete("g29") }
      while hosts[1].status()!.replicas.count > 29 { try await hosts.sleep(for: .seconds(1)) }
      #expect(hosts.now - start < .seconds(5))
      for task in moves + [deletion] { task.cancel() }
    }
  }

  @Test func followerWithASmallDiskLearnsOfADeletion() async throws {
    try await withHosts(configure: { $0.reserveBytes = 16 << 20 }) { hosts in
      let (leader, small) = (leader(hosts), leader(hosts) % 3 + 1)
      hosts.platform(of: small).capacity = 18 << 20
      var random = SplitMix64(seed: 1)
      let payload = Bytes((0..<40_000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
      for _ in 0..<600 {
        try await hosts[leader].group("a")!.append(payload)
        try await hosts.sleep(for: .milliseconds(20))
      }
      for i in 0..<30 { try await hosts[leader].create("g\(i)", members: [leader]) }
      try await hosts[leader].delete("a")
      try await hosts.sleep(for: .seconds(10))
      try await hosts[small].create("b", members: [small]).append(payload)
    }
  }

  @Test(arguments: [1, 8])
  func followerThatFillsTheDiskDoesNotStopOtherGroups(count: Int) async throws {
    try await withHosts(configure: { ($0.reserveBytes, $0.balancesLeaders) = (16 << 20, false) }) {
      hosts in
      let (leader, small) = (leader(hosts), leader(hosts) % 3 + 1)
      for i in 0..<count { try await hosts[small].create("b\(i)", members: [small]).append([1]) }
      hosts.platform(of: small).capacity = 18 << 20
      var (random, last) = (SplitMix64(seed: 1), LogIndex(0))
      let payload = Bytes((0..<40_000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
      for _ in 0..<600 {
        last = try await hosts[leader].group("a")!.append(payload)
        try await hosts.sleep(for: .milliseconds(20))
      }
      // The directory group can take the disk below the floor of 2 MiB.
      let platform = hosts.platform(of: small)
      platform.capacity! -= Int(platform.root.freeBytes) - 1_800_000
      for _ in 0..<3 {
        try hosts.restart(small)
        try await hosts.sleep(for: .seconds(20))
        for i in 0..<count { #expect(try await entryCount(hosts[small], in: "b\(i)") == 1) }
      }
      try await hosts[leader].group("a")!.trim(before: last)
      try await hosts.sleep(for: .seconds(60))
      #expect(try await entryCount(hosts[small]) == 1)
      try await hosts[small].group("b0")!.append(payload)
    }
  }

  @Test func smallDiskThatAnotherProcessFillsHasAReserve() async throws {
    try await withHosts(1, members: [1], configure: { $0.reserveBytes = 16 << 20 }) { hosts in
      // The first capacity makes the host give up the reserve of its unlimited disk.
      for capacity in [18 << 20, 64 << 20] {
        hosts.platform(of: 1).capacity = capacity
        try await hosts.sleep(for: .seconds(20))
      }
      let used = 64 << 20 - Int(hosts.platform(of: 1).root.freeBytes)
      hosts.platform(of: 1).capacity = used
      try hosts.restart(1)
      try await hosts[1].group("a")!.append([1])
      try await hosts[1].delete("a")
    }
  }

  @Test func backupCoversAGroupThatIsMovingAway() async throws {
    try await withHosts(members: [1]) { hosts in
      hosts.kill(2)
      let move = hosts.start { try await hosts[1].move("a", from: 1, to: 2) }
      try await hosts.sleep(for: .seconds(5))
      #expect(
        await code { try await hosts[1].backUp { _ in throw CancellationError() } }
          == .incompleteBackup)
      #expect(
        await code { try await hosts[1].importGroup("a", from: "copy", members: [1]) }
          == .groupExists)
      move.cancel()
    }
  }

  @Test func disabledReplicaDoesNotStart() async throws {
    try await withHosts(configure: { $0.disabledGroups = $0.id == 3 ? ["b"] : [] }) { hosts in
      try await hosts[1].create("b", members: [1, 2, 3]).append([1])
      #expect(await code { try await hosts[3].group("b") } == .replicaFailed)
      #expect(hosts[3].status()?.replicas.map(\.state) == [.asleep, .disabled])
    }
  }

  @Test(arguments: [15, 16]) func blockedGroupsDoNotStopTheOthers(count: Int) async throws {
    try await withHosts(1, members: [1]) { hosts in
      for i in 0..<count {
        let log = try await hosts[1].create("g\(i)", members: [1])
        try await log.append([1])
        for lane in HostLane.essential {
          hosts.platform(of: 1).stalls["g\(i)", default: [:]][lane] =
            hosts.world.now + 200_000_000_000
          log.preparedRuntime.host.execute(on: lane) {}
        }
      }
      try await hosts.sleep(for: .seconds(10))
      try await hosts[1].group("a")!.append([2])
      try await hosts[1].group("a")!.takeSnapshot()
      #expect(hosts.now < .seconds(100))
      #expect(hosts[1].readiness().isReady == (count < 16))
    }
  }

  @Test(arguments: [false, true]) func deletionsInIdleGroupsMakeRoomForAnother(restarts: Bool)
    async throws
  {
    let hosts = try blobHost(capacity: 32 << 20)
    try await hosts.run(timeout: .seconds(1000)) {
      func fill(_ names: [String]) async throws -> Int {
        var counts = names.map { _ in 0 }
        for i in (0..<250 * names.count).map({ $0 % names.count }) {
          let node = try await hosts[1].create(names[i], members: [1])
          if (try? await node.perform(Blobs.set(counts[i], bytes: 100_000))) != nil {
            counts[i] += 1
          }
          try await hosts.sleep(for: .milliseconds(100))
        }
        return counts.reduce(0, +)
      }
      let total = try await fill(["a", "b", "c", "d"])
      #expect((80..<160).contains(total))
      for name in ["b", "c", "d"] {
        for key in 0..<total / 3 { try await hosts[1].group(name)!.perform(Blobs.delete(key)) }
      }
      if restarts {
        hosts.kill(1)
        try hosts.restart(1)
      }
      try await hosts.sleep(for: .seconds(15))
      #expect(try await fill(["a"]) > total * 4 / 5)
    }
  }

  @Test func fullHostFinishesASlowSnapshotTransferUnderWrites() async throws {
    let hosts = try TestHosts(hosts: 2) {
      var configuration = $0
      configuration.options.snapshots = SnapshotPolicy()
      configuration.options.snapshots?.entriesKept = 0
      configuration.options.raft.chunkBytes = 2 << 10
      return GroupHost(configuration) {
        ReplicatedStateMachine(
          Blobs(), codec: CommandCodec(command: Blobs.codec, output: nil), configuration: $0)
      }
    }
    try await hosts.run(timeout: .seconds(1000)) {
      let (node, platform) = (try await hosts[1].create("a", members: [1]), hosts.platform(of: 1))
      for i in 0..<40 { try await hosts[1].create("g\(i)", members: [1]) }
      for key in 0..<80 { try await node.perform(Blobs.set(key, bytes: 100_000)) }
      for _ in 0..<2 {
        try await node.perform(Blobs.set(80, bytes: 8))
        try await node.takeSnapshot()
      }
      platform.capacity = platform.disks.values.reduce(28 << 20) { $0 + $1.usedBytes }
      try await hosts.sleep(for: .seconds(30))
      hosts.setRoundTripDelay(.milliseconds(100))
      async let move: Void = hosts[1].setMembers(of: "a", to: [1, 2])
      for _ in 0..<90 {
        try await node.perform(Blobs.set(80, bytes: 8))
        try await hosts.sleep(for: .seconds(1))
      }
      #expect(try await hosts[1].placement(of: "a").isSettled)
      hosts.setRoundTripDelay(.zero)
      try await move
    }
  }

  @Test(arguments: [900_000, 3_000_000]) func sleepingGroupsReleaseTheSpaceThatAWriteNeeds(
    bytes: Int
  ) async throws {
    let hosts = try blobHost(capacity: 128 << 20)
    try await hosts.run(timeout: .seconds(1000)) {
      let names = (0..<24).map { "g\($0)" }
      for name in names { try await hosts[1].create(name, members: [1]) }
      for name in names {
        for _ in 0..<6_000_000 / bytes {
          var attempts = 15
          while (try? await hosts[1].group(name)!.perform(Blobs.set(1, bytes: bytes))) == nil {
            attempts -= 1
            try #require(attempts > 0, "\(name) has no room, although no group has data")
            try await hosts.sleep(for: .seconds(1))
          }
          try await hosts[1].group(name)!.perform(Blobs.delete(1))
        }
        try await hosts.sleep(for: .seconds(3))
      }
    }
  }

  @Test(arguments: [4, 100]) func compressibleGroupsLeaveRoomForDeletions(ratio: Int) async throws {
    let hosts = try blobHost(capacity: 128 << 20)
    try await hosts.run(timeout: .seconds(1000)) {
      let small = try await hosts[1].create("small", members: [1])
      for key in 0..<100 { try await small.perform(Blobs.set(key, bytes: 6000)) }
      var total = 0
      filling: for name in (0..<40).map({ "g\($0)" }) {
        guard let node = try? await hosts[1].create(name, members: [1]) else { break }
        for key in 0..<16 {
          let head = Blobs.set(key, bytes: 250_000 / ratio).array
          let blob = Bytes(head + repeatElement(0, count: 250_000 - head.count))
          guard (try? await node.perform(blob)) != nil else { break filling }
          total += blob.count
        }
        try await hosts.sleep(for: .seconds(2))
      }
      // The state counts twice, for two snapshots.
      #expect((32 << 20..<64 << 20).contains(total))
      try await hosts.sleep(for: .seconds(30))
      for key in 0..<100 { try await small.perform(Blobs.delete(key)) }
    }
  }

  @Test(arguments: [(false, false), (false, true), (true, false), (true, true)], [false, true])
  func wokenGroupAdmitsNoEntryByOutdatedGrants(_ setup: (Bool, Bool), forwards: Bool) async throws {
    let (isLeaderFull, readsFirst) = setup
    try await withHosts(configure: { $0.balancesLeaders = false }) { hosts in
      let log = try await hosts[forwards ? leader(hosts) % 3 + 1 : leader(hosts)].group("a")!
      let entry = Blobs.set(1, bytes: 3_000_000)
      func leave(_ bytes: Int) async throws {
        for id in NodeID(1)...3 where isLeaderFull || id != leader(hosts) {
          let platform = hosts.platform(of: id)
          platform.capacity = platform.disks.values.reduce(bytes) { $0 + $1.usedBytes }
        }
        try await hosts.sleep(for: .seconds(30))
      }
      try await leave(1 << 30)
      try await log.append([2])
      try await hosts.sleep(for: .seconds(5))
      try await leave(6 << 20)
      if readsFirst { #expect(try await entryCount(hosts[1]) == 2) }
      let error = await #expect(throws: ReplicatedLogError.self) { try await log.append(entry) }
      #expect(error?.mayHaveTakenEffect == false)
      #expect(try await entryCount(hosts[1]) == 2)
      try await leave(1 << 30)
      try await log.append(entry)
    }
  }

  @Test func hostIsNotRemovedIfTheOthersWouldLackAQuorum() async throws {
    try await withHosts(members: [1]) { hosts in
      hosts.kill(3)
      try await hosts.sleep(for: .seconds(5))
      #expect(await code { try await hosts[1].removeHost(2) } == .unavailable)
      #expect(hosts[1].status()?.hosts.map(\.id) == [1, 2, 3])
      for host in NodeID(2)...3 { try await hosts[1].removeHost(5 - host) }
    }
  }

  @Test func entriesThatWaitForTheDiskAreBoundedPerHost() async throws {
    let window = 64 << 10
    try await withHosts(configure: {
      ($0.options.raft.inflightBytesMax, $0.options.raft.messageBytesMax) = (window, window)
      $0.balancesLeaders = false
    }) { hosts in
      var (random, names) = (SplitMix64(seed: 1), (0..<36).map { "g\($0)" })
      for name in names {
        try await hosts[1].create(name, members: [1])
        try await hosts[1].setMembers(of: name, to: [1, 2, 3])
      }
      let payload = Bytes((0..<window).map { _ in UInt8(truncatingIfNeeded: random.next()) })
      var received = 0
      let end = hosts.world.now + 22_000_000_000
      for name in names {
        hosts.platform(of: 3).stalls[name] = [.writer: end]
        let index = try await hosts[1].group(name)!.append(payload)
        try await hosts.sleep(for: .milliseconds(500))
        if try await hosts[3].group(name)!.status()!.last.index >= index { received += 1 }
      }
      #expect((16...33).contains(received))
      try await hosts.sleep(for: .seconds(10))
      for name in names { #expect(try await entryCount(hosts[3], in: name) == 1) }
    }
  }

  @Test func groupsThatWakeCannotTakeTheSameSpace() async throws {
    try await withHosts(1, members: [1]) { hosts in
      let platform = hosts.platform(of: 1)
      platform.capacity = 48 << 20
      var (random, logs) = (SplitMix64(seed: 1), [ReplicatedLog<Bytes>]())
      let payload = Bytes((0..<200_000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
      for i in 0..<12 {
        logs.append(try await hosts[1].create("g\(i)", members: [1]))
        try await hosts.sleep(for: .seconds(3))
      }
      var last = [LogIndex](repeating: 0, count: logs.count)
      for (i, log) in logs.enumerated() {
        while let index = try? await log.append(payload) { last[i] = index }
      }
      #expect(platform.disks.values.allSatisfy { $0.diskFullErrors == 0 })
      #expect((20..<44).contains(platform.disks.values.reduce(0) { $0 + $1.usedBytes } >> 20))
      for (log, index) in zip(logs, last) { try await log.trim(before: index + 1) }
      try await hosts.sleep(for: .seconds(10))
      for log in logs { try await log.append(payload) }
    }
  }

  @Test func unarchivedEntriesYieldToOtherGroups() async throws {
    let store = SimulatedArchiveStore()
    store.capacity = 0
    let hosts = try Hosts(hosts: 3) {
      GroupHost($0) {
        var node = $0
        if node.directory.contains("/a@") { node.archive = ArchiveOptions(store: store) }
        return ReplicatedLog(configuration: node)
      }
    }
    try await hosts.run(timeout: .seconds(1000)) {
      for id: NodeID in 1...3 { hosts.platform(of: id).capacity = 64 << 20 }
      var random = SplitMix64(seed: 1)
      let payload = Bytes((0..<200_000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
      let a = try await hosts[1].create("a", members: [1, 2, 3])
      let b = try await hosts[1].create("b", members: [1, 2, 3])
      for _ in 0..<400 where hosts.platform(of: 2).root.freeBytes > 12 << 20 {
        if let index = try? await a.append(payload) { try await a.trim(before: index) }
        try await hosts.sleep(for: .milliseconds(200))
      }
      for _ in 0..<100 {
        while (try? await b.append(payload)) == nil { try await hosts.sleep(for: .seconds(10)) }
        try await hosts.sleep(for: .milliseconds(200))
      }
    }
  }

  @Test func unarchivedEntriesStayWhileTheHostIsNotFull() async throws {
    let store = SimulatedArchiveStore()
    let hosts = try Hosts(hosts: 1) {
      GroupHost($0) {
        var node = $0
        node.archive = ArchiveOptions(store: store)
        return ReplicatedLog(configuration: node)
      }
    }
    hosts.platform(of: 1).capacity = 128 << 20
    try await hosts.run(timeout: .seconds(1000)) {
      let log = try await hosts[1].create("a", members: [1])
      var last = try await log.append([1])
      try await hosts.sleep(for: .seconds(30))
      store.isAvailable = false
      for _ in 0..<290 {
        last = try await log.append(Blobs.set(1, bytes: 200_000))
        try await log.trim(before: last)
        try await hosts.sleep(for: .milliseconds(200))
      }
      try await hosts.sleep(for: .seconds(60))
      store.isAvailable = true
      try await hosts.sleep(for: .seconds(120))
      func points() throws -> [ClosedRange<LogIndex>] {
        try Archive(store: store).catalog().restorePoints
      }
      #expect(try points().count == 1 && points()[0].contains(last))
    }
  }

  @Test func groupsShareOneDiskAndRecoverFromFillingIt() async throws {
    try await withHosts(1, members: [1]) { hosts in
      let platform = hosts.platform(of: 1)
      platform.capacity = 16 << 20
      var (random, last) = (SplitMix64(seed: 1), [LogIndex](repeating: 0, count: 2))
      let payload = Bytes((0..<40_000).map { _ in UInt8(truncatingIfNeeded: random.next()) })
      let logs = try await [hosts[1].create("b", members: [1]), hosts[1].create("c", members: [1])]
      for _ in 0..<300 {
        for i in 0..<2 { last[i] = (try? await logs[i].append(payload)) ?? last[i] }
        try await hosts.sleep(for: .milliseconds(50))
      }
      #expect((220..<400).contains(last[0] + last[1]))
      #expect(platform.disks.values.allSatisfy { $0.diskFullErrors == 0 })
      #expect(await code { try await hosts[1].create("d", members: [1]) } == .diskFull)
      try await hosts.sleep(for: .seconds(10))
      try await logs[0].trim(before: last[0])
      try await hosts.sleep(for: .seconds(10))
      for log in logs { try await log.append(payload) }
    }
  }
}
