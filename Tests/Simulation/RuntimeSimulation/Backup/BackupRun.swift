import LogArchive
import LogBuffers
import LogFormat
import LogRecovery
import LogStorage
import RaftLog
import RaftLogTesting
import RaftNode
import RaftSimulation
import SimulatedIO
import SimulatedStorage

/// Performs the actions of a `BackupExplorer`, and checks the result of each backup.
final class BackupRun: @unchecked Sendable {
  /// The original cluster, or a copy of all of its disks.
  private final class Site: @unchecked Sendable {
    let history: BackupOracle.History
    let cluster: BackupOracle.Cluster
    var acknowledged: Set<LogIndex> = []
    var removed: NodeID?
    /// The error of node 1's clock in milliseconds.
    var clockError = 0

    init(_ history: BackupOracle.History, _ cluster: BackupOracle.Cluster) {
      (self.history, self.cluster) = (history, cluster)
    }

    func restart(_ node: NodeID) throws {
      try cluster.restart(node)
      if node == 1 { cluster.host(of: 1).setWallClockError(milliseconds: clockError) }
    }

    /// Ends all faults, and returns a leader that has applied its log.
    @discardableResult func heal() throws -> NodeID {
      cluster.heal()
      for node in cluster.nodes where !cluster.isUp(node) { try restart(node) }
      let leader = try cluster.leader()
      cluster.advance(by: .milliseconds(50))
      return leader
    }

    /// Runs a request, which may fail.
    func request(
      on node: NodeID, _ body: @escaping @Sendable (ReplicatedLog<Bytes>) async throws -> Void
    ) {
      _ = try? cluster.wait { [log = cluster[node]] in try await body(log) }
    }
  }

  private let plan: BackupExplorer.Plan
  private let oracle: BackupOracle
  private var sites: [Site] = []
  private var random: SplitMix64
  private var isStoreDamaged = false
  /// The disks of the original cluster at an earlier time, and the entries that it had applied.
  private var image: (disks: [DiskState], entries: [LogIndex: Entry])?

  init(_ plan: BackupExplorer.Plan, _ oracle: BackupOracle, seed: UInt64) throws {
    (self.plan, self.oracle, random) = (plan, oracle, SplitMix64(seed: seed))
    try addSite().heal()
  }

  private var elapsed: Duration { sites.map(\.cluster.now).max() ?? .zero }
  /// An upper bound for the log's time, which each change of leader can round up.
  private var now: LogTime {
    LogTime(milliseconds: UInt64(SimulatedHost.wallClockStart) + 20) + elapsed
  }

  private func addSite() throws -> Site {
    let history = BackupOracle.History(oracle)
    let cluster = try BackupOracle.makeCluster(nodes: plan.nodes, seed: random.next()) { [plan] in
      $0.requestTimeout = .milliseconds(500)
      $0.options.snapshots?.entries = plan.snapshotEntries
      $0.options.willApply = { batches in
        for entry in batches.flatMap({ try! $0.batch.entries(in: $0.indices) }) {
          history.entries[entry.index] = entry
        }
      }
      guard plan.archives else { return }
      $0.archive = ArchiveOptions(store: history)
      $0.archive?.retention = plan.retention
      $0.archive?.interval = .milliseconds(400)
      $0.archive?.unarchivedBytesMax = 50_000
    }
    sites.append(Site(history, cluster))
    return sites.last!
  }

  private func advance(by duration: Duration) {
    let end = elapsed + duration
    for site in sites { site.cluster.advance(by: end - site.cluster.now) }
  }

  func run(_ actions: [BackupExplorer.Action]) throws {
    for action in actions where oracle.result.violation == nil {
      random = SplitMix64(seed: action.seed)
      let (number, node) = (random.next(below: sites.count), random.pick(sites[0].cluster.nodes))
      oracle.note("\(elapsed): \(action.kind) node \(node) of cluster \(number + 1)")
      try perform(action.kind, on: node, of: sites[number])
      advance(by: random.delay(below: .milliseconds(100)))
      try oracle.checkPoints(at: now)
    }
    if oracle.result.violation == nil { try finish() }
  }

