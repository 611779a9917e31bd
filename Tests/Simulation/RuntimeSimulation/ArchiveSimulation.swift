import LogArchive
import LogBuffers
import LogFormat
import RaftLog
import RaftLogTesting
import SimulatedStorage

/// The archive of one run: its options, and the faults between the nodes and the store.
///
/// A request can fail before or after it takes effect, or take effect long after it has failed. A
/// listing can miss the newest object, a node can hang between requests, and the store has outages.
final class ArchiveSimulation: @unchecked Sendable {
  /// One node's access to the store.
  private struct Connection: ArchiveStore {
    let node: NodeID
    let simulation: ArchiveSimulation
    private var store: SimulatedArchiveStore { simulation.checker.store }

    var location: String { store.location }

    func put(_ name: String, size: Int, chunks: () throws -> Bytes?) throws {
      let contents = try SimulatedArchiveStore.collect(chunks)
      try simulation.change("put \(name)", from: node) { [store, simulation] in
        var chunk = Optional(contents)
        try store.put(name, size: size) { chunk.take() }
        simulation.newestName = name
      }
    }

    func get(_ name: String, range: Range<Int>) throws -> Bytes? {
      try simulation.failSometimes()
      return try store.get(name, range: range)
    }

    func list(_ visit: (String, Int) throws -> Void) throws {
      simulation.hangSometimes(node)
      try simulation.failSometimes()
      var objects = try store.list()
      if simulation.injectsFault(), let name = simulation.newestName { objects[name] = nil }
      for (name, size) in objects.sorted(by: <) { try visit(name, size) }
    }

    func delete(_ name: String) throws {
      try simulation.change("delete \(name)", from: node) { [store] in try store.delete(name) }
    }
  }

  let checker: ArchiveOracle
  /// Set while there are faults.
  private var stall: ((NodeID, UInt64) -> Void)?
  private let oracle: RuntimeOracle
  private var options: ArchiveOptions
  private var random: SplitMix64
  /// Each kind of fault affects one in this many requests.
  private let faultPeriod: Int
  /// The end of the latest outage, in nanoseconds.
  private var outageEnd: UInt64 = 0
  private var delayedChanges: [() throws -> Void] = []
  private var newestName: String?

  /// With `keepsAll`, no restore point expires, and no unarchived entry exceeds the limit.
  init(_ oracle: RuntimeOracle, keepsAll: Bool = false, seed: UInt64) {
    self.oracle = oracle
    random = SplitMix64(seed: seed)
    faultPeriod = random.pick([8, 30, 1000])
    let retention =
      keepsAll
      ? nil : random.pick([nil, .milliseconds(200), .seconds(1), .seconds(3)] as [Duration?])
    checker = ArchiveOracle(oracle, retention: retention)
    options = ArchiveOptions(store: checker.store)
    options.retention = retention
    options.interval = .milliseconds(random.pick([50, 200, 1000]))
    options.unarchivedBytesMax = keepsAll ? 1 << 30 : random.pick([0, 100_000, 1 << 30])
  }

  var hasFaults: Bool { stall != nil }

  func configure(_ configuration: inout NodeConfiguration) {
    configuration.archive = options
    configuration.archive?.store = Connection(node: configuration.id, simulation: self)
    configuration.options.willApply = { [checker] in checker.willApply($0) }
  }

  /// Starts the faults. `stall` blocks a node's archive lane until a time in nanoseconds.
  func startFaults(stall: @escaping (NodeID, UInt64) -> Void) { self.stall = stall }

  func endFaults() { (stall, outageEnd, delayedChanges) = (nil, 0, []) }

  func startOutage(for duration: Duration) {
    outageEnd = oracle.world.now + UInt64(duration / .nanoseconds(1))
  }

  /// May start an outage or complete a delayed request.
  func disturb() {
    if random.oneIn(40) { outageEnd = randomEnd() }
    guard !delayedChanges.isEmpty, random.oneIn(3) else { return }
    try? delayedChanges.remove(at: random.next(below: delayedChanges.count))()
  }

  private func randomEnd() -> UInt64 {
    oracle.world.now + UInt64(random.next(below: random.pick([1, 1, 4]) * 1_000_000_000))
  }

  /// May delay the next request of a node, which has then been planned with old knowledge.
  private func hangSometimes(_ node: NodeID) {
    if random.oneIn(8) { stall?(node, randomEnd()) }
  }

  private func change(_ request: String, from node: NodeID, _ body: @escaping () throws -> Void)
    throws
  {
    let apply = { [oracle, checker] in
      oracle.note("node \(node): \(request)")
      try body()
      let isLatestLeader = oracle.leaders.max { $0.key < $1.key }?.value == node
      oracle.count(isLatestLeader ? .archiveChange : .deposedArchiveChange)
      checker.storeDidChange()
    }
    hangSometimes(node)
    try failSometimes()
    if injectsFault() {
      delayedChanges.append(apply)
      throw SimulatedArchiveStore.Unavailable()
    }
    try apply()
    try failSometimes()
  }

  private func failSometimes() throws {
    if oracle.world.now < outageEnd || injectsFault() { throw SimulatedArchiveStore.Unavailable() }
  }

  private func injectsFault() -> Bool {
    guard hasFaults, random.oneIn(faultPeriod) else { return false }
    oracle.count(.archiveFault)
    return true
  }
}
