import LogArchive
import LogBuffers
import LogFormat
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO
import SimulatedStorage
import Testing

@Suite struct ArchivingTests {
  private let store = SimulatedArchiveStore()

  private func cluster(
    nodes: Int = 3, seed: UInt64 = 1,
    _ configure: @escaping (inout NodeConfiguration) -> Void = { _ in }
  ) throws -> BlobCluster {
    let cluster = try BlobCluster(nodes: nodes, seed: seed) { [store] in
      var configuration = $0
      configuration.archive = ArchiveOptions(store: store)
      configuration.archive?.interval = .milliseconds(200)
      configure(&configuration)
      return ReplicatedStateMachine(
        Blobs(), codec: CommandCodec(command: Blobs.codec, output: nil),
        configuration: configuration)
    }
    _ = try cluster.leader()
    cluster.advance(by: .milliseconds(500))
    return cluster
  }

  /// Writes 32 KB and takes a snapshot on every node, several times.
  private func writeAndSnapshot(_ cluster: BlobCluster, rounds: Int = 4) async throws {
    for _ in 0..<rounds {
      for _ in 0..<2 { try cluster.perform(Blobs.set(0)) }
      cluster.advance(by: .milliseconds(100))
      for node in cluster.nodes where cluster.isUp(node) {
        _ = try await cluster.run { try await cluster[node].takeSnapshot() }
      }
    }
  }

  @Test func storeThatIsSlowerThanTheWritesStillGetsRestorePoints() async throws {
    let cluster = try TestCluster(nodes: 1) { [store] in
      var configuration = $0
      configuration.archive = ArchiveOptions(store: store)
      configuration.archive?.unarchivedBytesMax = 800_000
      return ReplicatedLog(codec: Blobs.codec, configuration: configuration)
    }
    for i in 0..<600 {
      cluster.host(of: 1).stall(.archive, until: cluster.world.now + 700_000_000)
      try await cluster.run {
        try await cluster[1].trim(before: max(cluster[1].append(Blobs.set(0)), 5) - 4)
        if i.isMultiple(of: 15) { try await cluster[1].takeSnapshot() }
      }
      cluster.advance(by: .milliseconds(100))
    }
    let points = try await Archive(store: store).catalog().restorePoints
    #expect(points.count > 1 && points.last!.upperBound > 800, "\(points)")
  }

  private func archiveStatus(_ cluster: BlobCluster) async throws -> ArchiveStatus {
    let leader = try cluster.leader()
    return try await cluster.run { try await cluster[leader].storage()!.archive! }
  }

  private func commit(_ cluster: BlobCluster) async throws -> LogIndex {
    try await cluster.status(of: try cluster.leader()).commit
  }

  private var restorePoints: [ClosedRange<LogIndex>] {
    get throws { try Archive(store: store).catalog().restorePoints }
  }

