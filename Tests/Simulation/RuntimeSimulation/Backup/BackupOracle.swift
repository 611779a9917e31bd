import LogArchive
import LogBuffers
import LogFormat
import RaftLog
import RaftLogTesting
import RaftSimulation
import SimulatedStorage

/// Knows the true history of a cluster and of its copies, and checks an archive against them.
final class BackupOracle: @unchecked Sendable {
  typealias Cluster = TestCluster<ReplicatedLog<Bytes>>

  /// The entries that one cluster has applied, and its access to the store.
  final class History: ArchiveStore, @unchecked Sendable {
    var entries: [LogIndex: Entry] = [:]
    private unowned let oracle: BackupOracle

    init(_ oracle: BackupOracle) {
      self.oracle = oracle
      oracle.histories.append(self)
    }

    var lastIndex: LogIndex { entries.keys.max() ?? 0 }
    var location: String { oracle.store.location }

    /// Returns the entries that the log retained after it had applied `index`.
    func state(at index: LogIndex) -> [Entry] {
      var retained: [Entry] = []
      for entry in (0...index).compactMap({ entries[$0] }) {
        if entry.kind == .data { retained.append(entry) }
        if entry.kind == .control,
          case .retention(.trim(let first, _))? = try? ControlEntry(decoding: entry.payload)
        {
          retained.removeAll { $0.index < first }
        }
      }
      return retained
    }

    func put(_ name: String, size: Int, chunks: () throws -> Bytes?) throws {
      oracle.note("  put \(name.drop { $0 != "/" })")
      try oracle.store.put(name, size: size, chunks: chunks)
    }

    func get(_ name: String, range: Range<Int>) throws -> Bytes? {
      try oracle.store.get(name, range: range)
    }

    func list(_ visit: (String, Int) throws -> Void) throws { try oracle.store.list(visit) }

    func delete(_ name: String) throws {
      oracle.note("  delete \(name.drop { $0 != "/" })")
      if let bytes = try get(name, range: 0..<1 << 30), let last = try? Batch(bytes).entries().last,
        last != entries[last.index], !oracle.hasAbandoned
      {
        oracle.fail("pruning deleted entry \(last.index) of the other side of a fork")
      }
      try oracle.store.delete(name)
    }
  }

  let store = SimulatedArchiveStore()
  var hasAbandoned = false
  private(set) var result: RunResult<BackupExplorer.Action>
  private(set) var points = RangeSet<LogIndex>()
  private var histories: [History] = []
  private let retention: Duration?
  private let log: ((String) -> Void)?

  init(retention: Duration?, actions: [BackupExplorer.Action], log: ((String) -> Void)?) {
    (self.retention, result, self.log) = (retention, RunResult(actions: actions), log)
  }

  var tools: BackupTools { BackupTools(archive: Archive(store: store)) }

  func fail(_ description: String) { result.violation = result.violation ?? description }
  func count(_ event: BackupExplorer.Event) { result.counts[event] += 1 }

  func note(_ text: String) {
    result.traceHash = text.utf8.reduce(result.traceHash) { ($0 ^ UInt64($1)) &* 0x100_0000_01B3 }
    log?(text)
  }

  /// Checks that only restore points from before the retention have disappeared, unless the store
  /// was just damaged.
  func checkPoints(at now: LogTime, wasDamaged: Bool = false) throws {
    let catalogs = try tools.verify()
    if catalogs.count > histories.count { fail("the archive has a fork that never happened") }
    let current = RangeSet(catalogs.flatMap(\.restorePoints).map { Range($0) })
    let lost = exchange(&points, with: current).subtracting(current)
    guard let next = lost.ranges.last?.upperBound, !wasDamaged else { return }
    count(.pruning)
    guard let retention, current.ranges.last?.upperBound ?? 0 > next,
      histories.contains(where: { $0.entries[next]?.time ?? .max <= now - retention })
    else { return fail("the archive lost the restore points \(lost)") }
  }

  /// Restores some of the points that `verify` lists, by index and by time.
  func checkRestores(_ random: inout SplitMix64) throws {
    for catalog in try tools.verify() where !catalog.restorePoints.isEmpty {
      let range = random.pick(catalog.restorePoints)
      let middle = range.lowerBound + LogIndex(random.next(below: range.count))
      for index in Set([range.lowerBound, random.pick([middle, range.upperBound])]).sorted() {
        try checkRestore(of: index, in: catalog.history, among: histories)
      }
      for _ in 0..<8 {
        let history = random.pick(histories)
        guard let entry = history.entries[random.next() % (history.lastIndex + 1)] else { continue }
        checkTime(entry.time + .milliseconds(random.pick([-1, 0, 30])), in: catalog)
      }
    }
  }

  private func checkTime(_ time: LogTime, in catalog: ArchiveCatalog) {
    guard let index = try? tools.index(at: time, in: catalog) else { return count(.unprovenTime) }
    count(.time)
    let archived = catalog.archivedEntries(from: 1).joined()
    let isRight = histories.contains { history in
      history.entries[index + 1].map { $0.time > time } ?? true
        && archived.allSatisfy {
          history.entries[$0].map { ($0.time > time) == ($0.index > index) } ?? true
        }
    }
    if !isRight || !archived.contains(index + 1) { fail("\(time) was resolved to index \(index)") }
  }

  /// Starts a restored node, whose entries must be those that one of `candidates` retained.
  func checkRestore(of index: LogIndex, in history: ArchiveHistory?, among candidates: [History])
    throws
  {
    note("  restore index \(index)")
    var restore = Restore(from: tools.archive, catalog: try tools.archive.catalog(history))
    let cluster = try Self.makeCluster(nodes: 1, seed: index) { _ in }
    (restore.index, restore.address) = (index, cluster.address(of: 1))
    cluster.kill(1)
    cluster[diskOf: 1] = try tools.run(restore)
    try cluster.restart(1)
    let found = try cluster.wait { [log = cluster[1]] in
      try await log.entries().reduce(into: [LogEntry<Bytes>]()) { $0.append($1) }
    }
    count(.restore)
    let isTrue = candidates.contains { history in
      history.state(at: index).elementsEqual(found) {
        ($0.index, $0.time, $0.payload) == ($1.index, $1.time, $1.value)
      }
    }
    if !isTrue { fail("the state at index \(index), \(found.map(\.index)), never existed") }
  }

  /// Restoring on every host must not give several clusters.
  func checkRestoreWithPeers() throws {
    var restore = Restore(from: tools.archive, catalog: try tools.archive.catalog())
    let cluster = try Self.makeCluster(nodes: 2, seed: 1) { _ in }
    restore.address = cluster.address(of: 1)
    for node in cluster.nodes { cluster.kill(node) }
    cluster[diskOf: 1] = try tools.run(restore)
    try cluster.restart(1)
    cluster.advance(by: .milliseconds(500))
    if cluster.isUp(1) { fail("a restored node has started with the old peers") }
  }

  static func makeCluster(
    nodes: Int, seed: UInt64, configure: @escaping (inout NodeConfiguration) -> Void
  ) throws -> Cluster {
    try Cluster(nodes: nodes, seed: seed, in: SimulatedWorld(seed: seed)) {
      var configuration = $0
      configuration.options.engine.manifestPreallocationBytes = 1 << 10
      configure(&configuration)
      return ReplicatedLog(
        codec: LogCodec<Bytes>(encode: { $0 }, decode: { $0 }), configuration: configuration)
    }
  }
}
