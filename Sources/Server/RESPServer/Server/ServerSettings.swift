// ServerSettings: what a server for Redis clients is started with.

public struct ServerSettings: Sendable {
  /// A name or an address to listen on.
  public var host: String
  /// 0 for one that the system chooses.
  public var port: Int
  /// Clients do nothing without it; nil for none.
  public var password: [UInt8]?
  /// Bytes of one request at most, a whole transaction among them: it is one entry of the log.
  public var requestBytesMax = 4 << 20
  public var clientsMax = 10_000
  /// Bytes of requests and replies that are held for all clients. Above it whoever wants more is cut off, if that is
  /// much already.
  public var heldBytesMax = 1 << 30
  /// How long a command waits for a leader before it fails with `CLUSTERDOWN`.
  ///
  /// The server retries commands itself, so that it can drop those of a client that disconnects.
  /// Set `NodeSettings.leaderTimeout` of its node to zero.
  public var leaderTimeout = Duration.seconds(3)
  /// Of the program.
  public var version = ""

  /// Commands behave as they do there.
  static let redisVersion = "7.0.15"

  public init(host: String, port: Int) {
    self.host = host
    self.port = port
  }

  package mutating func limitClients(to count: Int) { clientsMax = min(clientsMax, count) }
}
