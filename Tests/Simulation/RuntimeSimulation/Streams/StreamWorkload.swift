import LogBuffers
import LogFormat
import RESPCodec
import RESPKeyspace
import RESPServer
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO

/// Redis clients that use streams, consumer groups, locks and `WATCH`, while the leader expires
/// keys and cleans the log.
///
/// Extents, record caches and cleaning thresholds are small, so that a run relocates its records
/// many times. `StreamModel`, `GroupModel` and `LockModel` check the replies. A blocked reader must
/// get a reply once there is a record for it, even if another consumer disconnects. In a third of
/// the runs, the clients run under a `MemorySqueeze`. After the liveness phase:
///
/// - Every member reads all live records from its own log, and encodes the same snapshot.
/// - No group has skipped a record, or has more pending records than its replies can explain.
/// - Keys and old records expire although no client writes.
/// - The disk usage of every member falls below a bound that depends on the live records.
final class StreamWorkload: RedisServerWorkload, @unchecked Sendable {
  typealias Cluster = RuntimeCluster<StreamWorkload>
  typealias Node = RedisServers.Node

  /// A limit on relocation, in bytes per second, that a slow link can carry.
  static let lowCleaningRate = 20 << 10

  let servers: RedisServers
  /// A stream with a few records from the start of the run, which only cleaning can move.
  let quiet: StreamModel
  /// A stream that is rarely trimmed.
  let jobs: StreamModel
  /// A stream with large records, which is often trimmed.
  let capped: StreamModel
  /// A stream that is never trimmed, so that a blocked reader cannot miss a record.
  let signals: StreamModel
  let groups: [GroupModel]
  let locks: [LockModel]
  /// The lowest `MAXLEN` of `capped`.
  let cappedLength: Int
  /// The kind of a third of the requests, so that requests of one kind often conflict.
  let preferredRequest: Int
  /// Nil if the nodes have no memory limit.
  let squeeze: MemorySqueeze?
  private(set) var cleaning = CleaningPolicy()
  /// The sessions that no client is using, each with its next request number.
  var idleSessions: [(id: Int, number: Int)] = []

  private let oracle: RuntimeOracle
  private let clocks: WallClocks
  private let extentBytes: Int
  private let wakeSliceBytes: Int
  private var random: SplitMix64
  /// The hashes of the relocation entries that have been applied.
  private var relocations: Set<UInt64> = []

  var streams: [StreamModel] { [quiet, jobs, capped, signals] }

  init(_ plan: RuntimePlan, _ oracle: RuntimeOracle, seed: UInt64) {
    var random = SplitMix64(seed: seed)
    let clocks = WallClocks(oracle, &random)
    (servers, self.oracle, self.clocks) = (RedisServers(plan, oracle), oracle, clocks)
    quiet = StreamModel("quiet", oracle, clocks)
    jobs = StreamModel("jobs", oracle, clocks)
    capped = StreamModel("capped", oracle, clocks)
    signals = StreamModel("signals", oracle, clocks)
    groups = [("a", jobs), ("b", jobs), ("a", capped)].map { GroupModel($0, of: $1, oracle) }
    locks = ["lock1", "lock2"].map { LockModel($0, oracle, clocks) }
    cappedLength = random.pick([1, 4, 12])
    preferredRequest = random.next(below: StreamClient.requestKinds)
    extentBytes = random.pick([1, 4, 16]) << 10
    cleaning.slackBytes = random.pick([0, 32 << 10])
    // Smaller steps would gain nothing, because each entry occupies two pages or more.
    cleaning.stepBytes = random.pick([16 << 10, 1 << 20])
    cleaning.planBytes = random.pick([32 << 10, 1 << 20])
    // At a low rate, clients remove records between their selection and their relocation.
    let isSlow = random.oneIn(2) || plan.persistentFault == .slowFollower
    cleaning.bytesPerSecond = isSlow ? Self.lowCleaningRate : 64 << 20
    cleaning.interval = .milliseconds(random.pick([20, 200]))
    squeeze = seed.isMultiple(of: 3) ? MemorySqueeze() : nil
    // With the smallest slice, entries are applied between any two steps of `BlockedReaders`.
    wakeSliceBytes = seed.isMultiple(of: 2) ? 1 : BlockedReaders.defaultSliceBytes
    self.random = random
  }

