// INFO: the server in numbers, in the names that tools for Redis look for.

import RESPCodec
import Raft

/// What there is to say when somebody asks.
struct ServerReport {
  var settings: ServerOptions
  var uptime: Duration
  var clients: Int
  var waitingClients: Int
  var connections: UInt64
  var requests: UInt64
  var keys: Int?
  var status: Status?

  /// - Parameter names: the sections that are wanted, in small letters; none for all.
  func text(_ names: [String]) -> String {
    let isAll = names.isEmpty || names.contains { ["all", "default", "everything"].contains($0) }
    return sections.filter { isAll || names.contains($0.name.lowercased()) }.map { section in
      "# \(section.name)\r\n" + section.lines.map { "\($0):\($1)\r\n" }.joined()
    }.joined(separator: "\r\n")
  }

  private var sections: [(name: String, lines: [(String, String)])] {
    [
      (
        "Server",
        [
          ("redis_version", ServerOptions.redisVersion), ("redis_mode", "standalone"),
          ("raftlog_version", settings.version),
          ("uptime_in_seconds", "\(uptime.components.seconds)"),
        ]
      ),
      (
        "Clients",
        [
          ("connected_clients", "\(clients)"), ("maxclients", "\(settings.clientsMax)"),
          ("blocked_clients", "\(waitingClients)"),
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
      // Clients read all sections into one table.
      ("Raft", (status?.lines ?? []).map { ("raft_\($0.0)", $0.1) }),
      ("Keyspace", (keys ?? 0) > 0 ? [("db0", "keys=\(keys!),expires=0,avg_ttl=0")] : []),
    ]
  }

  /// Any node takes writes: for tools that look for one that does, each is a master.
  private var replication: [(String, String)] {
    [("role", "master"), ("connected_slaves", "\(status?.peers.count ?? 0)")]
  }
}
