import RESPKeyspace
import Raft
import Synchronization

/// The statistics that `INFO` reports, under the field names that Redis tools expect.
///
/// A field is either measured or, for a feature that raftlog lacks, has the value that Redis
/// reports when the feature is unused.
struct ServerReport {
  struct Clients {
    var count = 0
    var blockedCount = 0
    var acceptedCount: UInt64 = 0
    var requestCount: UInt64 = 0
    var requestRate = 0
    var memoryBytes = 0
    var traffic = (inputBytes: 0, outputBytes: 0, rejectedConnections: 0)
  }

  struct Keyspace {
    var count = 0
    var expiringCount = 0
    var expiredCount = 0
    var usedBytes = 0
    var peakBytes = 0
    var hits = 0
    var misses = 0
    var isWritingSnapshot = false
  }

  var options: ServerOptions
  var runID: String
  var uptime: Duration
  var timeMilliseconds: UInt64 = 0
  var process: ProcessStatistics?
  /// The lowest `maxmemory` of this node and the voters, which is the limit that writes observe.
  var clusterMaxmemory: Int?
  var clients = Clients()
  var keyspace = Keyspace()
  var status: Status?

  /// Formats the sections with the given lowercase names, or all sections if `names` is empty.
  func formatSections(_ names: [String]) -> String {
    let includesAll =
      names.isEmpty || names.contains { ["all", "default", "everything"].contains($0) }
    return sections.filter { includesAll || names.contains($0.name.lowercased()) }.map { section in
      "# \(section.name)\r\n" + section.lines.map { "\($0):\($1)\r\n" }.joined()
    }.joined(separator: "\r\n")
  }

  private typealias Fields = [(String, String)]

  private var sections: [(name: String, lines: Fields)] {
    let raft: Fields = (status.map { StatusFields($0).pairs } ?? []).map { ("raft_\($0)", $1) }
    let keys: Fields = [
      ("db0", "keys=\(keyspace.count),expires=\(keyspace.expiringCount),avg_ttl=0")
    ]
    return [
      ("Server", server), ("Clients", connections), ("Memory", memory),
      ("Persistence", persistence), ("Stats", statistics), ("Replication", replication),
      ("CPU", processorTime), ("Cluster", [("cluster_enabled", "0")]),
      // Clients merge all sections into one dictionary. The `raft_` prefix avoids name collisions.
      ("Raft", raft), ("Keyspace", keyspace.count > 0 ? keys : []),
    ]
  }

  private var server: Fields {
    let seconds = uptime.components.seconds
    var fields: Fields = [
      ("redis_version", ServerOptions.redisVersion), ("redis_mode", "standalone"),
      ("raftlog_version", options.version), ("arch_bits", "\(Int.bitWidth)"), ("run_id", runID),
      ("tcp_port", "\(options.port)"), ("server_time_usec", "\(timeMilliseconds * 1000)"),
      ("uptime_in_seconds", "\(seconds)"), ("uptime_in_days", "\(seconds / 86400)"),
    ]
    if let process { fields += [("os", process.operatingSystem), ("process_id", "\(process.id)")] }
    return fields
  }

  private var connections: Fields {
    [
      ("connected_clients", "\(clients.count)"), ("maxclients", "\(options.clientsMax)"),
      ("blocked_clients", "\(clients.blockedCount)"),
    ]
  }

  /// The fields of the `Memory` section. As in Redis, `used_memory` is the value that is compared
  /// with `maxmemory`.
  private var memory: Fields {
    func size(_ name: String, _ bytes: Int) -> Fields {
      [(name, "\(bytes)"), (name + "_human", Self.humanReadable(bytes))]
    }
    var fields = size("used_memory", keyspace.usedBytes)
    fields += size("used_memory_peak", keyspace.peakBytes)
    if let process {
      fields += size("used_memory_rss", process.residentBytes)
      fields += size("total_system_memory", process.systemBytes)
      let ratio = Double(process.residentBytes) / Double(max(keyspace.usedBytes, 1))
      fields.append(("mem_fragmentation_ratio", Self.decimal(ratio, places: 2)))
    }
    fields += size("maxmemory", options.maxmemory ?? 0)
    fields += [
      ("maxmemory_policy", "noeviction"), ("used_memory_dataset", "\(keyspace.usedBytes)"),
      ("mem_clients_normal", "\(clients.memoryBytes)"),
      ("raft_maxmemory", "\(clusterMaxmemory ?? 0)"),
    ]
    return fields
  }