  private func perform(_ kind: BackupExplorer.Action.Kind, on node: NodeID, of site: Site) throws {
    let cluster = site.cluster
    switch kind {
    case .write: write(on: node, of: site)
    case .trim:
      let index = site.history.lastIndex - random.next() % (site.history.lastIndex / 2 + 1)
      site.request(on: node) { try await $0.trim(before: index) }
    case .snapshot: site.request(on: node) { try await $0.takeSnapshot() }
    case .wait: advance(by: .milliseconds(random.pick([300, 1500])))
    case .crash: cluster.cutPower(of: node)
    case .stop: try stop(site)
    case .isolate: cluster.isolate(node)
    case .heal: try site.heal()
    case .setClock:
      // The only clock of a sole voter decides what has expired.
      guard plan.nodes > 1 || plan.retention == nil else { return }
      site.clockError = random.pick([-30, 0, 30]) * 86_400_000
      cluster.host(of: 1).setWallClockError(milliseconds: site.clockError)
      site.request(on: try site.heal()) { try await $0.transferLeadership(to: 1) }
    case .removeMember: try remove(node, from: site)
    case .backUp: try backUp(node, of: site)
    case .backUpAfterCrash: try backUpAfterCrash(node, of: site)
    case .backUpDamaged: try backUp(node, of: site, isDamaged: true)
    case .clone, .rollBack: try copyOriginal(keepsRunning: kind == .clone)
    case .fillStore: try fillStore(of: site)
    case .damageStore: try damageStore()
    case .hangStore: try hangStore(for: node, of: site)
    case .restore:
      for site in sites { try site.heal() }
      try oracle.checkRestores(&random)
    }
  }

  private func payload() -> Bytes {
    Bytes((0..<random.pick([8, 200, 3000])).map { _ in UInt8(truncatingIfNeeded: random.next()) })
  }

  private func write(on node: NodeID, of site: Site) {
    let values = (0...random.next(below: 4)).map { _ in payload() }
    site.request(on: node) { log in
      for value in values { site.acknowledged.insert(try await log.append(value)) }
    }
  }

  // MARK: Backups

  /// A backup that succeeds must hold each acknowledged write that the directory had.
  @discardableResult
  private func backUp(_ node: NodeID, of site: Site, isDamaged: Bool = false) throws -> Backup? {
    var disk = site.cluster[diskOf: node]
    if isDamaged { disk = disk.afterPowerLoss() }
    var required: LogIndex = 0
    try LogView(StableScan(disk))?.replay { entries in
      let known = entries.filter {
        site.acknowledged.contains($0.index) && site.history.entries[$0.index] ?? $0 == $0
      }
      required = known.last?.index ?? required
      return true
    }
    if isDamaged {
      let file = random.pick(disk.state.syncedFiles)
      let kind = random.pick(DiskDamage.Kind.allCases)
      let damage = DiskDamage(kind, to: file, in: disk.state, earlier: nil, using: &random)
      // Damage after the watermark can look like the end of the log.
      if SegmentName(file) != nil {
        required = min(required, try WatermarkEvidence.read(in: disk).record?.last.index ?? 0)
      }
      damage?.apply(to: &disk.state)
      oracle.note("  \(damage?.description ?? "no damage")")
    }
    if node == site.removed { oracle.count(.removed) }
    let backup: Backup
    do {
      backup = try BackupTools(archive: Archive(store: site.history))
        .backUp(disk, retention: plan.retention, sleep: site.cluster.advance)
    } catch {
      oracle.note("  \(error)")
      oracle.count(.incomplete)
      return nil
    }
    oracle.count(isDamaged ? .damaged : .complete)
    // One damaged copy of the watermark hides what was last recorded in it.
    if node == site.removed, !isDamaged { oracle.fail("the backup of a removed member succeeded") }
    if backup.lastIndex < required {
      oracle.fail("a backup through \(backup.lastIndex) lacks the acknowledged entry \(required)")
    }
    if try !oracle.tools.verify().contains(where: { $0.base(for: backup.lastIndex) != nil }) {
      oracle.fail("a backup succeeded, but its index \(backup.lastIndex) cannot be restored")
    }
    return backup
  }

