import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import RESPCodec
import RESPKeyspace
import RESPServer
import RaftLog
import RaftLogTesting
import SimulatedIO
import SystemPackage

/// Redis clients that fill `SmallDisks` with records and strings, and then delete, drain and read.
///
/// - A deletion never fails for lack of space, however useless it is.
/// - A delivery fails for lack of space only if other groups never acknowledge theirs.
/// - A consumer can always read and claim its pending records again.
/// - The retry of an executed request gets its stored reply.
/// - From every state, deleting all but the stream `kept` makes writes resume.
/// - That stream keeps its records, also for a reader that pauses while they are moved.
final class FullStreamsWorkload: RedisServerWorkload, @unchecked Sendable {
  typealias Cluster = RuntimeCluster<FullStreamsWorkload>
  typealias Node = RedisServers.Node

  private enum Data: CaseIterable {
    case random, compressible, tiny, huge, strings
    /// Each body goes to all streams, so it compresses only as long as the copies are together.
    case repeated
    /// Each body is compressible, although no sample of it is.
    case periodic
    /// One large body goes to many records, which compress only as long as they are in one batch.
    case fannedOut
    /// Compressible records hide how much space the others take.
    case mixed
    /// Small records of varying length compress better than their positions and sizes do.
    case varied
    /// Two bodies are close enough to compress only through a third, so the cleaner copies them.
    case linked
  }

  private static let padding = String(repeating: "x", count: 1600)

  let servers: RedisServers
  private let oracle: RuntimeOracle
  private let disks: SmallDisks
  private let kinds: [Data]
  private let hasIdleGroups: Bool
  /// One in this many records goes to `kept`, until it has `keptBytesLeft`.
  private let keptInterval: Int
  private var keptBytesLeft: Int
  /// The hashes of the bodies of the acknowledged records in `kept`.
  private var kept: [StreamID: UInt64] = [:]
  private var stringCount = 0
  private var replySessions: [String] = []
  private var mayBeFull = true, hasSlowSnapshots = false
  /// What the nodes add to their quota when they start.
  private var extraQuota = 0
  private var random: SplitMix64

  init(_ plan: RuntimePlan, _ disks: SmallDisks, _ oracle: RuntimeOracle, seed: UInt64) {
    var random = SplitMix64(seed: seed)
    (servers, self.oracle, self.disks) = (RedisServers(plan, oracle), oracle, disks)
    kinds = (0...random.next(below: 3)).map { _ in random.pick(Data.allCases) }
    hasIdleGroups = random.oneIn(3)
    keptInterval = random.pick([1, 3, 100])
    keptBytesLeft = random.pick([2000, (disks.bytes - 12 * SmallDisks.stepBytes) / 3])
    self.random = random
  }

  func makeNode(_ configuration: NodeConfiguration) -> Node {
    var configuration = configuration
    configuration.options.engine.bytesMax? += extraQuota
    return Node(configuration: configuration, extentBytes: SmallDisks.stepBytes / 4)
  }

  func didStart(_ node: Node, on host: SimulatedHost) {
    if hasSlowSnapshots { delaySnapshots(on: host) }
    var cleaning = CleaningPolicy()
    cleaning.stepBytes = SmallDisks.stepBytes * 15 / 32
    // As in production, the log becomes idle between two steps.
    cleaning.bytesPerSecond /= 8
    servers.start(
      node, on: host, KeyspaceServices(node, on: host, cacheBytes: 0, cleaning: cleaning))
  }

  // MARK: Requests

  /// Sends a pipeline, and returns its replies. Those that `mayBeFull` does not excuse are checked.
  @discardableResult
  private func send(
    _ commands: [[String]], to node: NodeID, mayBeFull: Bool = false, mayBeTooLarge: Bool = false
  ) async
    -> [Reply?]
  {
    let firstTerm = oracle.leaders.keys.max() ?? 0
    let replies = await servers.request(commands, to: node)
    for (command, reply) in zip(commands, replies) {
      if mayBeTooLarge, case .error(let text)? = reply, text.hasPrefix("ERR request too large") {
        continue
      }
      guard !mayBeFull, reply?.isError("MISCONF") == true || reply?.isError("ERR") == true,
        // A leader whose writes fail steps down, but it rejects all requests until then. The reply
        // can arrive after its term.
        !oracle.leaders.contains(where: { $0.key >= firstTerm && disks.isSmaller($0.value) })
      else { continue }
      oracle.recordViolation("\(command[0]) failed on node \(node): \(reply!)")
    }
    return replies
  }