  func makeNode(_ configuration: NodeConfiguration) -> Node {
    let codec = LogCodec<Bytes>(
      encode: { $0 },
      // The workload retains the nodes through `servers`.
      decodeInPlace: { [weak self] payload in
        self?.observe(entry: payload)
        return payload
      })
    var configuration = configuration
    // The limit of the process counts only if there is a `maxmemory`.
    if squeeze != nil { configuration.options.stateBytesMax = 1 << 30 }
    let usage = squeeze?.makeUsage(for: configuration.id) ?? KeyspaceUsage()
    return Node(
      KeyspaceMachine(usage: usage, extentBytes: extentBytes, wakeSliceBytes: wakeSliceBytes),
      codec: CommandCodec(command: codec, output: nil),
      configuration: configuration)
  }

  /// Counts a relocation when the first node is about to apply it.
  private func observe(entry payload: Bytes) {
    guard let relocation = try? CommittedRelocation(decoding: payload.span),
      relocations.insert(Self.hash(payload.array)).inserted
    else { return }
    oracle.count(.relocation)
    for (key, moves) in relocation.streams {
      let stream = streams.first { Array($0.key.utf8) == key }!
      // A body starts with the field "n" and the record's number.
      let numbers = moves.map { move in
        let start = Int(move.offset) + 9
        let digits = payload[start..<start + Int(payload[start - 4])]
        return Int(String(decoding: digits.array, as: UTF8.self))!
      }
      oracle.note("relocation of \(stream.key): \(numbers)")
      if stream.isAnyRemoved(of: Set(numbers)) { oracle.count(.staleRelocation) }
    }
  }

  private static func hash(_ bytes: [UInt8]) -> UInt64 {
    bytes.reduce(0) { ($0 ^ UInt64($1)) &* 0x100_0000_01B3 }
  }

  func didStart(_ node: Node, on host: SimulatedHost) {
    clocks.set(host, of: node.configuration.id)
    let cacheBytes = random.pick([0, 20_000, 1 << 20])
    let services = KeyspaceServices(node, on: host, cacheBytes: cacheBytes, cleaning: cleaning)
    servers.start(node, on: host, services)
  }

  func runClient(on cluster: Cluster, _ random: inout SplitMix64) async {
    // Child tasks inherit the simulated executor.
    await withDiscardingTaskGroup { [oracle] group in
      for _ in 0...random.next(below: 4) {
        group.addTask { [random = random.split()] in
          var client = StreamClient(cluster: cluster, random: random)
          do { try await client.run() } catch { oracle.recordViolation("\(error)") }
        }
      }
    }
  }

  func write(on node: NodeID, of cluster: Cluster) async -> Bool {
    // The clients have finished, so this cannot release a write that waits for admission.
    squeeze?.removeLimit()
    let reply = await servers.request(
      ["SET", "liveness", "1"], to: node, retryingOn: cluster.tasks)
    return reply == .ok
  }

  /// Reads every record from the node's own log, and returns a hash of its keyspace.
  func readState(of node: Node, _ oracle: RuntimeOracle) async throws -> [UInt64?] {
    _ = try await readAllRecords(on: node.configuration.id)
    let registers = try await servers.readRegisters(of: node)
    var snapshot: [UInt8] = []
    try await node.read { $0.keyspace }.encode { snapshot += $0 }
    return registers + [Self.hash(snapshot)]
  }

  struct Unavailable: Error {}

  /// Returns the IDs of the live records of each stream.
  func readAllRecords(on node: NodeID) async throws -> [String: [StreamID]] {
    var ids: [String: [StreamID]] = [:]
    for stream in streams {
      let began = oracle.tick()
      let reply = await servers.request(["XRANGE", stream.key, "-", "+"], to: node)
      guard case .reply(let records) = servers.classify(reply) else { throw Unavailable() }
      do {
        ids[stream.key] = try stream.observeRange(records, from: .min, began: began)
      } catch {
        stream.fail("node \(node): \(error)")
      }
    }
    return ids
  }

  func checkIdleCluster(_ cluster: Cluster) throws {
    for check in IdleCheck.allCases where oracle.isPassing {
      cluster.startTask("\(check) check") { [self] in
        var client = StreamClient(cluster: cluster, random: random.split())
        await client.run(check)
      }
      try cluster.waitForTasks()
    }
    try cluster.converge()
  }
}