  /// Kills a node in the middle of a write. The power fails after the backup.
  private func backUpAfterCrash(_ node: NodeID, of site: Site) throws {
    write(on: node, of: site)
    let (cluster, disk) = (site.cluster, site.cluster[diskOf: node])
    var (remaining, state) = (1 + random.next(below: 3), DiskState?.none)
    disk.willMutate = {
      remaining -= 1
      if remaining == 0 { state = $0 }
    }
    cluster.start { [log = cluster[node], value = payload()] in try await log.append(value) }
    let deadline = cluster.world.now + 20_000_000
    while state == nil, cluster.world.step(until: deadline) {}
    disk.willMutate = nil
    cluster.kill(node)
    if let state { cluster[diskOf: node] = SimulatedDisk(state) }
    if try backUp(node, of: site) == nil, plan.nodes == 1, sites.count == 1 {
      oracle.fail("the backup of a crashed sole voter failed")
    }
    cluster.cutPower(of: node)
  }

  // MARK: Faults

  private func remove(_ node: NodeID, from site: Site) throws {
    guard plan.nodes > 1, sites.count == 1, site.removed == nil else { return }
    site.request(on: try site.heal()) {
      try await $0.remove(node)
      site.removed = node
    }
    advance(by: .seconds(3))
  }

  /// A graceful shutdown must archive every acknowledged write.
  private func stop(_ site: Site) throws {
    write(on: try site.heal(), of: site)
    let pause = Duration.milliseconds(random.pick([0, 0, 1000]))
    for node in site.cluster.nodes.shuffled(using: &random) {
      site.cluster[node].stop()
      if pause > .zero { advance(by: pause) }
    }
    advance(by: .seconds(5))
    for node in site.cluster.nodes { site.cluster.kill(node) }
    guard plan.archives, let last = site.acknowledged.max() else { return }
    oracle.count(.lastUpload)
    if try !oracle.tools.archive.catalogs().contains(where: { $0.lastIndex >= last }),
      !isStoreDamaged
    {
      oracle.fail("the cluster stopped without archiving entry \(last)")
    }
  }

  private func hangStore(for node: NodeID, of site: Site) throws {
    try site.restart(node)
    site.cluster.host(of: node).stall(.archive, until: .max / 2)
    write(on: try site.heal(), of: site)
    site.cluster[node].stop()
    advance(by: .seconds(8))
    if site.cluster.isUp(node) { oracle.fail("a hung store keeps node \(node) from stopping") }
    try site.restart(node)
  }

  /// Saves the original's disks, or starts another cluster from them.
  private func copyOriginal(keepsRunning: Bool) throws {
    let original = sites[0].cluster
    let current = (original.nodes.map { original[diskOf: $0].state }, sites[0].history.entries)
    if keepsRunning { image = current }
    guard sites.count < 3, let (disks, entries) = exchange(&image, with: current) else { return }
    for node in original.nodes where !keepsRunning { original.kill(node) }
    let site = try addSite()
    for node in original.nodes { site.cluster.kill(node) }
    advance(by: .zero)
    for (node, disk) in zip(original.nodes, disks) {
      site.cluster[diskOf: node] = SimulatedDisk(disk)
    }
    site.history.entries = entries
    try site.heal()
    if keepsRunning, random.oneIn(2) { try checkIdleForks() }
  }

  /// Idle clusters list the store for pruning, and must then record their forks.
  private func checkIdleForks() throws {
    guard plan.archives, plan.retention != nil, sites.count > 1 else { return }
    for site in sites { try site.heal() }
    // The clusters run in turns, and each needs a turn after the uploads of the others.
    for _ in 0..<12 { advance(by: .milliseconds(250)) }
    if try oracle.tools.archive.catalogs().count < sites.count { oracle.fail("a fork is hidden") }
  }