  /// Appends some data, and returns `false` if the cluster is full.
  private func append(to node: NodeID, _ random: inout SplitMix64) async -> Bool {
    // Strings never fill a quota.
    let kind = stringCount > 300 ? .random : random.pick(kinds)
    var commands: [[String]] = []
    func add(_ body: String, to stream: String? = nil) {
      let isKept = stream == nil && random.oneIn(keptInterval) && keptBytesLeft > body.utf8.count
      if isKept { keptBytesLeft -= body.utf8.count + 64 }
      let key = isKept ? "kept" : stream ?? random.pick(["jobs", "jobs", "other"])
      commands.append(["XADD", key, "*", "f", body])
    }
    switch kind {
    case .random: for _ in 0..<random.pick([1, 10, 40]) { add(random.text(bytes: 1000)) }
    case .tiny: for _ in 0..<800 { add(random.text(bytes: 24)) }
    case .huge: add(random.text(bytes: 60_000 + random.next(below: 60_000)))
    case .compressible:
      for _ in 0..<50 { add(random.text(bytes: 400) + Self.padding) }
    case .repeated:
      for _ in 0..<25 {
        let body = random.text(bytes: 1000)
        for stream in [nil, "jobs", "other"] { add(body, to: stream) }
      }
    case .periodic: add(String(repeating: random.text(bytes: 5000), count: 3))
    case .fannedOut:
      let body = random.text(bytes: 10_000) + String(repeating: Self.padding, count: 4)
      for _ in 0..<5 { add(body) }
    case .mixed:
      add(random.text(bytes: 20_000), to: "other")
      add(String(repeating: Self.padding, count: 40))
    case .varied:
      for _ in 0..<600 { add(String(Self.padding.prefix(1 + random.next(below: 100)))) }
    case .linked:
      let (body, gap) = (random.text(bytes: 4500), String(repeating: Self.padding, count: 19))
      for record in [body, gap] { add(record, to: "jobs") }
      add(body, to: "other")
      for record in [gap, body] { add(record, to: "jobs") }
    case .strings:
      for _ in 0..<4 {
        stringCount += 1
        commands.append(["SET", "s\(stringCount)", random.text(bytes: 8000)])
      }
    }
    let replies = await send(commands, to: node, mayBeFull: true)
    for (command, reply) in zip(commands, replies) where command[1] == "kept" {
      if let id = try? reply?.streamID { kept[id] = Self.hash(command[4]) }
    }
    return !replies.contains { $0?.isError("MISCONF") == true }
  }

  private static func hash(_ text: String) -> UInt64 {
    text.utf8.reduce(0) { ($0 ^ UInt64($1)) &* 0x100_0000_01B3 }
  }

  /// Sends deletions that free nothing, either as one large command or as many small ones.
  private func deleteNothing(
    on node: NodeID, _ random: inout SplitMix64, mayExceedStep: Bool = false
  ) async {
    let counts = random.oneIn(2) ? [100] : [1, 1, 1, 1, 1, 1]
    for count in counts {
      await send(
        [["DEL"] + (0..<count).map { _ in random.text(bytes: 1000) }], to: node,
        mayBeTooLarge: mayExceedStep && count > 1)
    }
  }

