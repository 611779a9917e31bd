import LogBuffers
import LogFormat
import LogStorage
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO
import Testing

/// A random history of a `ReplicatedLog` on small disks or quotas. Sizes are a 16th of the defaults.
///
/// - A trim never fails for lack of space.
/// - From every state, a trim or a retention policy makes appends resume.
/// - Every node has exactly the acknowledged entries.
private final class LogSpaceHistory {
  struct Violation: Error, CustomStringConvertible { let description: String }

  private static let step = 64 << 10

  private var random: SplitMix64
  private let (limit, isQuota): (Int, Bool)
  private var isEnlarged = false
  private var cluster: TestCluster<ReplicatedLog<Bytes>>!
  private var entries: [(index: LogIndex, value: Bytes)] = []
  private var trace: [String] = []

  init(seed: UInt64) throws {
    random = SplitMix64(seed: seed)
    (limit, isQuota) = (Int(32 + random.next() % 17) * Self.step, random.next() % 2 == 0)
    isEnlarged = isQuota && below(2) == 0
    cluster = try TestCluster(nodes: [1, 3][below(2)], seed: seed) { [unowned self] in
      var (configuration, engine) = ($0, $0.options.engine)
      (engine.segmentBytes, engine.initialSegmentBytes) = (64 * Self.step, Self.step)
      (engine.reserveBytes, engine.paddingBytesMax) = (2 * Self.step, 4 * Self.step)
      (engine.batchBytesMax, engine.manifestPreallocationBytes) = (Self.step, Int(seed % 2) * 2048)
      engine.bytesMax = isQuota && !isEnlarged ? limit : nil
      configuration.options.engine = engine
      return ReplicatedLog<Bytes>(configuration: configuration)
    }
    try restart([])
  }

  private func below(_ bound: Int) -> Int { Int(random.next() % UInt64(bound)) }
  private var anyNode: NodeID { cluster.nodes[below(cluster.nodes.count)] }

  private func request<Value: Sendable>(
    on node: NodeID? = nil, _ body: @escaping @Sendable (ReplicatedLog<Bytes>) async throws -> Value
  ) async throws -> Value {
    try await cluster.run { [log = cluster[node ?? anyNode]] in try await body(log) }
  }

  func run() async throws {
    do {
      for _ in 0..<16 { try await act() }
      try await checkProgress()
      if isQuota, cluster.nodes.count > 1 { try await lowerQuotaOfLaggingNode() }
    } catch {
      let files = try cluster.nodes.map { try cluster[diskOf: $0].list().map(\.size) }
      throw Violation(description: "\(error); limit \(limit), quota \(isQuota); \(trace); \(files)")
    }
  }

  private func act() async throws {
    switch below(11) {
    case 0: try await append(batches: 1 + below(20))
    case 1, 2, 3: try await append(batches: 150)
    case 4: try await trim(below(entries.count + 1) >> below(8))
    case 5: for _ in 0...below(6) { try restart(below(2) == 0 ? [anyNode] : cluster.nodes) }
    case 6:
      isEnlarged = isQuota && !isEnlarged
      try restart(cluster.nodes)
    case 7: try await changePolicyInVain()
    case 8: try await appendHugeBatch()
    case 9: try await shareDisksWithGreedyProcess()
    default: try await checkProgress()
    }
  }

  /// A node must fetch more than its quota before it can help to commit a trim.
  private func lowerQuotaOfLaggingNode() async throws {
    isEnlarged = true
    try restart(cluster.nodes)
    cluster.isolate(3)
    cluster.advance(by: .seconds(5))
    for i in 0..<limit / 25_000 {
      let value = Blobs.set(i, bytes: 50_000)
      entries.append((try await request(on: 1) { try await $0.append(value) }, value))
    }
    isEnlarged = false
    try restart(cluster.nodes)
    cluster.heal()
    cluster.isolate(2)
    cluster.advance(by: .seconds(20))
    let index = entries.removeFirst().index + 1
    try await request(on: 3) { try await $0.trim(before: index) }
    cluster.heal()
    try await checkProgress()
  }

  /// Tries to fill most of the log with one append, and then the rest.
  private func appendHugeBatch() async throws {
    guard !isEnlarged else { return }
    try await trim(entries.count)
    cluster.advance(by: .seconds(10))
    let values = (0..<(limit - 13 * Self.step) / 12_000).map { Blobs.set($0, bytes: 12_000) }
    trace.append("huge")
    do {
      let indices = try await request { try await $0.append(contentsOf: values) }
      entries += zip(indices, values).map { ($0, $1) }
    } catch let error as ReplicatedLogError where error.code == .tooLarge {}
    try await append(batches: 150)
    try await checkProgress()
  }

