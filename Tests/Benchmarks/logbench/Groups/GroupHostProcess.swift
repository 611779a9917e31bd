import ArgumentParser
import Foundation
import Logging
import RaftLog
import RaftLogToolSupport

/// One host of `logbench groups`. It answers each line of input with a number, until the input ends.
struct GroupHostProcess: ParsableCommand {
  /// A state whose snapshot has as many MiB as the last command had bytes.
  private struct Ballast: StateMachine {
    let isLarge: Bool
    var size = 0

    mutating func apply(_ command: Bytes, context: CommandContext) -> Bytes {
      if isLarge { size = command.count }
      return Bytes()
    }

    func snapshot() -> StateCapture {
      let block = Payloads.random(count: 1, bytes: size > 0 ? 1 << 20 : 1)[0]
      return { [size] in
        try $0.write(Bytes("\(size)".leftPadded(8).replacing(" ", with: "0")))
        for _ in 0..<size { try $0.write(block) }
      }
    }

    mutating func restore(from reader: inout StateReader) throws {
      size = Int(try reader.read(8).text)!
      for _ in 0..<size { _ = try reader.read(1 << 20) }
    }
  }

  private typealias Host = GroupHost<ReplicatedStateMachine<Ballast>>

  static let configuration = CommandConfiguration(shouldDisplay: false)
  private static let payload = Payloads.random(count: 1, bytes: 100)[0]

  @Argument var id: NodeID
  @Argument var directory: String
  @Argument var ports: [Int]

  func run() throws {
    var configuration = HostConfiguration(id: id, directory: directory, hosts: [:])
    for (id, port) in zip(NodeID(1)..., ports) { configuration.hosts[id] = "127.0.0.1:\(port)" }
    configuration.logger.logLevel = .error
    let host = Host(configuration) {
      var (node, policy) = ($0, SnapshotPolicy())
      policy.entriesKept = 0
      if node.group?.name == "large" { node.options.snapshots = policy }
      return ReplicatedStateMachine(
        Ballast(isLarge: node.group?.name == "large"), codec: .bytes, configuration: node)
    }
    let running = Task { try await host.run() }
    while let words = readLine()?.split(separator: " ") {
      let result = try blocking { try await Self.answer(words[0], Int(words[1])!, host) }
      FileHandle.standardOutput.write(Data("\(result)\n".utf8))
    }
    host.stop()
    try blocking { try await running.value }
  }

  private static func answer(_ command: Substring, _ count: Int, _ host: Host) async throws
    -> Double
  {
    @Sendable func write(_ i: Int) async throws { try await host.group("g\(i)")!.perform(payload) }
    switch command {
    case "create":
      return try await seconds(count, width: 64) {
        try await host.create("g\($0)", members: [1, 2, 3])
      }
    case "write": return try await seconds(count, width: 256, write)
    case "leaders": return Double(host.status()?.leaderCount ?? 0)
    case "asleep":
      return Double(
        host.status()?.replicas.count { $0.state == .asleep && $0.leadership?.leader != nil } ?? 0)
    case "wake":
      var ratios: [Double] = []
      for i in 0..<count {
        let first = try await seconds(1, width: 1) { _ in try await write(i) }
        try await Task.sleep(for: .milliseconds(20))
        ratios.append(try await first / seconds(1, width: 1) { _ in try await write(i) })
      }
      return ratios.median!
    case "load": return try await throughput(of: count, host)
    default: return try await interference(ofMegabytes: count, host)
    }
  }

  /// Calls `body` for each index, `width` at a time, and repeats a write whose outcome is unknown.
  private static func seconds(
    _ count: Int, width: Int, _ body: @escaping @Sendable (Int) async throws -> Void
  ) async throws -> Double {
    let start = Clock.nanoseconds
    try await withThrowingTaskGroup(of: Void.self) { tasks in
      for i in 0..<count {
        if i >= width { try await tasks.next() }
        tasks.addTask {
          // The time includes the retries.
          for _ in 0..<10 where (try? await body(i)) != nil { return }
          try await body(i)
        }
      }
      try await tasks.waitForAll()
    }
    return Double(Clock.nanoseconds - start) / 1e9
  }

  /// Loads those of the first `count` groups that this host leads.
  private static func throughput(of count: Int, _ host: Host) async throws -> Double {
    let payloads = Payloads.random(count: Groups.clients(inEachOf: count), bytes: 100)
    let (start, names) = (Clock.nanoseconds, Set((0..<count).map { "g\($0)" }))
    let total = try await withThrowingTaskGroup(of: Int.self) { tasks in
      for replica in host.status()!.replicas
      where names.contains(replica.group.name) && replica.leadership?.isLeader == true {
        let node = try await host.group(replica.group.name)!
        tasks.addTask {
          try await Sample.ofTasks(payloads, for: 2_000_000_000) {
            try await node.perform($0).isEmpty
          }.operations
        }
      }
      return try await tasks.reduce(0, +)
    }
    return Double(total) * 1e9 / Double(Clock.nanoseconds - start)
  }

  /// Returns the p99 of 100 writes per second while another group sends a snapshot, over the p99 before.
  private static func interference(ofMegabytes size: Int, _ host: Host) async throws -> Double {
    func p99(during body: () async throws -> Void) async throws -> Double {
      let client = Task {
        var sample = Sample()
        while case let start = Clock.nanoseconds, !Task.isCancelled {
          _ = try await Task { try await host.group("g0")!.perform(payload) }.value
          sample.add(Clock.nanoseconds - start)
          try? await Task.sleep(for: .milliseconds(10))
        }
        return Double(sample.latencies.percentile(99))
      }
      try await body()
      client.cancel()
      return try await client.value
    }
    let before = try await p99 { try await Task.sleep(for: .seconds(5)) }
    let large = try await host.create("large", members: [1])
    for bytes in [1, size] {
      try await large.perform(Bytes(repeatElement(0, count: bytes)))
      try await large.takeSnapshot()
    }
    let during = try await p99 { try await host.setMembers(of: "large", to: [1, 2]) }
    try await host.delete("large")
    return during / before
  }
}