  /// Takes jobs, acknowledges each, and trims them.
  private func work(on node: NodeID, mayBeFull: Bool = false) async {
    let read = ["XREADGROUP", "GROUP", "workers", "w", "COUNT", "5", "STREAMS", "jobs", ">"]
    let reply = await send([read], to: node, mayBeFull: hasIdleGroups || mayBeFull)[0]
    let ids = (try? reply?.recordsOfOneStream.elements.map { try $0.elements[0].string }) ?? []
    for id in ids { await send([["XACK", "jobs", "workers", id]], to: node) }
    if let last = ids.last { await send([["XTRIM", "jobs", "MINID", last]], to: node) }
  }

  private func readWithoutAcknowledging(on node: NodeID, _ random: inout SplitMix64) async {
    let group = "idle\(random.next(below: 30))"
    let read = ["XREADGROUP", "GROUP", group, "c", "COUNT", "2048", "STREAMS", "jobs", ">"]
    await send([read], to: node, mayBeFull: true)
  }

  /// Sends more strings at once than fit, before the followers can report any of them.
  private func setLargeStrings(on node: NodeID, of cluster: Cluster, _ random: inout SplitMix64)
    async
  {
    let followers = cluster.nodes.nodes.filter { $0 != cluster.lastLeader }
    for id in followers { cluster.nodes.setWriteDelay(.milliseconds(10), of: id) }
    await withDiscardingTaskGroup { group in
      for _ in 0..<8 {
        stringCount += 1
        let command = ["SET", "s\(stringCount)", random.text(bytes: 3 * SmallDisks.stepBytes)]
        group.addTask { await self.send([command], to: node, mayBeFull: true) }
      }
    }
    for id in followers { cluster.nodes.setWriteDelay(.zero, of: id) }
  }

  /// Uses up the space for consumers. The one that already has a record must still get it.
  private func redeliverAfterAddingConsumers(on node: NodeID, _ random: inout SplitMix64) async {
    func read(_ name: String) -> [String] {
      ["XREADGROUP", "GROUP", "holders", name, "STREAMS", "other", "0"]
    }
    for _ in 0..<100 where oracle.isPassing {
      let reads = (0..<10).map { _ in read(random.text(bytes: 1000)) }
      let replies = await send([["MULTI"]] + reads + [["EXEC"]], to: node, mayBeFull: true)
      guard case .array?? = replies.last else { break }
    }
    await send([read("holder"), ["XAUTOCLAIM", "other", "holders", "holder", "0", "0"]], to: node)
    // The estimates have no slack left now, and garbage between compressible records distorts them.
    for _ in 0..<60 where oracle.isPassing {
      await send([["DEL"] + (0..<25).map { _ in random.text(bytes: 1000) }], to: node)
    }
  }

  /// Overdraws the share of stored replies. Deletions of a step may then be too large.
  private func deleteNothingAfterStoringReplies(on node: NodeID, _ random: inout SplitMix64) async {
    let smallCount = random.next(below: 6)
    for (i, session) in replySessions.enumerated() {
      let read = ["GETEX", i < smallCount ? "small" : "large", "PERSIST"]
      await send([["RAFT", "SESSION", session, "1"] + read], to: node, mayBeFull: true)
    }
    for _ in 0..<30 where oracle.isPassing {
      let key = random.text(bytes: SmallDisks.stepBytes * random.pick([3, 5, 9]) / 10)
      let reply = await send([["DEL", key]], to: node, mayBeFull: key.utf8.count > 40_000)[0]
      if reply?.isError("MISCONF") == true { await send([["DEL", key]], to: node) }
    }
  }

  private func prepareReplies(on node: NodeID) async {
    for (key, bytes) in [("small", SmallDisks.stepBytes / 6), ("large", SmallDisks.stepBytes)] {
      await send([["SET", key, random.text(bytes: bytes)]], to: node, mayBeFull: true)
    }
    let opened = await send(
      .init(repeating: ["RAFT", "SESSION"], count: 8), to: node, mayBeFull: true)
    replySessions = opened.compactMap { try? $0?.number.description }
  }

  private func createGroups(on node: NodeID) async {
    let groups = ["workers"] + (0..<(hasIdleGroups ? 30 : 0)).map { "idle\($0)" }
    let commands = groups.map { ["XGROUP", "CREATE", "jobs", $0, "0", "MKSTREAM"] }
    await send(commands, to: node, mayBeFull: true)
  }

