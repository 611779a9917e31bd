// CostWork: work whose cost is counted: entries that come into a log, or into that of a group.

import ArgumentParser
import LogBuffers
import LogStorage
import Logging
import RESPServer
import RaftLog
import RaftLogToolSupport

enum CostWork: String, CaseIterable, ExpressibleByArgument {
  case record, batch, group, crowd, commands, keys

  var name: String {
    switch self {
    case .record: "one log, an entry a sync"
    case .batch: "one log, 64 entries a sync"
    case .group: "three nodes, 1 client"
    case .crowd: "three nodes, 64 clients"
    case .commands: "the same, and their state machine"
    case .keys: "64 clients of Redis that set keys"
    }
  }

  /// False for a log alone: it has threads of its own, and how often one waits for another depends on the machine.
  private var hasOneThread: Bool {
    switch self {
    case .record, .batch: false
    case .group, .crowd, .commands, .keys: true
    }
  }

  /// What is worth counting.
  var units: [EntryCost.Unit] {
    hasOneThread
      ? EntryCost.Unit.allCases : [.instructions, .allocations, .retains, .writes, .syncs]
  }

  /// The part by which it may be more on another machine.
  func tolerance(of unit: EntryCost.Unit) -> Double {
    if !hasOneThread { return 0.1 }
    // Some functions of the system do what the processor is best at.
    return unit == .instructions ? 0.05 : 0.02
  }

  /// Entries that are counted: enough of them that what happens now and then has its share.
  var entries: Int {
    switch self {
    case .record: 1000
    case .batch: 32_000
    case .group: 800
    case .crowd, .commands, .keys: 16_000
    }
  }

  /// Does it, so many entries long.
  func run(_ entries: Int, in path: String) throws {
    let payload = Payloads.noise(count: 1, bytes: 256)[0]
    switch self {
    case .record: try append(entries, batch: 1, path)
    case .batch: try append(entries, batch: 64, path)
    case .group: try commit(entries, clients: 1, payload, isAwaited: false, path)
    case .crowd: try commit(entries, clients: 64, payload, isAwaited: false, path)
    case .commands: try commit(entries, clients: 64, payload, isAwaited: true, path)
    case .keys: try setKeys(entries, clients: 64, payload.array, path)
    }
  }

  private func append(_ entries: Int, batch: Int, _ path: String) throws {
    let payloads = Payloads.noise(count: batch, bytes: 1 << 10)
    let log = try SegmentedLog.open(path)
    for _ in 0..<entries / batch { try log.appendBlocking(contentsOf: payloads) }
    try blocking { try await log.close() }
  }

  private func commit(
    _ entries: Int, clients: Int, _ payload: Bytes, isAwaited: Bool, _ path: String
  ) throws {
    let group = try SteadyGroup(in: path) { NoStateMachine() }
    let (leader, crowd) = (try group.leader().node, WorkloadCounter(entries))
    for _ in 0..<clients { ClosedLoopClient(crowd, leader, payload, isAwaited: isAwaited).ask() }
    try group.serve(crowd)
    try group.tell()
  }

  private func setKeys(_ entries: Int, clients: Int, _ value: [UInt8], _ path: String) throws {
    let group = try SteadyGroup(in: path) { KeyspaceMachine() }
    let (leader, crowd) = (try group.leader(), WorkloadCounter(entries))
    let service = ClientService(
      leader.node, on: leader.host, ServerOptions(host: "", port: 0),
      logger: Logger(label: "logbench") { _ in SwiftLogNoOpLogHandler() })
    let queue = KeyClient.Queue()
    for i in 1...clients {
      _ = try KeyClient(i, of: crowd, in: queue, service, value: value)
    }
    try group.serve(crowd) { queue.goOn() }
    try group.tell()
  }
}

/// The process whose calls and instructions are counted.
struct CostOnce: ParsableCommand {
  static let name = "cost-once"
  static let configuration = CommandConfiguration(commandName: name, shouldDisplay: false)

  @Argument var work: CostWork
  @Argument var entries: Int
  @Argument var path: String

  func run() throws {
    try exiting { try work.run(entries, in: path) }
  }
}