  /// The fields of the `Persistence` section. The log stands for the append-only file, and the
  /// newest snapshot for the RDB file.
  private var persistence: Fields {
    let changes = status.map { $0.applied - min($0.snapshot?.index ?? 0, $0.applied) } ?? 0
    return [
      ("loading", status == nil ? "1" : "0"), ("rdb_changes_since_last_save", "\(changes)"),
      ("rdb_bgsave_in_progress", keyspace.isWritingSnapshot ? "1" : "0"),
      ("aof_enabled", "1"), ("aof_rewrite_in_progress", "0"),
    ]
  }

  private var statistics: Fields {
    [
      ("total_connections_received", "\(clients.acceptedCount)"),
      ("total_commands_processed", "\(clients.requestCount)"),
      ("instantaneous_ops_per_sec", "\(clients.requestRate)"),
      ("total_net_input_bytes", "\(clients.traffic.inputBytes)"),
      ("total_net_output_bytes", "\(clients.traffic.outputBytes)"),
      ("rejected_connections", "\(clients.traffic.rejectedConnections)"),
      ("keyspace_hits", "\(keyspace.hits)"), ("keyspace_misses", "\(keyspace.misses)"),
      ("expired_keys", "\(keyspace.expiredCount)"), ("evicted_keys", "0"), ("pubsub_channels", "0"),
      ("pubsub_patterns", "0"),
    ]
  }

  /// The fields of the `Replication` section. Followers also report the role `master`, because they
  /// accept writes just as the leader does.
  private var replication: Fields {
    [
      ("role", "master"), ("connected_slaves", "\(status?.peers.count ?? 0)"),
      ("master_repl_offset", "\(status?.applied ?? 0)"),
    ]
  }

  private var processorTime: Fields {
    guard let process else { return [] }
    return [
      ("used_cpu_sys", Self.decimal(process.systemSeconds, places: 6)),
      ("used_cpu_user", Self.decimal(process.userSeconds, places: 6)),
    ]
  }

  /// Formats a size as Redis does, for example `512B` or `1.50M`.
  private static func humanReadable(_ bytes: Int) -> String {
    guard bytes >= 1024 else { return "\(bytes)B" }
    let power = (Int.bitWidth - 1 - bytes.leadingZeroBitCount) / 10
    let value = Double(bytes) / Double(1 << (10 * power))
    return decimal(value, places: 2) + ["K", "M", "G", "T", "P", "E"][power - 1]
  }

  private static func decimal(_ value: Double, places: Int) -> String {
    let scale = (0..<places).reduce(1) { scale, _ in scale * 10 }
    let (whole, fraction) = Int((value * Double(scale)).rounded())
      .quotientAndRemainder(dividingBy: scale)
    return "\(whole).\(String(scale + fraction).dropFirst())"
  }
}

extension ServerReport.Clients {
  /// Call this on the event loop.
  init(_ registry: ClientRegistry, at now: Duration) {
    self.init(
      count: registry.count, blockedCount: registry.blockedCount,
      acceptedCount: registry.acceptedCount, requestCount: registry.requestCount,
      requestRate: registry.sampleRequestRate(at: now), memoryBytes: registry.memoryBytes,
      traffic: registry.traffic)
  }
}

extension ServerReport.Keyspace {
  init(_ machine: KeyspaceMachine) {
    self.init(
      count: machine.keyspace.count, expiringCount: machine.keyspace.expiringKeyCount,
      expiredCount: machine.keyspace.expiredKeyCount, usedBytes: machine.keyspace.usedBytes,
      peakBytes: machine.usage.peakBytes, hits: machine.keyspace.lookups.hits,
      misses: machine.keyspace.lookups.misses,
      isWritingSnapshot: machine.usage.isWritingSnapshot.load(ordering: .relaxed))
  }
}