  func runClient(on cluster: Cluster, _ random: inout SplitMix64) async {
    let node = cluster.randomNode(&random)
    switch random.next(below: 12) {
    case 0..<7: for _ in 0..<4 { _ = await append(to: node, &random) }
    case 7: await createGroups(on: node)
    // Under faults, the only quorum can include the smaller disk, whose step is at most 96 KiB.
    case 8: await deleteNothing(on: node, &random, mayExceedStep: disks.hasSmallerDisk)
    case 9: await work(on: node, mayBeFull: disks.hasSmallerDisk)
    case 10 where hasIdleGroups: await readWithoutAcknowledging(on: node, &random)
    default: await send([["XTRIM", "other", "MAXLEN", "\(random.next(below: 500))"]], to: node)
    }
  }

  // MARK: Liveness

  /// First deletes all but `kept`, if the cluster may be full.
  func write(on node: NodeID, of cluster: Cluster) async -> Bool {
    if mayBeFull {
      let keys = ["jobs", "other", "small", "large"] + (0...stringCount).map { "s\($0)" }
      guard case .integer? = await send([["DEL"] + keys], to: node)[0] else { return false }
      // A session's next request replaces its stored reply.
      let requests = replySessions.map { ["RAFT", "SESSION", $0, "2", "DEL", "missing"] }
      for request in requests {
        guard case .integer? = await servers.request(request, to: node) else { return false }
      }
      (mayBeFull, replySessions) = (false, [])
    }
    return await servers.request(["SET", "liveness", "1"], to: node) == .ok
  }

  struct Unavailable: Error {}

  func readState(of node: Node, _ oracle: RuntimeOracle) async throws -> [UInt64?] {
    let reply = await servers.request(["XRANGE", "kept", "-", "+"], to: node.configuration.id)
    guard case .reply(let records) = servers.classify(reply) else { throw Unavailable() }
    return [UInt64(try check(records, contain: kept))]
  }

  private func check(_ reply: Reply, contain expected: [StreamID: UInt64]) throws -> Int {
    let records = try reply.elements.map { try $0.elements(count: 2) }
    let matches = try records.count {
      try expected[$0[0].streamID] == Self.hash($0[1].elements[1].string)
    }
    if matches != expected.count {
      oracle.recordViolation("only \(matches) of \(expected.count) records are intact")
    }
    return records.count
  }