  private func damageStore() throws {
    let objects = try oracle.store.list().filter { $0.value > 0 }.sorted(by: <)
    guard !objects.isEmpty else { return }
    let (name, size) = random.pick(objects)
    var bytes = try oracle.store.get(name, range: 0..<size)!.array
    bytes[random.next(below: size)] ^= 1
    if random.oneIn(4) { bytes.removeLast() }
    var chunk = Optional(Bytes(bytes))
    try oracle.store.put(name, size: bytes.count) { chunk.take() }
    if random.oneIn(4) { try oracle.store.delete(name) }
    oracle.note("  \(name)")
    isStoreDamaged = true
    try oracle.checkPoints(at: now, wasDamaged: true)
  }

  /// A store that accepts nothing must still be pruned.
  private func fillStore(of site: Site) throws {
    let leader = try site.heal()
    site.request(on: leader) { try await $0.takeSnapshot() }
    let backup = try backUp(leader, of: site)
    oracle.store.capacity = random.pick([0, 0, oracle.store.usedBytes + 500])
    defer { oracle.store.capacity = .max }
    write(on: leader, of: site)
    // Pruning goes by the log's time, which can lag after a restart with a slow clock.
    let lag = min(now - site.cluster[leader].preparedRuntime.time, elapsed)
    advance(by: (plan.retention ?? .zero) + .seconds(1) + max(lag, .zero))
    write(on: leader, of: site)
    // The followers can commit an entry before the leader has written it.
    advance(by: .milliseconds(50))
    if !plan.archives { try backUp(leader, of: site) }
    try oracle.checkPoints(at: now)
    guard let backup, let base = backup.catalog.base(for: backup.lastIndex), plan.retention != nil,
      sites.count == 1
    else { return }
    oracle.count(.fullPruning)
    if oracle.points.ranges.first?.lowerBound ?? 0 < base.last.index {
      oracle.fail("a full store keeps expired restore points before \(base.last.index)")
    }
  }

  // MARK: Liveness

  /// Every cluster can be backed up. A fork is an error until the other sides are abandoned, and the
  /// default restore then gives the state of the chosen one.
  private func finish() throws {
    oracle.note("\(elapsed): end of the faults")
    for site in sites { try site.heal() }
    try oracle.checkRestores(&random)
    try checkIdleForks()
    let chosen = random.pick(sites)
    for site in sites {
      let leader = try site.heal()
      write(on: leader, of: site)
      // The histories differ only once the leader has this write on its own disk.
      advance(by: .milliseconds(50))
      site.request(on: leader) { try await $0.takeSnapshot() }
      if try backUp(leader, of: site) != nil, site !== sites[0] { oracle.fail("a fork succeeded") }
      for node in site.cluster.nodes where site !== chosen { site.cluster.kill(node) }
    }
    try oracle.checkPoints(at: now)
    if sites.count > 1 {
      try oracle.checkRestores(&random)
      let catalogs = try oracle.tools.archive.catalogs()
      guard catalogs.count == sites.count, (try? oracle.tools.archive.catalog()) == nil else {
        return oracle.fail("\(sites.count) clusters left \(catalogs.count) histories")
      }
      oracle.hasAbandoned = true
      let noops = chosen.history.entries.values.filter { $0.kind == .noop }
      let epoch = noops.max { $0.index < $1.index }?.noopContents?.epochID
      for catalog in catalogs where catalog.history.epoch != epoch {
        try oracle.tools.abandon(catalog.history)
      }
      oracle.count(.fork)
    }
    guard let backup = try backUp(chosen.heal(), of: chosen) else {
      return oracle.fail("a healthy cluster cannot be backed up")
    }
    try oracle.checkRestore(of: backup.lastIndex, in: nil, among: [chosen.history])
    try oracle.checkRestoreWithPeers()
  }
}
