import ArgumentParser
import ExampleSupport
import RaftLog
import ServiceLifecycle

/// The state of one shard. A command adds one to a key, and returns the new count.
struct Counters: StateMachine, Codable {
  var counts: [String: Int] = [:]

  mutating func apply(_ key: String, context: CommandContext) -> Int {
    counts[key, default: 0] += 1
    return counts[key]!
  }
}

@main
struct Shards: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Keeps counters in many Raft groups, which can move between hosts.",
    discussion: "Each line of input is one of \(usage).")
  static let usage =
    "`create HOST...`, `add KEY`, `get KEY`, `where KEY`, `host ID ADDRESS`, `move SHARD FROM TO` or `status`"

  @OptionGroup var node: NodeArguments
  @Flag(help: "Wait to be added to the other members.") var joins = false
  @Option(help: "The number of shards, which must be the same on all hosts.") var shards: UInt32 = 8

  func run() async throws {
    let configuration = HostConfiguration(
      id: node.configuration.id, directory: node.data, hosts: node.configuration.members,
      joinsCluster: joins)
    let host = GroupHost(configuration) {
      ReplicatedStateMachine(Counters(), codec: .json, configuration: $0)
    }
    let console = Console { line in
      Console.write(try await answer(line.split(separator: " ").map(String.init), on: host))
    }
    try await ServiceGroup(
      services: [host, console], gracefulShutdownSignals: [.sigterm, .sigint],
      logger: configuration.logger
    ).run()
  }

  /// Uses FNV-1a, because `hashValue` differs between processes.
  func shard(of key: String) -> String {
    let hash = key.utf8.reduce(2_166_136_261) { ($0 ^ UInt32($1)) &* 16_777_619 }
    return "shard-\(hash % max(shards, 1))"
  }

  func answer(_ words: [String], on host: GroupHost<ReplicatedStateMachine<Counters>>) async throws
    -> String
  {
    let ids = words.compactMap { NodeID($0) }
    switch (words.first, words.count) {
    case ("add", 2), ("get", 2):
      let key = words[1]
      guard let counters = try await host.group(shard(of: key)) else {
        let placement = try await host.placement(of: shard(of: key))
        return "ask hosts \(placement.members + placement.leaving)"
      }
      if words[0] == "add" { return "\(try await counters.perform(key))" }
      return "\(try await counters.read { $0.counts[key] ?? 0 })"
    case ("where", 2):
      let placement = try await host.placement(of: shard(of: words[1]))
      return "\(placement.group.name) on hosts \(placement.members)"
    case ("create", ids.count + 1):
      for number in 0..<shards { try await host.provision("shard-\(number)", members: Set(ids)) }
    case ("host", 3) where ids.count == 1:
      try await host.addHost(ids[0], at: words[2])
    case ("move", 4) where ids.count == 2:
      try await host.move(words[1], from: ids[0], to: ids[1])
    case ("status", 1):
      let replicas = host.status()?.replicas ?? []
      let asleep = replicas.count { $0.state == .asleep }
      return "\(replicas.count) replicas, \(asleep) asleep, \(host.readiness())"
    default:
      return "error: use \(Self.usage)"
    }
    return "ok"
  }
}