  /// Fills the disks again without faults, and puts the full cluster under load.
  func checkIdleCluster(_ cluster: Cluster) throws {
    try cluster.onFullDisks { [self] members in
      let node = random.pick(members)
      if !disks.isQuota, random.oneIn(8) { await restartWithLargeFallback(members, cluster) }
      await createGroups(on: node)
      guard let session = try? await send([["RAFT", "SESSION"]], to: node)[0]?.number else {
        return
      }
      let request = ["RAFT", "SESSION", "\(session)", "1", "XADD", "other", "*", "f", "v"]
      let stored = await send([request], to: node, mayBeFull: true)[0]
      let hold = [
        "XGROUP CREATE other holders 0", "XREADGROUP GROUP holders holder COUNT 1 STREAMS other >",
      ]
      let commands = hold.map { $0.split(separator: " ").map(String.init) }
      let held = try? await send(commands, to: node, mayBeFull: true)[1]?.recordsOfOneStream
      var random = self.random.split()
      mayBeFull = true
      if !disks.isQuota, random.oneIn(4) { await prepareReplies(on: node) }
      if !disks.isQuota, random.oneIn(4) { await setLargeStrings(on: node, of: cluster, &random) }
      for _ in 0..<2000 where oracle.isPassing {
        guard await append(to: node, &random) else { break }
      }
      if case .bulk? = stored, case let reply = await send([request], to: node)[0], reply != stored,
        case .reply = servers.classify(reply)
      {
        oracle.recordViolation("a retry got \(reply as Any) instead of \(stored!)")
      }
      await servers.withConnection(to: node) { reader in
        let expected = kept
        reader.isPaused = true
        try reader.send(RedisConnection.encode(["XRANGE", "kept", "-", "+"]))
        await runLoadOnFullDisks(of: members, cluster)
        reader.isPaused = false
        // A node that installs a snapshot can lack the records for a while.
        if case .reply(let records) = servers.classify(try await servers.nextReply(on: reader)) {
          _ = try check(records, contain: expected)
        }
      }
      if !replySessions.isEmpty { await deleteNothingAfterStoringReplies(on: node, &random) }
      if replySessions.isEmpty, random.oneIn(6) {
        let command = ["DEL", random.text(bytes: 20_000)]
        await cluster.whileSnapshotFilesFail(on: members, &random) {
          await self.send([command], to: node, mayBeFull: true)
        }
      }
      if (try? held?.elements.count) == 1, !disks.isQuota, random.oneIn(4) {
        await redeliverAfterAddingConsumers(on: node, &random)
      }
      if !disks.isQuota, random.oneIn(4) { await crashDuringCleaning(members, cluster) }
      // Each of these takes a page between the records that the cleaner moves.
      if random.oneIn(16) {
        await send([["DEL", "other"]], to: node)
        for _ in 0..<300 where oracle.isPassing { await send([["DEL", "missing"]], to: node) }
      }
      if random.oneIn(8) {
        await send([["DEL", "other"]], to: node)
        await cluster.crashRepeatedly()
      }
      await cluster.require("writes do not resume after a deletion") {
        await write(on: node, of: cluster)
      }
      if disks.isQuota, !disks.hasSmallerDisk, !disks.hasLargerDisk, random.oneIn(3) {
        await lowerQuota(of: members, cluster, &random)
      }
      guard !disks.isQuota else { return }
      guard random.oneIn(4) else {
        guard !disks.hasSmallerDisk, random.oneIn(3) else { return }
        return await replaceRecordsDuringOutage(on: node, of: cluster, &random)
      }
      await cluster.outgrowOneDisk(beside: node, isNeeded: random.oneIn(2)) { small in
        kept = [:]
        await send([["DEL", "kept"]], to: node)
        for _ in 0..<disks.bytes / 9000 {
          let command = ["XADD", "jobs", "*", "f", random.text(bytes: 10_000)]
          await send([command], to: node, mayBeFull: true)
        }
        // Put the boundary of the snapshot near the end of the small disk's log.
        let lag = await cluster.appliedIndex(of: node) - cluster.appliedIndex(of: small)
        await send(
          [["XTRIM", "jobs", "MAXLEN", "\(max(lag + random.next(below: 12) - 4, 0))"]], to: node)
        await cluster.takeSnapshots()
        guard case .integer? = await send([["DEL", "jobs"]], to: node)[0] else { return false }
        return true
      }
    }
  }