  @Test func newLeaderClosesTheBacklogOfAnOutageAndAllNodesThenCompact() async throws {
    let cluster = try cluster()
    let archived = try await commit(cluster)
    store.isAvailable = false
    try await writeAndSnapshot(cluster)
    let failing = try await archiveStatus(cluster)
    #expect(failing.error != nil && failing.lagEntries >= 6 && failing.lag > .zero)
    for node in cluster.nodes { #expect(try await cluster.status(of: node).compacted <= archived) }

    let old = try cluster.leader()
    cluster.kill(old)
    _ = try cluster.leader()
    try cluster.restart(old)
    store.isAvailable = true
    cluster.advance(by: .seconds(1))
    let (last, status) = (try await commit(cluster), try await archiveStatus(cluster))
    #expect(try restorePoints == [0...last])
    #expect(status.restorePoints == 0...last && status.error == nil && status.lag == .zero)
    for node in cluster.nodes where node != old {
      #expect(try await cluster.status(of: node).compacted > archived)
    }
  }

  @Test func followersUploadTheBacklogThatTheLeaderLacks() async throws {
    let cluster = try cluster { if $0.id == 3 { $0.archive?.unarchivedBytesMax = 50_000 } }
    let (archived, old) = (try await commit(cluster), try cluster.leader())
    if old != 3 { try await cluster.run { try await cluster[old].transferLeadership(to: 3) } }
    store.isAvailable = false
    try await writeAndSnapshot(cluster, rounds: 6)
    store.isAvailable = true
    cluster.advance(by: .seconds(2))
    #expect(try restorePoints.count == 2)
    cluster.advance(by: .seconds(12))
    #expect(try await restorePoints == [0...commit(cluster)])
    for node in cluster.nodes { #expect(try await cluster.status(of: node).compacted > archived) }
  }

  @Test func backlogAboveTheLimitIsCompactedAndLeavesAGap() async throws {
    let cluster = try cluster(nodes: 1) { $0.archive?.unarchivedBytesMax = 50_000 }
    let archived = try await commit(cluster)
    store.isAvailable = false
    try await writeAndSnapshot(cluster, rounds: 6)
    let snapshot = try await commit(cluster)
    try cluster.perform(Blobs.delete(0))
    store.isAvailable = true
    cluster.advance(by: .seconds(1))
    #expect(try restorePoints == [0...archived, snapshot...snapshot + 1])
    #expect(try await archiveStatus(cluster).gapCount == 1)
  }

  @Test func backlogDoesNotUseSpaceThatWritesNeed() async throws {
    let cluster = try cluster(nodes: 1)
    cluster[diskOf: 1].capacity = 600_000
    store.isAvailable = false
    try await writeAndSnapshot(cluster, rounds: 20)
    #expect(cluster[diskOf: 1].diskFullErrors == 0)
  }

  @Test func pruningKeepsTheRetentionPeriod() async throws {
    let cluster = try cluster(nodes: 1) { $0.archive?.retention = .seconds(4) }
    try await writeAndSnapshot(cluster, rounds: 1)
    let first = try await commit(cluster)
    cluster.advance(by: .seconds(3))
    #expect(try restorePoints == [0...first])
    try await writeAndSnapshot(cluster, rounds: 1)
    cluster.advance(by: .seconds(3))
    #expect(try await restorePoints == [first...commit(cluster)])
  }

  @Test func leaderThatHasLostItsQuorumUploadsWhenItStops() async throws {
    let cluster = try cluster { $0.archive?.interval = .seconds(60) }
    try cluster.perform(Blobs.set(0))
    let (leader, last) = (try cluster.leader(), try await commit(cluster))
    for node in cluster.nodes.filter({ $0 != leader }) + [leader] {
      cluster[node].stop()
      cluster.advance(by: .seconds(4))
    }
    #expect(try restorePoints == [0...last])
  }

  @Test func quietNodeTakesSnapshotsForPruning() async throws {
    let cluster = try cluster(nodes: 1) {
      $0.archive?.retention = .seconds(4)
      $0.options.snapshots = SnapshotPolicy()
    }
    for _ in 0..<20 {
      try cluster.perform(Blobs.set(0, bytes: 8))
      cluster.advance(by: .seconds(1))
    }
    #expect(try restorePoints.count == 1 && (4...8).contains(restorePoints[0].count))
  }

  @Test(arguments: [true, false]) func fullStoreRecovers(grows: Bool) async throws {
    let cluster = try cluster(nodes: 1) { $0.archive?.retention = .seconds(8) }
    store.capacity = store.usedBytes
    try await writeAndSnapshot(cluster, rounds: 10)
    // This leaves room for a base, but not for the backlog.
    store.capacity += 50_000
    cluster.advance(by: .seconds(2))
    #expect(try await archiveStatus(cluster).error != nil)
    if grows { store.capacity = .max }
    cluster.advance(by: .seconds(grows ? 1 : 9))
    let (last, status) = (try await commit(cluster), try await archiveStatus(cluster))
    #expect(try restorePoints == [(grows ? 0 : last)...last] && status.error == nil)
  }

  @Test(arguments: ["/", "/snapshot-"]) func emptiedStoreIsReportedAndFilledAgain(part: String)
    async throws
  {
    let cluster = try cluster(nodes: 1)
    for name in try store.list().keys where name.contains(part) { try store.delete(name) }
    try cluster.perform(Blobs.set(0))
    var errors: [String] = []
    for _ in 0..<20 {
      cluster.advance(by: .milliseconds(50))
      if let error = try await archiveStatus(cluster).error { errors.append(error) }
    }
    #expect(errors.first?.contains("has disappeared") == true)
    #expect(try await restorePoints == [0...commit(cluster)])
  }

  @Test(arguments: [true, false])
  func followersReportALeaderThatUsesAnotherStore(isShared: Bool) async throws {
    let cluster = try cluster {
      $0.archive?.retention = .seconds(8)
      if !isShared { $0.archive?.store = SimulatedArchiveStore() }
    }
    for _ in 0..<25 {
      try cluster.perform(Blobs.set(0, bytes: 8))
      cluster.advance(by: .seconds(1))
    }
    let leader = try cluster.leader()
    for node in cluster.nodes {
      let error = try await cluster.run { try await cluster[node].storage()!.archive!.error }
      #expect(error?.contains("same store") == (isShared || node == leader ? nil : true))
    }
  }

  @Test func pruningKeepsTheOlderBaseUntilACorruptOneIsReplaced() async throws {
    let cluster = try cluster(nodes: 1) { $0.archive?.retention = .seconds(4) }
    for _ in 0..<2 {
      try await writeAndSnapshot(cluster, rounds: 1)
      cluster.advance(by: .seconds(1.5))
    }
    let catalog = try await Archive(store: store).catalog()
    let bases = catalog.objects.filter { $0.kind == .snapshot && $0.last.index > 0 }
    for base in bases {
      var chunk: Bytes? = [0]
      try store.put(base.name, size: 1) { chunk.take() }
    }
    let (archive, last) = (Archive(store: store), try await commit(cluster))
    var errors = ""
    for _ in 0..<60 {
      cluster.advance(by: .milliseconds(100))
      var intact = try await archive.catalog()
      _ = try archive.verify(&intact)
      #expect(intact.base(for: last) != nil)
      errors += try await archiveStatus(cluster).error ?? ""
    }
    #expect(errors.contains("is corrupt"))
    #expect(try await archive.verify().restorePoints == [last...last])
  }

  @Test func historyContinuesAfterAnOutageOfMoreTermsThanTheLogRemembers() async throws {
    let cluster = try cluster(nodes: 1)
    store.isAvailable = false
    for _ in 0...EpochHistory.countMax {
      try cluster.restart(1)
      try cluster.perform(Blobs.set(0, bytes: 8))
    }
    store.isAvailable = true
    cluster.advance(by: .seconds(1))
    #expect(try await restorePoints == [0...commit(cluster)])
    #expect(try await archiveStatus(cluster).error == nil)
  }

  @Test func hungStoreIsReportedAsFailing() async throws {
    let cluster = try cluster(nodes: 1)
    cluster.host(of: 1).stall(.archive, until: 40_000_000_000)
    try cluster.perform(Blobs.set(0, bytes: 8))
    cluster.advance(by: .seconds(35))
    #expect(try await archiveStatus(cluster).error?.contains("not responded") == true)
    cluster.advance(by: .seconds(10))
    #expect(try await archiveStatus(cluster).error == nil)
  }

  @Test func anotherClustersArchiveIsNotModified() async throws {
    _ = try cluster(nodes: 1)
    let objects = try store.list()
    let other = try cluster(nodes: 1, seed: 2)
    try other.perform(Blobs.set(0))
    other.advance(by: .seconds(1))
    #expect(try await archiveStatus(other).error?.contains("another cluster") == true)
    #expect(try store.list() == objects)
  }

  @Test func logThatWasRolledBackReportsAForkUntilTheOtherSideIsAbandoned() async throws {
    let cluster = try cluster(nodes: 1)
    let copy = cluster[diskOf: 1].afterProcessCrash()
    for _ in 0..<2 { try cluster.perform(Blobs.set(0, bytes: 8)) }
    cluster.advance(by: .seconds(1))
    let archive = Archive(store: store)
    let old = try await archive.catalog()
    cluster.kill(1)
    cluster[diskOf: 1] = copy
    try cluster.restart(1)
    for _ in 0..<5 { try cluster.perform(Blobs.set(1, bytes: 8)) }
    cluster.advance(by: .seconds(1))
    #expect(try await archiveStatus(cluster).error?.contains("rolled back") == true)
    let error = await #expect(throws: ArchiveError.self) { try await archive.verify() }
    #expect(error?.code == .forked)
    try await archive.abandon(old.history)
    cluster.advance(by: .seconds(6))
    #expect(try await archiveStatus(cluster).error == nil)
    #expect(try await archive.verify().restorePoints == [0...commit(cluster)])
    #expect(try await archive.verify(old.history).restorePoints == old.restorePoints)
  }
}
