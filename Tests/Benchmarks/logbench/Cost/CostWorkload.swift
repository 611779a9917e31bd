import ArgumentParser
import LogBuffers
import LogStorage
import Logging
import RESPServer
import RaftLog
import RaftLogToolSupport

/// A workload that `logbench cost` profiles. The case names appear in budget files.
enum CostWorkload: String, CaseIterable, ExpressibleByArgument {
  case record, batch, cluster, concurrent, commands, keys

  var name: String {
    switch self {
    case .record: "log, 1 entry per sync"
    case .batch: "log, 64 entries per sync"
    case .cluster: "3 nodes, 1 client"
    case .concurrent: "3 nodes, 64 clients"
    case .commands: "3 nodes, 64 clients, commands"
    case .keys: "3 nodes, 64 clients, Redis SET"
    }
  }

  /// Whether the workload runs on one thread, which makes its counts reproducible. A standalone log
  /// uses background threads, so its counts depend on scheduling.
  private var isSingleThreaded: Bool {
    switch self {
    case .record, .batch: false
    case .cluster, .concurrent, .commands, .keys: true
    }
  }

  /// The metrics that are meaningful for this workload.
  var metrics: [EntryCost.Metric] {
    isSingleThreaded
      ? EntryCost.Metric.allCases : [.instructions, .allocations, .retains, .writes, .syncs]
  }

  /// Returns the fraction by which a metric may exceed its budget, to allow for different hosts.
  func tolerance(of metric: EntryCost.Metric) -> Double {
    if !isSingleThreaded { return 0.1 }
    // Instruction counts get a wider tolerance, because the C library selects implementations of
    // functions such as `memcpy` by CPU model.
    return metric == .instructions ? 0.05 : 0.02
  }

  /// The number of entries to write, chosen to be large enough to include periodic work.
  var entries: Int {
    switch self {
    case .record: 1000
    case .batch: 32_000
    case .cluster: 800
    case .concurrent, .commands, .keys: 16_000
    }
  }

  /// Writes the given number of entries, keeping all files under `path`.
  func run(_ entries: Int, in path: String) throws {
    let payload = Payloads.random(count: 1, bytes: 256)[0]
    switch self {
    case .record: try append(entries, batch: 1, path)
    case .batch: try append(entries, batch: 64, path)
    case .cluster: try commit(entries, clients: 1, payload, waitsForApply: false, path)
    case .concurrent: try commit(entries, clients: 64, payload, waitsForApply: false, path)
    case .commands: try commit(entries, clients: 64, payload, waitsForApply: true, path)
    case .keys: try setKeys(entries, clients: 64, payload.array, path)
    }
  }

  private func append(_ entries: Int, batch: Int, _ path: String) throws {
    let payloads = Payloads.random(count: batch, bytes: 1 << 10)
    // This log uses the real clock, so the number of watermark writes would depend on the speed of
    // the host. The cluster workloads include those writes, in simulated time.
    var options = LogOptions()
    options.engine.watermarkInterval = .seconds(3600)
    let log = try SegmentedLog.open(path, options: options)
    for _ in 0..<entries / batch { try log.appendBlocking(contentsOf: payloads) }
    try blocking { try await log.close() }
  }

  private func commit(
    _ entries: Int, clients: Int, _ payload: Bytes, waitsForApply: Bool, _ path: String
  ) throws {
    let cluster = try DeterministicCluster(in: path) { ReplicatedLog(configuration: $0) }
    let (leader, counter) = (try cluster.leader().node, WorkloadCounter(entries))
    for _ in 0..<clients {
      ClosedLoopClient(counter, leader, payload, waitsForApply: waitsForApply).sendNext()
    }
    try cluster.runToCompletion(counter)
    try cluster.printCounters()
  }

  private func setKeys(_ entries: Int, clients: Int, _ value: [UInt8], _ path: String) throws {
    let cluster = try DeterministicCluster(in: path) {
      ReplicatedStateMachine<KeyspaceMachine>(configuration: $0)
    }
    let (leader, counter) = (try cluster.leader(), WorkloadCounter(entries))
    let service = ClientService(
      leader.node, on: leader.host, ServerOptions(host: "", port: 0),
      logger: Logger(label: "logbench") { _ in SwiftLogNoOpLogHandler() })
    let queue = SetKeyClient.ReadyQueue()
    for i in 1...clients {
      _ = try SetKeyClient(i, of: counter, in: queue, service, value: value)
    }
    try cluster.runToCompletion(counter) { queue.sendRequests() }
    try cluster.printCounters()
  }
}

/// The hidden subcommand that `logbench cost` runs under callgrind.
struct CostOnce: ParsableCommand {
  static let name = "cost-once"
  static let configuration = CommandConfiguration(commandName: name, shouldDisplay: false)

  @Argument var workload: CostWorkload
  @Argument var entries: Int
  @Argument var path: String

  func run() throws {
    try reportingErrors { try workload.run(entries, in: path) }
  }
}