  /// Replaces records by strings while a full member is away. Its disk is as large as the others, so
  /// it must catch up, although it cannot hold both its records and the leader's snapshot. If it has
  /// lost a file and cannot apply its log, it must keep that log, and an operator adds space.
  private func replaceRecordsDuringOutage(
    on node: NodeID, of cluster: Cluster, _ random: inout SplitMix64
  ) async {
    guard let (absent, others) = await cluster.smallVoter(beside: node) else { return }
    // On the usual disks, the margin alone has room for any snapshot.
    await cluster.enlarge(cluster.nodes.nodes, by: 2)
    func fill(_ command: (String) -> [String]) async {
      for _ in 0..<200 where oracle.isPassing {
        let reply = await send([command(random.text(bytes: 50_000))], to: node, mayBeFull: true)[0]
        if reply?.isError("MISCONF") == true { break }
      }
    }
    // Under a production policy, the whole log can follow the last snapshot.
    let file = DirectoryEvidence.FileNames.takenSnapshot
    let fault = SimulatedFault.uncreatable(file: file, errno: Errno.ioError.rawValue)
    let losesFile = random.oneIn(2)
    if losesFile || random.oneIn(2) { cluster.nodes[diskOf: absent].faults.append(fault) }
    let crashes = !losesFile && random.oneIn(2)
    if crashes { cluster.nodes.isolate(absent) }
    await fill { ["XADD", "jobs", "*", "f", $0] }
    await cluster.takeSnapshots()
    if crashes { await cluster.crash(absent, onceLevelWith: node) }
    cluster.nodes.isolate(absent)
    (kept, mayBeFull) = ([:], true)
    await cluster.require("writes do not resume without node \(absent)") {
      guard case .integer? = await send([["DEL", "kept"]], to: node)[0] else { return false }
      return await write(on: node, of: cluster)
    }
    await fill {
      stringCount += 1
      return ["SET", "s\(stringCount)", $0]
    }
    mayBeFull = true
    await cluster.takeSnapshots()
    if losesFile { await cluster.restartWithoutOneFile(absent, &random) }
    // Only the old leader knows which of the absent node's entries are committed.
    if crashes, let leader = cluster.lastLeader {
      await cluster.restartGracefully(leader, heals: false)
    }
    cluster.nodes[diskOf: absent].faults.removeAll()
    cluster.nodes.heal()
    if random.oneIn(3) { await cluster.crashRepeatedly() }
    if losesFile {
      await cluster.tasks.sleep(for: .seconds(5))
      await cluster.enlarge(cluster.nodes.nodes, by: 4)
    }
    await cluster.requireCatchUp(of: absent, without: random.oneIn(2) ? others : [])
  }

  private func delaySnapshots(on host: SimulatedHost) {
    host.stall(.capture, until: oracle.world.now + 1_500_000_000)
  }

  /// Crashes nodes before they can finish the snapshot that frees what the cleaner has moved.
  private func crashDuringCleaning(_ members: [NodeID], _ cluster: Cluster) async {
    hasSlowSnapshots = true
    for node in members { delaySnapshots(on: cluster.nodes.host(of: node)) }
    cluster.taskAllowance += .seconds(20)
    let command = ["DEL", random.text(bytes: 38_000)]
    cluster.startTask("deletions during crashes") { [self] in
      while hasSlowSnapshots {
        await send([command], to: members[0])
        await cluster.tasks.sleep(for: .milliseconds(20))
      }
    }
    await cluster.tasks.sleep(for: .seconds(1))
    await cluster.crashRepeatedly()
    hasSlowSnapshots = false
    await cluster.tasks.sleep(for: .seconds(2))
    for _ in 0..<20 where oracle.isPassing { await send([command], to: members[0]) }
  }

  /// Restarts the nodes while their previous snapshot is much larger than the newest.
  private func restartWithLargeFallback(_ members: [NodeID], _ cluster: Cluster) async {
    for _ in 0..<40 {
      stringCount += 1
      let command = ["SET", "s\(stringCount)", random.text(bytes: 25_000)]
      guard await send([command], to: members[0], mayBeFull: true)[0] == .ok else { break }
    }
    for keys in [["missing"], (0...stringCount).map { "s\($0)" }] {
      await send([["DEL"] + keys], to: members[0])
      await cluster.tasks.sleep(for: .milliseconds(20))
      for node in members { _ = try? await cluster.nodes[node].takeSnapshot() }
    }
    for node in members { await cluster.restartGracefully(node) }
  }