  /// Lets another process take every byte that the nodes free. The cluster must keep serving reads.
  private func shareDisksWithGreedyProcess() async throws {
    try await trim(below(entries.count + 1))
    trace.append("greedy")
    cluster.advance(by: .milliseconds(below(200)))
    for node in cluster.nodes { cluster[diskOf: node].capacity = 0 }
    cluster.start { [log = cluster[anyNode]] in
      for i in 0..<20 { try? await log.setRetention(bytes: 1 << 41 + i) }
    }
    cluster.advance(by: .seconds(30))
    guard var reader = try await cluster.status(of: anyNode).leader else {
      throw Violation(description: "there is no leader")
    }
    // A node applies only what it has stored, and the followers can commit without the leader.
    let leader = try await cluster.status(of: reader)
    if leader.durable < leader.commit { reader = reader % 3 + 1 }
    _ = try await request(on: reader) { try await $0.bounds }
    // The server fails its reads while a node is not ready.
    let readiness = try await request(on: reader) { await $0.readiness() }
    guard readiness.isReady else { throw Violation(description: "\(readiness)") }
    for node in cluster.nodes { cluster[diskOf: node].capacity = isQuota ? nil : limit }
    cluster.advance(by: .seconds(10))
  }

  private func restart(_ nodes: [NodeID]) throws {
    trace.append("restart \(nodes) \(isEnlarged)")
    for node in nodes {
      if below(2) == 0 { cluster.cutPower(of: node) }
      try cluster.restart(node)
    }
    for node in cluster.nodes where !isQuota { cluster[diskOf: node].capacity = limit }
    cluster.advance(by: .seconds(2))
  }

  /// Appends batches of one shape, and returns whether they all fit.
  @discardableResult private func append(batches: Int) async throws -> Bool {
    let bytes = [100, 2100, 4100, 12_000, 33_000, 50_000][below(6)]
    let count = below(2) == 0 ? 1 : 1 + below(min(50_000 / bytes, 30))
    trace.append("append \(batches) * \(count) * \(bytes)")
    for _ in 0..<batches where !isEnlarged || cluster[diskOf: 1].usedBytes < 4 * limit {
      let first = below(200)
      let values = (first..<first + count).map { Blobs.set($0, bytes: bytes) }
      do {
        let indices = try await request { try await $0.append(contentsOf: values) }
        entries += zip(indices, values).map { ($0, $1) }
      } catch let error as ReplicatedLogError where error.code == .storage {
        return false
      }
    }
    return true
  }

  private func trim(_ count: Int) async throws {
    trace.append("trim \(count) of \(entries.count)")
    let index = (entries.prefix(count).last?.index ?? 0) + 1
    try await request { try await $0.trim(before: index) }
    entries.removeFirst(count)
  }

  private func changePolicyInVain() async throws {
    trace.append("policies")
    try await request { log in
      for i in 0..<200 { try? await log.setRetention(bytes: 1 << 40 + i / 2) }
    }
  }

  private func checkProgress() async throws {
    if exchange(&isEnlarged, with: false) { try restart(cluster.nodes) }
    // An entry can take half as much again. The margin is 14 steps, and the reserve takes two.
    let bytes = (limit - 17 * Self.step) * 2 / 3
    if below(2) == 0 {
      trace.append("retain")
      try await request { try await $0.setRetention(bytes: bytes - 2 * Self.step) }
      cluster.advance(by: .seconds(10))
      try await request { try await $0.setRetention() }
      let first = try await request { try await $0.bounds.firstIndex }
      entries.removeAll { $0.index < first }
    } else {
      var room = bytes
      let kept = entries.reversed().prefix {
        room -= $0.value.count + 24
        return room >= 0
      }
      try await trim(entries.count - kept.count)
      cluster.advance(by: .seconds(10))
    }
    // A node shrinks a segment from a larger quota only once it is full.
    for _ in 0..<2 {
      guard try await append(batches: 1) else {
        throw Violation(description: "appends do not resume")
      }
      cluster.advance(by: .seconds(2))
    }
    for node in cluster.nodes {
      let read = try await request(on: node) { [count = entries.count] in
        try await $0.follow().prefix(count).reduce(into: []) { $0.append($1.value) }
      }
      if read != entries.map(\.value) { throw Violation(description: "node \(node) differs") }
    }
  }
}

@Suite struct LogSpaceHistoryTests {
  @Test(arguments: 1...12 as ClosedRange<UInt64>)
  func fullLogIsNoDeadEnd(seed: UInt64) async {
    await #expect(throws: Never.self) { try await LogSpaceHistory(seed: seed).run() }
  }
}
