import LogFormat
import LogIO
import LogStorage
import RaftLogTesting
import RaftNode
import SimulatedIO
import Testing

/// Tests `ReplicatedLog` in a simulated cluster.
@Suite struct PlainLogTests {
  private let cluster: TestCluster<ReplicatedLog<Int>>

  init() throws {
    cluster = try TestCluster { ReplicatedLog(codec: .json(Int.self), configuration: $0) }
  }

  /// Appends one entry at a time. Each occupies a page, so about 14 fill a segment.
  @discardableResult
  private func append(_ values: ClosedRange<Int>) async throws -> [LogIndex] {
    let log = cluster[try cluster.leader()]
    var indices: [LogIndex] = []
    for value in values { indices.append(try await log.append(value)) }
    return indices
  }

  /// Takes two snapshots on each running node, which deletes all segments that are not retained.
  private func compact() async throws {
    for _ in 1...2 {
      // This appends an entry that changes nothing.
      let leader = cluster[try cluster.leader()]
      let policy = try await leader.retention
      try await leader.setRetention(bytes: policy.bytes, age: policy.age)
      for id in cluster.nodes where cluster.isUp(id) {
        _ = try await cluster[id].bounds
        try await cluster[id].takeSnapshot()
      }
    }
  }

  @Test func emptyLogHasEmptyBoundsAndReads() async throws {
    try await cluster.run {
      let bounds = try await cluster[1].bounds
      #expect(bounds.isEmpty && bounds.lastIndex == 0)
      #expect(try await cluster[1].entries().values() == [])
    }
  }

  @Test func trimThatRemovesNothingAppendsNothingButChecksItsFence() async throws {
    try await cluster.run {
      let first = try await append(1...3)[0]
      try await cluster[1].trim(before: first)
      let leader = cluster[try cluster.leader()]
      let before = try #require(try await leader.status())
      for id in cluster.nodes {
        try await cluster[id].trim(before: first)
        try await cluster[id].trim(before: first, fence: before.term)
        let error = await requestError {
          try await cluster[id].trim(before: first, fence: before.term - 1)
        }
        #expect(error?.code == .fenced)
      }
      #expect(try await leader.status()?.commit == before.commit)
    }
  }

  @Test func electionsDoNotAffectBoundsReadsOrConditions() async throws {
    try await cluster.run {
      let indices = try await append(1...3)
      for id in cluster.nodes { try cluster.restart(id) }
      let log = cluster[try cluster.follower()]
      let bounds = try await log.bounds
      #expect(bounds.firstIndex == indices[0] && bounds.lastIndex == indices[2])
      #expect(try await log.entries().values() == [1, 2, 3])
      #expect(try await log.append(4, ifLastIndexIs: indices[2]) > indices[2] + 1)
    }
  }

  @Test func backlogIsAppliedWithoutPausingBetweenBatches() async throws {
    // A batch that is read from disk ends with its segment. Pauses would add up to over 500 ms.
    let last = try await cluster.run { try await append(1...800).last! }
    let follower = try cluster.follower()
    cluster.advance(by: .seconds(1))
    try cluster.restart(follower)
    cluster.advance(by: .milliseconds(200))
    let status = try #require(try await cluster.run { try await cluster[follower].status() })
    #expect(status.snapshot?.index ?? 0 == 0 && status.applied >= last)
  }

  @Test func oneOfConcurrentConditionalAppendsSucceeds() async throws {
    try await cluster.run {
      let attempts = (0..<6).map { value in
        cluster.start { try await cluster[NodeID(value % 3 + 1)].append(value, ifLastIndexIs: 0) }
      }
      var errors: [ReplicatedLogError] = []
      for attempt in attempts {
        do { _ = try await attempt.value } catch let error as ReplicatedLogError {
          errors.append(error)
        }
      }
      let last = try await cluster[1].bounds.lastIndex
      #expect(errors.count == 5)
      #expect(errors.allSatisfy { $0.code == .unexpectedIndex && $0.lastIndex == last })
      #expect(try await cluster[1].entries().values().count == 1)
    }
  }

  /// Appends 32 entries, and restarts the nodes from copies in which node 1 has compacted some. A
  /// copy of a running node can combine an old snapshot with a manifest from after a later trim.
  private func loseRetainedEntries(in cluster: TestCluster<ReplicatedLog<Int>>) async throws {
    for value in 1...32 { try await cluster[1].append(value) }
    try await cluster[1].takeSnapshot()
    let copies = cluster.nodes.map { cluster[diskOf: $0].afterProcessCrash() }
    try await trimAndScrub(cluster)
    for id in cluster.nodes { cluster.kill(id) }
    for name in ManifestHeader.names {
      let file = try cluster[diskOf: 1].open(name, .read)
      try copies[0].open(name, .update).write(file.read(file.size(), at: 0), at: 0)
    }
    for (id, copy) in zip(cluster.nodes, copies) {
      cluster[diskOf: id] = copy
      try cluster.restart(id)
    }
  }