  /// Fills a raised quota, and lowers it again in a rolling restart under writes.
  private func lowerQuota(of members: [NodeID], _ cluster: Cluster, _ random: inout SplitMix64)
    async
  {
    func restart(_ node: NodeID) async { await cluster.restartGracefully(node) }
    func fill(requests: Int) async {
      for _ in 0..<requests where oracle.isPassing {
        guard await append(to: members.last!, &random) else { break }
      }
    }
    extraQuota = random.pick([2, 3, 4, 5, 12, 20]) * SmallDisks.stepBytes
    for node in members { await restart(node) }
    await createGroups(on: members[0])
    await fill(requests: random.pick([50, 500]))
    (extraQuota, mayBeFull) = (0, true)
    for node in members {
      if node == cluster.lastLeader, random.oneIn(2) {
        // The next leader truncates these entries.
        cluster.nodes.isolate(node)
        await withDiscardingTaskGroup { group in
          for _ in 0..<8 { group.addTask { await self.send([["DEL", "missing"]], to: node) } }
        }
      }
      await restart(node)
      await fill(requests: 100)
      await deleteNothing(on: members.last!, &random)
    }
    if members.count >= 3, let node = members.first(where: { $0 != cluster.lastLeader }) {
      // This node needs a snapshot, and more retained records than its quota holds.
      cluster.nodes.isolate(node)
      for _ in 0..<8 { await deleteNothing(on: members.last { $0 != node }!, &random) }
      if random.oneIn(2) { await restart(node) }
      cluster.nodes.heal()
      await cluster.require("node \(node) does not catch up under a lowered quota") {
        (try? await servers.request(["XLEN", "kept"], to: node)?.number) != nil
      }
    }
    await work(on: members[0])
    for node in members {
      await cluster.require("node \(node) does not recover from a lowered quota") {
        guard await write(on: node, of: cluster),
          let files = try? cluster.nodes[diskOf: node].list()
        else { return false }
        return files.reduce(0) { $0 + (SegmentName($1.name) == nil ? 0 : $1.size) } <= disks.bytes
      }
    }
  }

  private func runLoadOnFullDisks(of members: [NodeID], _ cluster: Cluster) async {
    await withDiscardingTaskGroup { group in
      for client in 0..<4 {
        group.addTask { [self, random = random.split()] in
          var random = random
          for _ in 0..<8 where oracle.isPassing {
            let node = random.pick(members)
            switch client {
            case 0: await work(on: node)
            case 1 where hasIdleGroups:
              for _ in 0..<4 { await readWithoutAcknowledging(on: node, &random) }
            default: await deleteNothing(on: node, &random)
            }
          }
        }
      }
    }
  }
}

extension RuntimeCluster {
  fileprivate func restartGracefully(_ node: NodeID, heals: Bool = true) async {
    let old = nodes[node]
    old.stop()
    await require("node \(node) does not restart") { nodes[node] !== old }
    if heals { nodes.heal() }
    await tasks.sleep(for: .seconds(1))
  }

  /// Restarts a node that then cannot apply its log, for lack of a segment or of the commit index.
  fileprivate func restartWithoutOneFile(_ node: NodeID, _ random: inout SplitMix64) async {
    let disk = nodes[diskOf: node]
    let segments = (try? await nodes[node].storage())?.segments.dropLast(2).prefix(8) ?? []
    guard let first = segments.randomElement(using: &random)?.firstIndex,
      let segment = try? disk.list().first(where: { SegmentName($0.name)?.firstIndex == first })
    else { return }
    let name = random.pick([segment.name, WatermarkRecord.fileName])
    oracle.note("node \(node) loses \(name)")
    try? disk.remove(name)
    if let leader = lastLeader, leader != node, random.oneIn(2) {
      await restartGracefully(leader, heals: false)
    }
    await restartGracefully(node)
  }

  /// Lets `node` catch up in one burst, and kills it before its commit hint is due.
  fileprivate func crash(_ node: NodeID, onceLevelWith other: NodeID) async {
    let last = (try? await nodes[other].status())?.commit ?? 0
    nodes.heal()
    for _ in 0..<2000 {
      guard let status = try? await nodes[node].status(), status.durable < last else { break }
      await tasks.sleep(for: .milliseconds(2))
    }
    oracle.note("node \(node) is killed after catching up")
    kill(node)
  }

