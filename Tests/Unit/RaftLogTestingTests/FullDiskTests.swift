import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftLog
import RaftLogTesting
import RaftNode
import SimulatedIO
import Synchronization
import Testing

/// Retains each command, and also keeps half of it. A command of one byte releases them all.
private struct IndexedBlobs: StateMachine {
  private var blobs = Blobs()
  private(set) var firstRetainedIndex: LogIndex?

  static func freesSpace(_ command: Bytes) -> Bool { Blobs.freesSpace(command) }

  mutating func apply(_ command: Bytes, context: CommandContext) {
    firstRetainedIndex = command.count == 1 ? context.index : firstRetainedIndex ?? context.index
    blobs.apply(command[0..<command.count / 2 + 1], context: context)
  }

  func snapshot() -> StateCapture {
    { [firstRetainedIndex, capture = blobs.snapshot()] writer in
      try writer.write(record: Bytes(firstRetainedIndex?.description ?? "none"))
      try capture(&writer)
    }
  }

  mutating func restore(from reader: inout StateReader) throws {
    firstRetainedIndex = try reader.readRecord().flatMap { LogIndex($0.text) }
    try blobs.restore(from: &reader)
  }
}

/// Has no state, and treats every command as a deletion.
private struct Deleter: StateMachine, Codable {
  static func freesSpace(_ command: Bytes) -> Bool { true }
  mutating func apply(_ command: Bytes, context: CommandContext) {}
}

@Suite struct FullDiskTests {
  private static let capacity = 1 << 20

  /// Adds keys from `first` until the cluster rejects one, and returns that key.
  private func fill(_ cluster: BlobCluster, from first: Int = 0) throws -> Int {
    for key in first..<256 {
      do {
        try cluster.perform(Blobs.set(key), on: cluster.follower())
        cluster.advance(by: .milliseconds(50))
      } catch let error as ReplicatedLogError {
        #expect(error.code == .storage)
        return key
      }
    }
    Issue.record("the cluster never rejected a write")
    return 256
  }

  private func restartAll(_ cluster: TestCluster<some TestableNode>) throws {
    for node in cluster.nodes {
      let capacity = cluster[diskOf: node].capacity
      try cluster.restart(node)
      cluster[diskOf: node].capacity = capacity
    }
  }

  private func fillByOtherProcess(_ cluster: BlobCluster, _ nodes: [NodeID]) {
    for node in nodes { cluster[diskOf: node].capacity = cluster[diskOf: node].usedBytes }
    cluster.advance(by: .seconds(1))
  }

