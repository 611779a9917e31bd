import RESPCodec
import Raft

/// The statistics that `INFO` reports, under the field names that Redis tools expect.
struct ServerReport {
  var options: ServerOptions
  var uptime: Duration
  var clients: Int
  var blockedClients: Int
  var connections: UInt64
  var requests: UInt64
  var keys: Int?
  var status: Status?

  /// Formats the sections with the given lowercase names, or all sections if `names` is empty.
  func formatSections(_ names: [String]) -> String {
    let includesAll =
      names.isEmpty || names.contains { ["all", "default", "everything"].contains($0) }
    return sections.filter { includesAll || names.contains($0.name.lowercased()) }.map { section in
      "# \(section.name)\r\n" + section.lines.map { "\($0):\($1)\r\n" }.joined()
    }.joined(separator: "\r\n")
  }

  private var sections: [(name: String, lines: [(String, String)])] {
    [
      (
        "Server",
        [
          ("redis_version", ServerOptions.redisVersion), ("redis_mode", "standalone"),
          ("raftlog_version", options.version),
          ("uptime_in_seconds", "\(uptime.components.seconds)"),
        ]
      ),
      (
        "Clients",
        [
          ("connected_clients", "\(clients)"), ("maxclients", "\(options.clientsMax)"),
          ("blocked_clients", "\(blockedClients)"),
        ]
      ),
      ("Persistence", [("loading", "0"), ("aof_enabled", "1")]),
      (
        "Stats",
        [
          ("total_connections_received", "\(connections)"),
          ("total_commands_processed", "\(requests)"),
        ]
      ),
      ("Replication", replication),
      ("Cluster", [("cluster_enabled", "0")]),
      // Clients merge all sections into one dictionary. The `raft_` prefix avoids name collisions.
      ("Raft", (status?.infoFields ?? []).map { ("raft_\($0.0)", $0.1) }),
      ("Keyspace", (keys ?? 0) > 0 ? [("db0", "keys=\(keys!),expires=0,avg_ttl=0")] : []),
    ]
  }

  /// The fields of the `Replication` section. Followers also report the role `master`, because they
  /// accept writes just as the leader does.
  private var replication: [(String, String)] {
    [("role", "master"), ("connected_slaves", "\(status?.peers.count ?? 0)")]
  }
}