  /// Repeats a useless deletion while some members cannot write snapshots, and may restart those.
  func whileSnapshotFilesFail(
    on members: [NodeID], _ random: inout SplitMix64,
    deleteNothing: @escaping @Sendable () async -> Void
  ) async {
    let failing = random.pick([members, members.filter { $0 != lastLeader }, [members[0]]])
    let fault = SimulatedFault.uncreatable(
      file: DirectoryEvidence.FileNames.takenSnapshot,
      errno: random.pick([Errno.noSpace, .ioError]).rawValue)
    oracle.note("\(fault) on \(failing)")
    for node in failing { nodes[diskOf: node].faults.append(fault) }
    let end = nodes.now + .seconds(6)
    taskAllowance += .seconds(25)
    startTask("deletions while snapshots fail") { [self] in
      while nodes.now < end {
        await deleteNothing()
        await tasks.sleep(for: .milliseconds(50))
      }
    }
    await tasks.sleep(for: .seconds(8))
    for node in failing where random.oneIn(2) { await restartGracefully(node) }
    for node in failing { nodes[diskOf: node].faults.removeAll() }
    await tasks.sleep(for: .seconds(12))
  }

  fileprivate func appliedIndex(of node: NodeID) async -> Int {
    Int((try? await nodes[node].status())?.applied ?? 0)
  }

  func takeSnapshots() async {
    await tasks.sleep(for: .milliseconds(100))
    for node in largeDisks { _ = try? await nodes[node].takeSnapshot() }
  }

  /// Enlarges all disks but one. `body` gets that member, outgrows its disk through `node`, and
  /// returns whether it has deleted all data again. The member must then catch up without further
  /// writes, and accept new ones. If it `isNeeded`, others fail until the quorum depends on it.
  func outgrowOneDisk(beside node: NodeID, isNeeded: Bool, _ body: (NodeID) async -> Bool) async {
    guard let (small, others) = await smallVoter(beside: node) else { return }
    await enlarge(nodes.nodes.filter { $0 != small }, by: 4)
    guard await body(small) else { return }
    await tasks.sleep(for: .seconds(1))
    await requireCatchUp(of: small, without: isNeeded ? others : [])
  }

  /// Returns a voter with the usual disk, and others without which every quorum includes it.
  fileprivate func smallVoter(beside node: NodeID) async -> (NodeID, [NodeID])? {
    let status = try? await nodes[node].status()
    guard let voters = status?.members.filter(\.suffrage.votes).map(\.id), voters.count >= 3,
      let small = voters.first(where: {
        $0 != node && nodes[diskOf: $0].capacity == plan.disks!.bytes
      })
    else { return nil }
    return (small, Array(voters.filter { $0 != small }.prefix((voters.count - 1) / 2)))
  }

  fileprivate func enlarge(_ disks: [NodeID], by factor: Int) async {
    (largeDisks, diskFactor) = (disks, factor)
    limitDisks(areEnlarged: true)
    taskAllowance += .seconds(30)
    await tasks.sleep(for: .seconds(1))
  }

  fileprivate func requireCatchUp(of node: NodeID, without failing: [NodeID]) async {
    for other in failing { nodes.isolate(other) }
    await require("node \(node) does not catch up, although the data fits on its disk") {
      (try? await workload.readState(of: nodes[node], oracle)) != nil
    }
    await require("writes do not resume on node \(node)") {
      await workload.write(on: node, of: self)
    }
    nodes.heal()
  }

  /// Runs `body` without faults on the members that have enough space, and lets the cluster converge.
  func onFullDisks(_ body: @escaping @Sendable ([NodeID]) async -> Void) throws {
    nodes.setRoundTripDelay(.zero)
    for node in nodes.nodes { nodes.setWriteDelay(.zero, of: node) }
    startTask("full disk check") { [self] in
      guard let leader = lastLeader, let status = try? await nodes[leader].status() else { return }
      // A smaller disk blocks a cluster that needs it for a quorum.
      if status.members.count(where: \.suffrage.votes) >= 3 { limitDisks(areEnlarged: false) }
      let members = status.members.map(\.id).filter { !plan.disks!.isSmaller($0) }
      if !members.isEmpty { await body(members) }
      oracle.count(.deletionOnFullDisks)
    }
    try waitForTasks()
    if oracle.isPassing { try converge() }
  }
}
