// ServerOptions: what a server for Redis clients is started with.

package struct ServerOptions: Sendable {
  /// A name or an address to listen on.
  package var host: String
  /// 0 for one that the system chooses.
  package var port: Int
  /// Clients do nothing without it; nil for none.
  package var password: [UInt8]?
  /// Bytes of one request at most, a whole transaction among them: it is one entry of the log.
  package var requestBytesMax = 4 << 20
  package var clientsMax = 10_000
  /// Bytes of requests and replies that are held for all clients. Above it whoever wants more is cut off, if that is
  /// much already.
  package var heldBytesMax = 1 << 30
  /// How long a command waits for a leader before it fails with `CLUSTERDOWN`.
  ///
  /// The server retries commands itself, so that it can drop those of a client that disconnects.
  /// Set `ReplicatedLogOptions.leaderTimeout` of its node to zero.
  package var leaderTimeout = Duration.seconds(3)
  /// Of the program.
  package var version = ""

  /// Commands behave as they do there.
  static let redisVersion = "7.0.15"

  package init(host: String, port: Int) {
    self.host = host
    self.port = port
  }

  package mutating func limitClients(to count: Int) { clientsMax = min(clientsMax, count) }
}