  private func trimAndScrub(_ cluster: TestCluster<ReplicatedLog<Int>>) async throws {
    try await cluster[1].trim(before: 32)
    try await cluster[1].takeSnapshot()
    try await cluster.sleep(for: .seconds(5))
    #expect(try await cluster[1].scrub().corruptFiles == [])
  }

  @Test func lostRetainedEntriesAreReportedAndNotPassedOn() async throws {
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedLog(codec: .json(Int.self), configuration: $0)
    }
    try await cluster.run {
      try await loseRetainedEntries(in: cluster)
      try await cluster[1].append(33)
      let faults = try await cluster[1].scrub().corruptFiles
      #expect(faults.count == 1 && faults[0].contains("retains entries"))
      for start in [ReadPosition.earliest, .time(.epoch)] {
        let error = await requestError {
          for try await _ in cluster[1].follow(from: start) { break }
        }
        #expect(error?.code == .storage)
      }
      try await cluster[1].setRetention(age: .seconds(3600))
      try await cluster.sleep(for: .seconds(1))
      try cluster.join(2)
      let error = await requestError { try await cluster[1].add(2, at: cluster.address(of: 2)) }
      #expect(error?.message.contains("lacks retained entries") == true)
      try await trimAndScrub(cluster)
      try await cluster[1].add(2, at: cluster.address(of: 2))
    }
  }

  @Test func trimThatHasYetToBeReplayedIsNotReportedAsALoss() async throws {
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedLog(codec: .json(Int.self), configuration: $0)
    }
    try await cluster.run {
      for value in 1...40 { try await cluster[1].append(value) }
      try await cluster[1].takeSnapshot()
      try await trimAndScrub(cluster)
      cluster.kill(1)
      let disk = cluster[diskOf: 1]
      let newest = try #require(disk.list().map(\.name).filter { $0.hasPrefix("snapshot-") }.max())
      try disk.open(newest, .update).write([0xFF, 0xFF], at: 20)
      try disk.remove("watermark")
      try cluster.restart(1)
      var entries = cluster[1].follow().makeAsyncIterator()
      #expect(try await entries.next()?.index == 32)
    }
  }

  @Test func nodeThatLacksRetainedEntriesGivesUpLeadership() async throws {
    try await cluster.run {
      try await loseRetainedEntries(in: cluster)
      for _ in 1...50 where try cluster.leader() != 1 {
        for id in cluster.nodes { try cluster.restart(id) }
      }
      try #require(try cluster.leader() == 1)
      try await cluster.sleep(for: .seconds(5))
      #expect(try await cluster[1].scrub().corruptFiles.count == 1)
      let leader = cluster[try cluster.leader()]
      #expect(leader !== cluster[1])
      #expect(try await leader.entries().values() == Array(1...32))
      let error = await requestError { try await leader.transferLeadership(to: 1) }
      #expect(error?.code == .invalidRequest)
    }
  }

  /// Recovering the quorum would discard the entries after the corrupt one.
  @Test func clusterWithoutAnIntactCopyOfAnEntryRejectsAppends() async throws {
    try await cluster.run {
      try await append(1...2)
      try await append(123_456_789...123_456_789)
      try await append(3...5)
      try await cluster.sleep(for: .seconds(1))
      for id in cluster.nodes { cluster.kill(id) }
      for id in cluster.nodes {
        let disk = cluster[diskOf: id]
        for name in try disk.list().map(\.name) where name.hasSuffix(".wal") {
          let file = try disk.open(name, .update)
          guard let range = try file.read(file.size(), at: 0).array.firstRange(of: "123456789".utf8)
          else { continue }
          try file.write([0x30], at: range.lowerBound)
        }
        try cluster.restart(id)
      }
      try await cluster.sleep(for: .seconds(20))
      for id in cluster.nodes {
        let error = await requestError { try await cluster[id].append(6) }
        #expect(error?.code == .notLeader && error?.unreadiness == .awaitingRepair)
      }
    }
  }

  @Test func lastIndexSurvivesTrimsAndSnapshots() async throws {
    try await cluster.run {
      let last = try await append(1...30)[29]
      let error = await #expect(throws: ReplicatedLogError.self) {
        try await cluster[1].trim(before: last + 100)
      }
      #expect(error?.code == .outOfRange)
      #expect(try await cluster[1].entries().values().count == 30)
      try await cluster[1].trim(before: last + 1)
      try await compact()
      for id in cluster.nodes { try cluster.restart(id) }
      let bounds = try await cluster[2].bounds
      #expect(bounds.isEmpty && bounds.lastIndex == last)
      try await cluster[2].append(31, ifLastIndexIs: last)
      #expect(try await cluster[3].entries().values() == [31])
    }
  }

  @Test func trimmedReadReportsTheFirstIndex() async throws {
    try await cluster.run {
      let indices = try await append(1...40)
      try await cluster[1].trim(before: indices[35])
      try await compact()
      #expect(try await cluster[2].follow().first { _ in true }?.value == 36)
      let error = await requestError { try await cluster[2].entries(from: .index(1)).values() }
      #expect(error?.code == .trimmed && error?.firstIndex == indices[35])
    }
  }

  @Test func readBeyondTheCommitIndexFails() async throws {
    try await cluster.run {
      let last = try await append(1...3)[2]
      for id in cluster.nodes {
        let log = cluster[id]
        #expect(try await log.entries(from: .after(last), consistency: .local).values() == [])
        let errors = await [
          requestError { try await log.entries(from: .after(last + 1)).values() },
          requestError { try await log.entries(from: .after(.max), consistency: .local).values() },
          requestError { try await log.follow(from: .after(last + 1)).values() },
          requestError { try await log.read(last + 1) },
        ]
        #expect(errors.allSatisfy { $0?.code == .outOfRange })
      }
    }
  }

  @Test func laggingNodeAcceptsAPositionFromAnotherNode() async throws {
    try await cluster.run {
      let id = try cluster.follower()
      cluster.isolate(id)
      let indices = try await append(1...5)
      let log = cluster[id]
      let next = cluster.start {
        try await log.follow(from: .after(indices[3])).first { _ in true }
      }
      let single = cluster.start { try await log.read(indices[2]) }
      try await cluster.sleep(for: .milliseconds(500))
      cluster.heal()
      #expect(try await next.value?.value == 5)
      #expect(try await single.value.value == 3)
    }
  }

  @Test func readReturnsOneEntryWithoutALeader() async throws {
    try await cluster.run {
      let first = try await append(1...2)
      for id in cluster.nodes { try cluster.restart(id) }
      let third = try await append(3...3)[0]
      let log = cluster[try cluster.follower()]
      try await log.trim(before: first[1])
      cluster.kill(try cluster.leader())
      cluster.isolate(log.configuration.id)
      #expect(try await [log.read(first[1]).value, log.read(third).value] == [2, 3])
      #expect(await requestError { try await log.read(first[0]) }?.code == .trimmed)
      #expect(await requestError { try await log.read(first[1] + 1) }?.code == .invalidRequest)
    }
  }

  @Test func trimOfInternalEntriesDoesNotFailAReader() async throws {
    try await cluster.run {
      let first = try await append(1...1)[0]
      try await cluster[1].trim(before: first)
      #expect(try await cluster[1].entries(from: .after(0)).values() == [1])
      let second = try await append(2...2)[0]
      try await compact()
      for id in cluster.nodes { try cluster.restart(id) }
      try await cluster[1].trim(before: second)
      #expect(second > first + 1)
      #expect(try await cluster[2].entries(from: .after(first)).values() == [2])
      let error = await requestError { try await cluster[2].entries(from: .index(first)).values() }
      #expect(error?.code == .trimmed)
    }
  }

  @Test(arguments: [false, true]) func laggingNodeReceivesTheRetainedRange(isNew: Bool) async throws
  {
    try await cluster.run {
      let id = isNew ? 4 : try cluster.follower()
      if !isNew { cluster.kill(id) }
      let indices = try await append(1...100)
      try await cluster[cluster.leader()].trim(before: indices[40])
      try await compact()
      let leader = cluster[try cluster.leader()]
      #expect(try await #require(leader.status()).compacted > 2)
      if isNew {
        try cluster.join(id)
        try await leader.add(id, at: cluster.address(of: id))
      } else {
        try cluster.restart(id)
      }
      #expect(try await cluster[id].entries().values() == Array(41...100))
      try cluster.restart(id)
      cluster.isolate(id)
      try await cluster.sleep(for: .seconds(1))
      cluster.heal()
      #expect(try await cluster[id].entries().values() == Array(41...100))
    }
  }

  @Test func logStartsAfterTheEntriesThatQuorumRecoveryLost() async throws {
    try await cluster.run {
      try await append(1...40)
      try await compact()
    }
    for id in cluster.nodes { cluster.kill(id) }
    let (survivor, recovered) = (cluster[diskOf: 1], SimulatedDisk())
    let segments = try survivor.list().map(\.name).filter { SegmentName($0) != nil }
    try survivor.remove(segments.sorted()[1])
    _ = try QuorumRecovery(from: survivor).createCluster(
      1, at: cluster.address(of: 1), in: recovered, options: .small, seed: 9,
      reporter: StorageReporter(nil))
    let new = try TestCluster(nodes: 1) { ReplicatedLog(codec: .json(Int.self), configuration: $0) }
    new.kill(1)
    new[diskOf: 1] = recovered
    try new.restart(1)
    try await new.run {
      let first = try await #require(new[1].entries().first { _ in true })
      #expect(first.value > 1)
      #expect(try await new[1].entries().values() == Array(first.value...40))
      #expect(try await new[1].bounds.firstIndex == first.index)
    }
  }

  @Test func sizeLimitFreesSpaceOnEveryReplica() async throws {
    try await cluster.run {
      try await cluster[1].setRetention(bytes: 700)
      try await append(1...200)
      try await cluster.sleep(for: .seconds(30))
      let kept = try await cluster[1].entries().values()
      #expect((25...70).contains(kept.count) && kept.last == 200)
      for id in cluster.nodes {
        #expect(try await cluster[id].entries().values() == kept)
        #expect(try await #require(cluster[id].storage()).segments.count <= 6)
      }
    }
  }

  @Test func sizeLimitCountsSegmentsThatACrashHasCut() async throws {
    let cluster = try TestCluster(nodes: 1) { ReplicatedLog(configuration: $0) }
    try await cluster.run {
      try await cluster[1].setRetention(bytes: 40_000)
      for _ in 1...30 {
        for _ in 1...4 { try await cluster[1].append([UInt8](repeating: 1, count: 3976)) }
        try cluster.restart(1)
      }
      try await cluster.sleep(for: .seconds(3))
      #expect((10...18).contains(try await cluster[1].entries().values().count))
    }
  }

  @Test func ageLimitSurvivesARestartAndKeepsRecentEntries() async throws {
    try await cluster.run {
      try await cluster[1].setRetention(age: .seconds(10))
      try await append(1...2)
      try await cluster.sleep(for: .seconds(5))
      try await append(3...4)
      for id in cluster.nodes { try cluster.restart(id) }
      #expect(try await cluster[2].retention.age == .seconds(10))
      try await cluster.sleep(for: .seconds(3))
      #expect(try await cluster[2].entries().values() == [1, 2, 3, 4])
      try await cluster.sleep(for: .seconds(3))
      #expect(try await cluster[2].entries().values() == [3, 4])
      try await cluster[2].setRetention()
      try await cluster.sleep(for: .seconds(12))
      #expect(try await cluster[3].entries().values() == [3, 4])
    }
  }

  @Test func followingReadWaitsThroughAFailoverAndEndsWithTheNode() async throws {
    try await cluster.run {
      let log = cluster[try cluster.follower()]
      let consumer = cluster.start { try await log.follow().values() }
      try await append(1...3)
      cluster.kill(try cluster.leader())
      try await append(4...6)
      try await cluster.sleep(for: .seconds(1))
      log.stop()
      #expect(try await consumer.value == Array(1...6))
    }
  }

  @Test func enqueuedAppendsCommitInOrderBeforeAGracefulStop() async throws {
    try await cluster.run {
      let log = cluster[try cluster.leader()]
      var pending: [PendingAppend] = []
      for value in 1...50 { pending.append(try await log.enqueue([value])) }
      log.stop()
      for append in pending { try await append.committed() }
      #expect(try await cluster[cluster.leader()].entries().values() == Array(1...50))
    }
  }

  @Test func appendFromACancelledTaskHasNoEffect() async throws {
    try await cluster.run {
      let task = cluster.start { try await cluster[1].append(1) }
      task.cancel()
      let error = await requestError { try await task.value }
      #expect(error?.code == .cancelled && error?.mayHaveTakenEffect == false)
      let bounds = try await cluster[1].bounds
      #expect(bounds.isEmpty)
    }
  }

  @Test func invalidArgumentsAreRejected() async throws {
    try await cluster.run {
      let log = cluster[try cluster.leader()]
      let errors = await [
        requestError { try await log.append(contentsOf: []) },
        requestError { try await log.setRetention(bytes: 0) },
        requestError { try await log.setRetention(age: .seconds(-1)) },
        requestError { try await log.add(4, at: "host:70000") },
        requestError { try await log.add(4, at: "unknown:1") },
      ]
      #expect(errors.allSatisfy { $0?.code == .invalidRequest })
    }
  }

  @Test func smallPayloadsDoNotShareTheirBatch() async throws {
    let cluster = try TestCluster(nodes: 1) { ReplicatedLog(configuration: $0) }
    let (first, second) = try await cluster.run {
      try await cluster[1].append(contentsOf: (0..<400).map { [UInt8($0 % 256)] })
      return (try await cluster[1].entries().values(), try await cluster[1].entries().values())
    }
    // Slices of a batch would be adjacent.
    let addresses = first.map { unsafe $0.withUnsafeBytes { Int(bitPattern: $0.baseAddress) } }
    #expect(first.count == 400 && first == second)
    #expect(zip(addresses, addresses.dropFirst()).allSatisfy { $1 - $0 != 1 })
  }
}
