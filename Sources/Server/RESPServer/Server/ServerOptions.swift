/// The configuration of a `RESPServer`.
package struct ServerOptions: Sendable {
  /// The host name or IP address to listen on.
  package var host: String
  /// The port to listen on, or 0 for an ephemeral port.
  package var port: Int
  /// The password that clients must authenticate with, or `nil` to disable authentication.
  package var password: [UInt8]?
  /// The password of the user `admin`. If it is set, only that user may run administrative
  /// commands. Otherwise the user does not exist, and every authenticated client may run them.
  package var adminPassword: [UInt8]?
  /// The maximum size of a request, in bytes. The limit also applies to an entire `MULTI`
  /// transaction, because a transaction is one log entry.
  package var requestBytesMax = 4 << 20
  /// The maximum number of concurrent connections.
  package var clientsMax = 10_000
  /// The memory budget for the requests and replies of all clients, in bytes.
  ///
  /// While the budget is exceeded, the server disconnects any client whose memory use grows beyond
  /// its guaranteed share, which is half the budget divided by the number of clients.
  package var memoryBytesMax = 1 << 30
  /// How long a command waits for a leader before it fails with `CLUSTERDOWN`.
  ///
  /// The server retries the command until this timeout expires or the client disconnects. The node
  /// must not retry as well, so its `ReplicatedLogOptions.leaderTimeout` must be zero.
  package var leaderTimeout = Duration.seconds(3)
  /// The work that a read may do on the state machine lane, in the steps of `ReadBudget`. It is
  /// small, because the reads of all clients can be ahead of a write. A full pipeline gets 17 times
  /// as much.
  package var inlineStepsMax = 512
  /// The service name under which Sentinel clients find the cluster.
  package var sentinelName = "raftlog"
  /// The raftlog version that `INFO` reports.
  package var version = ""
  /// Samples the process for `INFO`. Without it, `INFO` omits the fields that describe the process.
  package var processStatistics: (@Sendable () -> ProcessStatistics)?
  /// The size of the keyspace, which `RAFT STATUS` reads without waiting for the state machine.
  package var keyspaceUsage: KeyspaceUsage?
  /// The node's `stateBytesMax`, which `ClientService` copies here for `CONFIG GET` and `INFO`.
  var maxmemory: Int?

  /// The size of a connection's receive buffer.
  private(set) var readBytes = 64 << 10

  /// The Redis version whose behavior the commands match.
  static let redisVersion = "7.0.15"

  package init(host: String, port: Int) {
    self.host = host
    self.port = port
  }

  package mutating func limitClients(to count: Int) { clientsMax = min(clientsMax, count) }

  /// Limits the connections so that they take at most `bytes` while they are idle. Smaller buffers
  /// are preferred to fewer connections.
  package mutating func limitClients(toBytes bytes: Int, usesTLS: Bool) {
    func count() -> Int { bytes / (usesTLS ? 3 * readBytes + (104 << 10) : readBytes + (8 << 10)) }
    while readBytes > 8 << 10, count() < clientsMax { readBytes /= 2 }
    limitClients(to: count())
  }
}