  @Test(arguments: [1, 3], [false, true])
  func deletingPartOfTheDataEndsEachFill(nodes: Int, restarts: Bool) async throws {
    let cluster = try Blobs.cluster(nodes: nodes)
    for node in cluster.nodes { cluster[diskOf: node].capacity = Self.capacity }
    var (first, end) = (0, 0)
    for _ in 0..<3 {
      let previous = end
      end = try fill(cluster, from: end)
      #expect(end - previous >= 4 && (end - first) * 16_000 > Self.capacity / 4)
      if restarts { try restartAll(cluster) }
      #expect(try cluster.read(on: cluster.follower()) { $0.values.count } == end - first)
      for key in first..<first + 8 {
        try cluster.perform(Blobs.delete(key), on: cluster.follower())
      }
      first += 8
      cluster.advance(by: .seconds(3))
      for node in cluster.nodes { #expect(try await !cluster.isDiskFull(node)) }
    }
  }

  @Test func largeFallbackSnapshotYieldsAfterARestart() async throws {
    let cluster = try Blobs.cluster(nodes: 1)
    for command in [{ Blobs.set($0) }, Blobs.delete] {
      for key in 0..<50 { try cluster.perform(command(key)) }
      _ = try await cluster.run { try await cluster[1].takeSnapshot() }
    }
    cluster.advance(by: .seconds(2))
    try #require(try cluster.snapshotFileCount(of: 1) == 2)
    cluster[diskOf: 1].capacity = cluster[diskOf: 1].usedBytes + 100_000
    try restartAll(cluster)
    #expect(try fill(cluster) > 16)
    #expect(cluster[diskOf: 1].diskFullErrors == 0)
  }

  @Test(arguments: [100, 300, 600, 900])
  func followerKeepsRoomToRetryASnapshotThatFailedOnce(pauseMilliseconds: Int) async throws {
    let cluster = try Blobs.cluster()
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    cluster[diskOf: follower].capacity = Self.capacity
    for key in 0..<16 { try cluster.perform(Blobs.set(key), on: leader) }
    cluster.advance(by: .seconds(2))
    try cluster.perform(Blobs.set(0), on: follower)
    cluster[diskOf: follower].capacity = 0
    let index = try? await cluster.run { try await cluster[follower].takeSnapshot() }
    try #require(index == nil)
    cluster[diskOf: follower].capacity = Self.capacity
    cluster.advance(by: .milliseconds(pauseMilliseconds))
    try await cluster.run {
      for key in 0..<100 { try await cluster[leader].perform(Blobs.set(key % 16)) }
    }
    cluster.advance(by: .seconds(20))
    #expect(try cluster.read(on: follower) { $0.values.count } == 16)
  }

  /// The trim is among the entries that the follower has received and cannot store.
  @Test(arguments: [false, true], [false, true])
  func followerWithoutRoomForItsBacklogGetsASnapshot(wasIsolated: Bool, inNewTerm: Bool)
    async throws
  {
    let cluster = try logs(nodes: 3)
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    let other = try #require(cluster.nodes.first { $0 != leader && $0 != follower })
    cluster[diskOf: follower].capacity = 2 * Self.capacity
    if wasIsolated { cluster.isolate(follower) }
    var last: LogIndex = 0
    for key in 0..<200 {
      last = try await cluster.run { try await cluster[leader].append(Blobs.set(key)) }
    }
    cluster.heal()
    cluster.advance(by: .seconds(3))
    try #require(try await cluster.status(of: follower).applied < last)
    if inNewTerm {
      try await cluster.run { try await cluster[leader].transferLeadership(to: other) }
    }
    try await cluster.run { [last] in try await cluster[other].trim(before: last - 3) }
    for node in [leader, other] {
      cluster.advance(by: .seconds(1))
      _ = try await cluster.run { try await cluster[node].takeSnapshot() }
    }
    cluster.advance(by: .seconds(10))
    #expect(try await cluster.status(of: follower).applied > last)
    cluster.isolate(leader)
    cluster.advance(by: .seconds(3))
    _ = try await cluster.run { try await cluster[follower].append(Blobs.set(0)) }
  }

  @Test func partialSnapshotYieldsToTheEntriesOfTheNextLeader() async throws {
    let cluster = try Blobs.cluster { $0.raft.chunkBytes = 16_000 }
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    let disk = cluster[diskOf: follower]
    disk.capacity = Self.capacity
    cluster.isolate(follower)
    for key in 0..<100 {
      try cluster.perform(Blobs.set(key % 22), on: leader)
      if key > 96 { _ = try await cluster.run { try await cluster[leader].takeSnapshot() } }
    }
    cluster.host(of: follower).limitBandwidth(bytesPerSecond: 1_000_000)
    cluster.heal()
    let name = DirectoryEvidence.FileNames.receivedFile
    while try !disk.list().contains(where: { $0.name == name && $0.size > 280_000 }) {
      try #require(cluster.now < .seconds(60))
      cluster.advance(by: .milliseconds(5))
    }
    cluster.isolate(leader)
    cluster.advance(by: .seconds(30))
    #expect(try cluster.read(on: follower) { $0.values.count } == 22)
    #expect(disk.diskFullErrors == 0)
  }

  /// The snapshot fits only in place of the follower's headroom, with `slack` bytes to spare.
  @Test(arguments: [0, 10_000, 30_000, 60_000])
  func snapshotThatBarelyFitsIsInstalledDespiteAnyCrash(slack: Int) async throws {
    let cluster = try Blobs.cluster { $0.engine.reserveBytes = 64 << 10 }
    let (leader, follower) = (try cluster.leader(), try cluster.follower())
    cluster[diskOf: follower].capacity = Self.capacity
    try cluster.perform(Blobs.delete(0))
    cluster.advance(by: .seconds(2))
    cluster.isolate(follower)
    for key in 0..<50 {
      try cluster.perform(Blobs.set(key), on: leader)
      if key > 46 { _ = try await cluster.run { try await cluster[leader].takeSnapshot() } }
    }
    let disk = cluster[diskOf: follower]
    let snapshot = try cluster[diskOf: leader].list().map(\.size).max()!
    let headroom = try #require(try disk.list().first { $0.name == "headroom" })
    disk.capacity = disk.usedBytes - headroom.size + snapshot + slack
    var states: [DiskState] = []
    disk.willMutate = { states.append($0) }
    cluster.heal()
    cluster.advance(by: .seconds(20))
    #expect(try cluster.read(on: follower) { $0.values.count } == 50)
    let group = try #require(try DirectoryEvidence.collect(disk).manifest?.state.group)
    for state in states.flatMap({ [$0, $0.synced] }) {
      let crashed = SimulatedDisk(state)
      crashed.capacity = disk.capacity
      _ = try NodeOpener.open(
        follower, crashed, group: group, options: cluster[follower].configuration.options, seed: 1,
        reporter: StorageReporter(nil))
    }
  }

  @Test(arguments: [2, 3], [false, true])
  func deletionsRecoverFromAnotherProcess(fullDisks: Int, restarts: Bool) async throws {
    let cluster = try Blobs.cluster()
    for key in 0..<30 { try cluster.perform(Blobs.set(key)) }
    let leader = try cluster.leader()
    let full = Array((cluster.nodes.filter { $0 != leader } + [leader]).prefix(fullDisks))
    fillByOtherProcess(cluster, full)
    if restarts {
      try restartAll(cluster)
      cluster.advance(by: .seconds(2))
    }
    for node in full { #expect(try await cluster.isDiskFull(node)) }
    #expect(try fill(cluster, from: 30) == 30)
    for node in cluster.nodes { #expect(try cluster.read(on: node) { $0.values.count } == 30) }
    // A deletion occupies two pages, so the headroom of this small log takes only a few of them.
    let node = cluster[try cluster.follower()]
    try await cluster.run {
      try await withThrowingDiscardingTaskGroup { group in
        for key in 0..<30 { group.addTask { try await node.perform(Blobs.delete(key)) } }
      }
    }
    cluster.advance(by: .seconds(3))
    #expect(try fill(cluster) > 5)
  }

  @Test func stateThatGrowsWithRetainedCommandsFitsInASnapshot() throws {
    let cluster = try TestCluster(nodes: 1) {
      var configuration = $0
      configuration.options.snapshots = SnapshotPolicy()
      return ReplicatedStateMachine(
        IndexedBlobs(), codec: CommandCodec(command: Blobs.codec, output: nil),
        configuration: configuration)
    }
    cluster[diskOf: 1].capacity = 2 * Self.capacity
    cluster.advance(by: .seconds(1))
    let stored = (0..<256).prefix { (try? cluster.perform(Blobs.set($0))) != nil }
    #expect((30..<128).contains(stored.count))
    try cluster.perform(Blobs.delete(0))
    cluster.advance(by: .seconds(3))
    try cluster.perform(Blobs.set(0))
  }

  @Test func repeatedKeysTakeNoSpaceOnAFullDisk() async throws {
    let output = LogCodec<Void>(encode: { _ in [] }, decode: { _ in })
    let cluster = try TestCluster(nodes: 1) {
      ReplicatedStateMachine(
        IndexedBlobs(), codec: CommandCodec(command: Blobs.codec, output: output), configuration: $0
      )
    }
    cluster[diskOf: 1].capacity = 2 * Self.capacity
    cluster.advance(by: .seconds(1))
    let stored = (0..<256).filter {
      (try? cluster.perform(Blobs.set($0), idempotencyKey: "\($0)")) != nil
    }
    let last = try await cluster.status(of: 1).last
    for key in stored { try cluster.perform(Blobs.set(key), idempotencyKey: "\(key)") }
    #expect(try await cluster.status(of: 1).last == last && stored.count > 20)
    try cluster.perform(Blobs.delete(0))
    cluster.advance(by: .seconds(3))
    try cluster.perform(Blobs.set(0))
  }

  /// A command that only reorders the state can undo its compression.
  @Test func compressibleStateCountsWithItsFullSize() throws {
    let cluster = try Blobs.cluster(nodes: 1)
    cluster[diskOf: 1].capacity = Self.capacity
    cluster.advance(by: .seconds(1))
    let stored = (0...UInt8.max).prefix {
      (try? cluster.perform(Bytes([UInt8](repeating: $0, count: 16_000)))) != nil
    }
    #expect((15...32).contains(stored.count))
    for key in stored { try cluster.perform(Blobs.delete(Int(key))) }
    cluster.advance(by: .seconds(3))
    try cluster.perform(Blobs.set(0))
  }

  @Test(arguments: [1, 3]) func internalEntriesDoNotFillAnEmptyLog(nodes: Int) async throws {
    let cluster = try TestCluster(nodes: nodes) {
      var configuration = $0
      configuration.options.engine.paddingBytesMax = .max
      return ReplicatedLog<Bytes>(configuration: configuration)
    }
    let last = try await cluster.run { try await cluster[1].append([1]) }
    try await cluster.run { try await cluster[1].trim(before: last + 1) }
    for node in cluster.nodes { cluster[diskOf: node].capacity = Self.capacity }
    for bytes in 1...400 {
      try await cluster.run { try await cluster[1].setRetention(bytes: bytes << 20) }
      cluster.advance(by: .milliseconds(100))
    }
    try restartAll(cluster)
    cluster.advance(by: .seconds(3))
    try await cluster.run {
      let log = cluster[1]
      #expect(try await log.status()?.compacted ?? 0 > 50)
      #expect(try await log.bounds.firstIndex == last + 1)
      let next = try await log.append([2])
      #expect(try await log.follow(from: .after(last)).first { _ in true }?.index == next)
    }
  }

  /// A log with segments of up to twice `capacity`, and a quota that is read at each start.
  private func logs(nodes: Int, quota: @escaping @Sendable () -> Int? = { nil }) throws
    -> TestCluster<ReplicatedLog<Bytes>>
  {
    try TestCluster(nodes: nodes) {
      var configuration = $0
      configuration.options.engine.segmentBytes = 2 * Self.capacity
      configuration.options.engine.bytesMax = quota()
      return ReplicatedLog<Bytes>(configuration: configuration)
    }
  }

  /// Appends entries of 16 KB, and returns their indices.
  @discardableResult
  private func append(_ count: Int, to cluster: TestCluster<ReplicatedLog<Bytes>>) async throws
    -> [LogIndex]
  {
    var indices: [LogIndex] = []
    for key in 0..<count {
      indices.append(try await cluster.run { try await cluster[1].append(Blobs.set(key)) })
      cluster.advance(by: .milliseconds(50))
    }
    return indices
  }

  @Test(arguments: [1, 3], [false, true])
  func fewEntriesDoNotKeepASegmentFromALargerQuota(nodes: Int, usesPolicy: Bool) async throws {
    let quota = Mutex<Int?>(nil)
    let cluster = try logs(nodes: nodes) { quota.withLock { $0 } }
    let indices = try await append(150, to: cluster)
    if !usesPolicy {
      // The number of trimmed entries says nothing about their size.
      let tiny = Array(repeating: Bytes(), count: 8000)
      _ = try await cluster.run { try await cluster[1].append(contentsOf: tiny) }
    }
    quota.withLock { $0 = Self.capacity }
    try restartAll(cluster)
    cluster.advance(by: .seconds(3))
    await #expect(throws: ReplicatedLogError.self) { try await append(1, to: cluster) }
    try await cluster.run {
      try await usesPolicy
        ? cluster[1].setRetention(bytes: 150_000) : cluster[1].trim(before: indices[140])
    }
    cluster.advance(by: .seconds(3))
    for node in cluster.nodes {
      let first = try await cluster.run {
        try await cluster[node].follow().first { _ in true }
      }
      #expect(first?.index == indices[140] && first?.value == Blobs.set(140))
      #expect(cluster[diskOf: node].usedBytes < Self.capacity / 2)
    }
    try await append(10, to: cluster)
  }

  @Test func unchangedRetentionPolicyTakesNoSpace() async throws {
    let cluster = try logs(nodes: 3)
    let (log, other) = (cluster[try cluster.follower()], cluster[try cluster.leader()])
    try await cluster.run {
      try await log.setRetention(bytes: 150_000)
      let index = try await log.append([1])
      for _ in 0..<3 { try await log.setRetention(bytes: 150_000) }
      #expect(try await log.append([2]) == index + 1)
      // The follower has yet to apply this change.
      try await other.setRetention()
      try await log.setRetention(bytes: 150_000)
      #expect(try await other.retention.bytes == 150_000)
    }
  }

  @Test func retentionPolicyOverridesOneThatIsStillInFlight() async throws {
    let cluster = try logs(nodes: 1)
    try await cluster.run { try await cluster[1].setRetention() }
    cluster.setWriteDelay(.milliseconds(40), of: 1)
    try await cluster.run {
      async let first: Void = cluster[1].setRetention(bytes: 1)
      try await cluster.sleep(for: .milliseconds(5))
      try await cluster[1].setRetention()
      try await first
      #expect(try await cluster[1].retention.bytes == nil)
    }
  }

  @Test func membershipChangeCannotDependOnAVoterWithoutSpace() async throws {
    let cluster = try logs(nodes: 3)
    cluster[diskOf: 3].capacity = Self.capacity
    let leader = try cluster.leader()
    if leader != 1 { try await cluster.run { try await cluster[leader].transferLeadership(to: 1) } }
    try await append(100, to: cluster)
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await cluster[1].remove(2) }
    }
    #expect(error?.description.contains("voter IDs: 3") == true)
    _ = try await cluster.run { try await cluster[1].remove(3) }
    try await append(1, to: cluster)
  }

  @Test func membershipChangeCannotDependOnAVoterWithoutRoomForTheSnapshot() async throws {
    let cluster = try Blobs.cluster()
    cluster.kill(3)
    cluster.advance(by: .seconds(5))
    let leader = try cluster.leader()
    for key in 0..<100 {
      try cluster.perform(Blobs.set(key))
      if key % 33 == 0 { _ = try await cluster.run { try await cluster[leader].takeSnapshot() } }
    }
    try cluster.restart(3)
    cluster[diskOf: 3].capacity = Self.capacity
    cluster.advance(by: .seconds(5))
    let error = await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await cluster[leader].remove(3 - leader) }
    }
    #expect(error?.description.contains("voter IDs: 3") == true)
    try cluster.perform(Blobs.delete(0))
  }

  @Test(arguments: [false, true])
  func membershipChangeCannotDependOnAVoterWithoutRoomForItsBacklog(inNewTerm: Bool) async throws {
    let cluster = try logs(nodes: 3)
    func elect(_ node: NodeID) async throws {
      let leader = try cluster.leader()
      if leader != node {
        try await cluster.run { try await cluster[leader].transferLeadership(to: node) }
      }
      cluster.advance(by: .seconds(1))
    }
    try await elect(inNewTerm ? 2 : 1)
    cluster[diskOf: 3].capacity = 2 * Self.capacity
    cluster.advance(by: .seconds(1))
    cluster.kill(3)
    try await append(200, to: cluster)
    try await elect(1)
    try cluster.restart(3)
    cluster[diskOf: 3].capacity = 2 * Self.capacity
    cluster.setWriteDelay(.milliseconds(40), of: 3)
    for _ in 0..<50 {
      cluster.advance(by: .milliseconds(20))
      cluster.start { _ = try? await cluster[1].remove(2) }
    }
    cluster.advance(by: .seconds(30))
    #expect(try await cluster.status(of: 1).members.count == 3)
    try await append(1, to: cluster)
  }

  @Test func raisedBatchSizeDoesNotRaiseTheLimitOfARequest() async throws {
    let cluster = try TestCluster(nodes: 1) {
      var configuration = $0
      configuration.options.engine = EngineOptions()
      configuration.options.engine.batchBytesMax = 16 << 20
      configuration.options.engine.bytesMax = 32 << 20
      return ReplicatedLog<Bytes>(configuration: configuration)
    }
    // Without its header, a merged batch takes exactly 1 MiB.
    let values = (0..<64).map { _ in
      Bytes(repeatElement(UInt8(0), count: (64 << 10) - Layout.tableRow))
    }
    try await cluster.run { [log = cluster[try cluster.leader()]] in
      let error = await #expect(throws: ReplicatedLogError.self) {
        try await log.append(contentsOf: values)
      }
      #expect(error?.code == .tooLarge)
      try await withThrowingDiscardingTaskGroup { group in
        for value in values { group.addTask { try await log.append(value) } }
      }
    }
  }

  @Test func learnerIsPromotedOnlyOnceItHasSpace() async throws {
    let cluster = try Blobs.cluster(nodes: 1)
    try cluster.join(2)
    _ = try await cluster.run { try await cluster[1].addLearner(2, at: cluster.address(of: 2)) }
    cluster[diskOf: 2].capacity = Self.capacity
    for key in 0..<34 { try cluster.perform(Blobs.set(key)) }
    cluster.advance(by: .seconds(3))
    cluster.start { try await cluster[1].promote(2) }
    cluster.advance(by: .seconds(3))
    for key in 34..<100 { try cluster.perform(Blobs.set(key)) }
    cluster[diskOf: 2].capacity = nil
    cluster.advance(by: .seconds(30))
    try await cluster.run { try await cluster[1].transferLeadership(to: 2) }
  }

  @Test func retentionKeepsTheLogWithinTheSmallerDisksOfFollowers() async throws {
    let cluster = try logs(nodes: 3)
    let leader = try cluster.leader()
    for node in cluster.nodes where node != leader {
      cluster[diskOf: node].capacity = Self.capacity
    }
    try await cluster.run { try await cluster[1].setRetention(bytes: 150_000) }
    let indices = try await append(250, to: cluster)
    cluster.advance(by: .seconds(1))
    #expect(try await cluster.run { try await cluster[1].bounds.firstIndex } == indices[240])
  }

  /// The failure releases the headroom, which is meant for deletions. After 100 ms, most of the recent
  /// measurements still show free space.
  @Test(arguments: [0, 100]) func failedSnapshotStopsGrowth(milliseconds: Int) async throws {
    let cluster = try Blobs.cluster(nodes: 1)
    for key in 0..<10 { try cluster.perform(Blobs.set(key)) }
    cluster.advance(by: .milliseconds(1010))
    cluster[diskOf: 1].capacity = cluster[diskOf: 1].usedBytes
    try #require(try await !cluster.isDiskFull(1))
    let node = cluster[1]
    await #expect(throws: ReplicatedLogError.self) {
      try await cluster.run { try await node.takeSnapshot() }
    }
    cluster.advance(by: .milliseconds(milliseconds))
    let error = #expect(throws: ReplicatedLogError.self) {
      try cluster.perform(Blobs.set(10, bytes: 8))
    }
    #expect(error?.code == .storage)
    try cluster.perform(Blobs.delete(0))
    cluster[diskOf: 1].capacity = nil
    cluster.advance(by: .milliseconds(300))
    try cluster.perform(Blobs.set(10))
  }

  /// A nearly full disk has a small headroom. With `fails`, the first attempt to enlarge it fails.
  @Test(arguments: [false, true]) func headroomRegainsItsSizeWhenSpaceReturns(fails: Bool) throws {
    let cluster = try Blobs.cluster(nodes: 1) { $0.engine.reserveBytes = 256 << 10 }
    let disk = cluster[diskOf: 1]
    func headroom() throws -> Int { try disk.list().first { $0.name == "headroom" }?.size ?? 0 }
    cluster.advance(by: .seconds(1))
    let original = try headroom()
    fillByOtherProcess(cluster, [1])
    try cluster.perform(Blobs.delete(0))
    cluster.advance(by: .seconds(1))
    try #require(try (1..<original / 2).contains(headroom()))
    if fails {
      // The space is gone again by the time of the first write.
      let errors = disk.diskFullErrors
      disk.capacity = nil
      disk.willMutate = { [unowned disk] _ in disk.capacity = disk.capacity ?? disk.usedBytes }
      cluster.advance(by: .seconds(2))
      disk.willMutate = nil
      try #require(disk.diskFullErrors > errors)
      #expect(try (1..<original / 2).contains(headroom()))
    }
    disk.capacity = nil
    cluster.advance(by: .seconds(2))
    #expect(try headroom() == original)
  }

  /// No measurement shows the lack of space, and no segment is deleted afterwards.
  @Test(arguments: ["reserve", "headroom"]) func fileIsCreatedAfterABriefLackOfSpace(name: String)
    throws
  {
    let cluster = try Blobs.cluster(nodes: 1)
    func size() throws -> Int? { try cluster[diskOf: 1].list().first { $0.name == name }?.size }
    cluster.advance(by: .seconds(1))
    let original = try #require(try size())
    try cluster[diskOf: 1].remove(name)
    try cluster.restart(1)
    let disk = cluster[diskOf: 1]
    disk.willMutate = { [unowned disk] state in
      disk.capacity = state.entries[name] == nil ? nil : disk.usedBytes
    }
    cluster.advance(by: .milliseconds(500))
    try #require(try size() == nil)
    (disk.willMutate, disk.capacity) = (nil, nil)
    cluster.advance(by: .seconds(2))
    #expect(try size() == original)
  }

  @Test func foreignFileInDataDirectoryCountsAsUsedSpace() async throws {
    let cluster = try Blobs.cluster()
    for key in 0..<10 { try cluster.perform(Blobs.set(key)) }
    for node in cluster.nodes {
      try cluster[diskOf: node].open("core", .create).extendWithZeros(to: 4 * Self.capacity)
    }
    fillByOtherProcess(cluster, cluster.nodes)
    for node in cluster.nodes { try #require(try await cluster.isDiskFull(node)) }
    #expect(try fill(cluster, from: 10) == 10)
    let node = cluster[try cluster.follower()]
    try await cluster.run {
      try await withThrowingDiscardingTaskGroup { group in
        for key in 0..<10 { group.addTask { try await node.perform(Blobs.delete(key)) } }
      }
    }
    cluster.advance(by: .seconds(3))
    try cluster.perform(Blobs.set(0))
  }

  @Test(arguments: [1, 3], [16_000, 40_000])
  func queuedWritesLeaveSpaceForSnapshot(nodes: Int, bytes: Int) async throws {
    let cluster = try Blobs.cluster(nodes: nodes)
    for node in cluster.nodes {
      cluster[diskOf: node].capacity = Self.capacity
      cluster.setWriteDelay(.milliseconds(40), of: node)
    }
    cluster.advance(by: .seconds(1))
    let leader = cluster[try cluster.leader()]
    try await cluster.run {
      try await withThrowingDiscardingTaskGroup { group in
        for key in 0..<64 {
          group.addTask { _ = try? await leader.perform(Blobs.set(key, bytes: bytes)) }
          try await cluster.sleep(for: .microseconds(500))
        }
      }
    }
    let keys = try cluster.read(on: cluster.leader()) { $0.values.keys.sorted() }
    try #require((Self.capacity / 4..<Self.capacity / 2).contains(keys.count * bytes))
    for key in keys.prefix(keys.count / 3) { try cluster.perform(Blobs.delete(Int(key))) }
    cluster.advance(by: .seconds(3))
    for node in cluster.nodes { #expect(try await !cluster.isDiskFull(node)) }
  }

  /// After an idle period, recovery keeps the active segment. Otherwise it starts a small one.
  @Test(arguments: [false, true])
  func quotaCanBeLoweredBelowActiveSegment(wasIdle: Bool) throws {
    var quota: Int?
    let cluster = try Blobs.cluster(nodes: 1) {
      $0.engine.segmentBytes = Self.capacity
      $0.engine.bytesMax = quota
    }
    for key in 0..<60 { try cluster.perform(Blobs.set(key)) }
    if wasIdle { cluster.advance(by: .seconds(1)) }
    quota = Self.capacity / 2
    try cluster.restart(1)
    cluster.advance(by: .seconds(3))
    for key in 60..<120 {
      try cluster.perform(Blobs.set(key))
      cluster.advance(by: .milliseconds(50))
    }
    #expect(try cluster.read(on: 1) { $0.values.count } == 120)
  }

  @Test func writesResumeWhenAnotherProcessFreesSpace() throws {
    let cluster = try Blobs.cluster()
    for key in 0..<10 { try cluster.perform(Blobs.set(key)) }
    fillByOtherProcess(cluster, cluster.nodes)
    #expect(try fill(cluster, from: 10) == 10)
    for node in cluster.nodes { cluster[diskOf: node].capacity = nil }
    cluster.advance(by: .milliseconds(300))
    try cluster.perform(Blobs.set(10))
  }

  @Test func leadershipMovesToPeerWithSpace() throws {
    let cluster = try Blobs.cluster()
    for key in 0..<10 { try cluster.perform(Blobs.set(key)) }
    let full = try cluster.leader()
    fillByOtherProcess(cluster, [full])
    #expect(try cluster.leader() != full)
    try cluster.perform(Blobs.set(10))
  }

  @Test func leaderThatCannotDeleteHandsOverToAFullPeer() throws {
    let cluster = try Blobs.cluster()
    for node in cluster.nodes { cluster[diskOf: node].capacity = Self.capacity }
    _ = try fill(cluster)
    cluster.advance(by: .seconds(3))
    let stuck = try cluster.leader()
    cluster[diskOf: stuck].capacity = 0
    for _ in 0..<40 { _ = try? cluster.perform(Blobs.delete(255)) }
    cluster.advance(by: .seconds(3))
    #expect(try cluster.leader() != stuck)
    try cluster.perform(Blobs.delete(0))
  }

  @Test(arguments: [25, 35, 40, 45, 50, 60])
  func crashAfterAHugeDeletionLeavesRoomForMore(percent: Int) throws {
    let capacity = 2 << 20
    let cluster = try TestCluster(nodes: 1) {
      var configuration = $0
      configuration.options.engine.batchBytesMax = 32 << 10
      return ReplicatedStateMachine(
        Deleter(), codec: CommandCodec(command: .bytes, output: nil), configuration: configuration)
    }
    cluster[diskOf: 1].capacity = capacity
    cluster.advance(by: .seconds(3))
    do {
      try cluster.perform(Blobs.set(0, bytes: capacity * percent / 100))
    } catch let error as ReplicatedLogError where error.code == .tooLarge && percent > 25 {}
    try cluster.restart(1)
    #expect(cluster[diskOf: 1].usedBytes <= capacity)
    cluster[diskOf: 1].capacity = capacity
    for _ in 0..<100 { try cluster.perform(Blobs.set(0, bytes: 10_000)) }
  }

  @Test func overwritesNeverFillTheDisk() throws {
    let cluster = try Blobs.cluster(nodes: 1)
    cluster[diskOf: 1].capacity = Self.capacity
    for i in 0..<150 {
      try cluster.perform(Blobs.set(i % 10))
      cluster.advance(by: .milliseconds(20))
    }
  }

  @Test(arguments: [false, true], [false, true])
  func retainedEntriesCanBeTrimmed(hasQuota: Bool, usesPolicy: Bool) async throws {
    let cluster = try TestCluster {
      var configuration = $0
      if hasQuota { configuration.options.engine.bytesMax = Self.capacity }
      return ReplicatedLog(codec: Blobs.codec, configuration: configuration)
    }
    for node in cluster.nodes where !hasQuota { cluster[diskOf: node].capacity = Self.capacity }
    for _ in 0..<2 {
      var log = cluster[try cluster.follower()]
      let (last, count) = try await cluster.run { [log] in
        var (last, count): (LogIndex, Int) = (0, 0)
        while count < 100, let index = try? await log.append(Blobs.set(count)) {
          (last, count) = (index, count + 1)
          try await cluster.sleep(for: .milliseconds(20))
        }
        return (last, count)
      }
      #expect((15..<100).contains(count))
      try restartAll(cluster)
      log = cluster[try cluster.follower()]
      try await cluster.run { [log] in
        if usesPolicy {
          try await log.setRetention(bytes: 100_000)
          try await cluster.sleep(for: .seconds(1))
          try await log.setRetention()
        } else {
          try await log.trim(before: last - 5)
        }
      }
      cluster.advance(by: .seconds(3))
      for node in cluster.nodes { #expect(try await !cluster.isDiskFull(node)) }
    }
  }
}
