import Configuration
import LogArchive
import LogFormat
import LogStorage
import RESPServer
import Raft
import RaftLog
import RaftLogToolSupport
import RaftNode
import RaftTransport

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// The validated settings of `raftlog serve`.
///
/// Values from the command line, the environment and the configuration file use the same parsers.
/// An invalid value causes an error that names the setting.
struct ServeSettings {
  var id: NodeID
  var path: String
  var clusterName: String?
  /// Empty for a single node that does not listen for peers.
  var peers: [PeerAddress]
  /// The address to bind instead of this node's address in `peers`.
  var listenAddress: String?
  /// The client address that the node reports to its peers, clients and tools.
  var clientAddress: String?
  /// The addresses through which to join an existing cluster. Empty if `join` is not set.
  var join: [PeerAddress]
  /// The options of the Redis server, or `nil` to disable it.
  var server: ServerOptions?
  /// The TLS certificates, or `nil` for plaintext connections.
  var certificates: Certificates?
  /// Whether the node may listen on the network without TLS or a password.
  var isInsecure = false
  var node = NodeOptions()
  var archive: ArchiveOptions?
  let memory: MemoryPlan
  /// The address of the admin HTTP server, or `nil` to disable it.
  var adminAddress: (host: String, port: Int)?

  init(_ sources: SettingsReader, memory: MemoryPlan) throws {
    self.memory = memory
    // A node with any cluster setting needs all of them. Otherwise a missing variable would make it
    // bootstrap a separate cluster.
    let isAlone = ["id", "peers", "join", "listen"].allSatisfy { sources[$0] == nil }
    let id = isAlone ? "1" : try sources.required("id")
    // Replies and commands carry IDs as Redis integers, which are signed.
    guard let number = NodeID(id), number > 0, number <= Int64.max else {
      throw CommandFailure(
        .usage, "id: invalid node ID '\(id)'; use a positive integer below 2^63")
    }
    self.id = number
    path = try sources.required("data")
    clusterName = sources["cluster-name"]
    peers = isAlone ? [] : try Self.parsePeers(try sources.required("peers"), localID: number)
    listenAddress = try sources.address("listen").map(PeerAddress.text)
    // Keep empty parts, so that an empty `join` value is rejected below. Such a value usually comes
    // from an unset shell variable, and ignoring it would make the node bootstrap a separate
    // cluster.
    let joinAddresses =
      sources["join"]?.split(separator: ",", omittingEmptySubsequences: false) ?? []
    join = try joinAddresses.map { part in
      guard let (host, port) = PeerAddress.hostAndPort(part) else {
        throw CommandFailure(
          .usage, "join: invalid address '\(part)'; use HOST:PORT, such as 10.0.0.1:7001")
      }
      return PeerAddress(id: 0, host: host, port: port)
    }
    adminAddress = try sources.address("metrics")
    node.engine.bytesMax = try sources.size("log-max")
    try Self.checkLogMax(sources, in: node.engine)
    let maxmemory = try sources.size("maxmemory") ?? memory.keyspaceBytes
    node.stateBytesMax = maxmemory > 0 ? maxmemory : nil
    node.snapshots = try Self.snapshotPolicy(sources)
    if sources["scrub-every"] == "off" {
      node.scrubCycle = nil
    } else if let cycle = try sources.duration("scrub-every") {
      node.scrubCycle = cycle
    }
    archive = try Self.archiveOptions(sources, dataDirectory: path)
    try Self.setTimeouts(sources, in: &node.raft)
    node.raft.clockDriftMax = try sources.thousandths("clock-drift")
    let files = ["tls-cert", "tls-key", "tls-ca"].compactMap { sources[$0] }
    if files.count == 3 {
      certificates = Certificates(certificate: files[0], key: files[1], authority: files[2])
    } else if !files.isEmpty {
      throw CommandFailure(.usage, "tls-cert, tls-key and tls-ca must be set together")
    }
    certificates?.clientAuthority = sources["tls-client-ca"]
    if certificates == nil, sources["tls-client-ca"] != nil {
      throw CommandFailure(.usage, "tls-client-ca requires tls-cert, tls-key and tls-ca")
    }
    isInsecure = try sources.flag("insecure")
    let leaderTimeout = try sources.duration("leader-timeout")
    let password = try sources.password("requirepass")
    let adminPassword = try sources.password("admin-password")
    if password != nil, password == adminPassword {
      throw CommandFailure(.usage, "admin-password equals requirepass; use different passwords")
    }
    let client = try sources.address("client") ?? (isAlone ? (host: "127.0.0.1", port: 6379) : nil)
    clientAddress = try Self.advertisedAddress(
      of: client, peerHost: peers.first { $0.id == number }?.host, sources)
    let sentinelName = sources["sentinel-name"]
    // The fields of a Sentinel event are separated by spaces.
    if let name = sentinelName, name.isEmpty || name.utf8.contains(where: { $0 <= 0x20 }) {
      throw CommandFailure(
        .usage, "sentinel-name: invalid name '\(name)'; use a name without spaces")
    }
    server = client.map { host, port in
      var server = ServerOptions(host: host, port: port)
      server.sentinelName = sentinelName ?? server.sentinelName
      server.password = password
      server.adminPassword = adminPassword
      server.leaderTimeout = leaderTimeout ?? server.leaderTimeout
      server.version = Program.version
      server.memoryBytesMax = memory.clientBytes
      server.limitClients(toBytes: memory.connectionBytes, usesTLS: sources["tls-cert"] != nil)
      server.processStatistics = { memory.sampleProcess() }
      return server
    }
    for name in ["requirepass", "admin-password", "tls-client-ca"]
    where server == nil && sources[name] != nil {
      throw CommandFailure(
        .usage, "\(name) applies only to Redis clients; set --client or remove \(name)")
    }
  }

  /// Reports a quota that the engine would reject, with the lowest valid number of megabytes.
  private static func checkLogMax(_ sources: SettingsReader, in engine: EngineOptions) throws {
    func isValid(_ bytes: Int) -> Bool {
      var engine = engine
      engine.bytesMax = bytes
      return (try? engine.validate()) != nil
    }
    guard let bytes = engine.bytesMax, !isValid(bytes),
      let minimum = (1...1000).first(where: { isValid($0 * 1_000_000) })
    else { return }
    throw CommandFailure(
      .usage,
      "log-max: '\(sources["log-max"] ?? "")' is too small; set --log-max to at least \(minimum)MB")
  }

  private static func setTimeouts(_ sources: SettingsReader, in raft: inout RaftOptions) throws {
    let timeout = try sources.duration("election-timeout") ?? raft.electionTimeout
    guard (.milliseconds(10) ... .seconds(600)).contains(timeout) else {
      throw CommandFailure(
        .usage,
        "election-timeout: '\(sources["election-timeout"] ?? "")' is out of range; use 10ms to 10m")
    }
    let interval = try sources.duration("heartbeat-interval") ?? timeout / 5
    guard interval <= timeout / 2 else {
      throw CommandFailure(
        .usage,
        "heartbeat-interval: '\(sources["heartbeat-interval"] ?? "")' is more than half of the "
          + "election timeout (\(Int(timeout / .milliseconds(1)))ms); use a shorter interval or a "
          + "longer --election-timeout")
    }
    (raft.electionTimeout, raft.heartbeatInterval) = (timeout, interval)
    raft.electionTimeoutMax = max(raft.electionTimeoutMax, timeout * 4)
  }

  /// Returns the client address to advertise, or `nil` if no usable address is known.
  private static func advertisedAddress(
    of client: (host: String, port: Int)?, peerHost: String?, _ sources: SettingsReader
  ) throws -> String? {
    if let (host, port) = try sources.address("advertise-client") {
      guard client != nil else {
        throw CommandFailure(.usage, "advertise-client needs a client address; set --client")
      }
      let address = PeerAddress.text(host: host, port: port)
      guard !PeerAddress.isWildcard(host), port > 0 else {
        throw CommandFailure(
          .usage,
          "advertise-client: clients cannot connect to \(address); use an address that they can "
            + "reach, and pass a wildcard as --client")
      }
      return address
    }
    guard let client, client.port > 0 else { return nil }
    let host = [client.host, peerHost].compactMap(\.self).first { !PeerAddress.isWildcard($0) }
    return host.map { PeerAddress.text(host: $0, port: client.port) }
  }

  /// Returns the configured snapshot policy, or `nil` to use the state machine's default.
  private static func snapshotPolicy(_ sources: SettingsReader) throws -> SnapshotPolicy? {
    let isOff = sources["snapshot-every"] == "off"
    let bytes = isOff ? nil : try sources.size("snapshot-every")
    let (entries, kept) = (try sources.count("snapshot-entries"), try sources.count("keep-entries"))
    guard isOff || bytes != nil || entries != nil || kept != nil else { return nil }
    var policy = isOff ? SnapshotPolicy.onRequest : SnapshotPolicy()
    policy.logBytes = bytes ?? policy.logBytes
    policy.entries = entries
    policy.entriesKept = kept ?? policy.entriesKept
    return policy
  }

  private static func archiveOptions(_ sources: SettingsReader, dataDirectory: String) throws
    -> ArchiveOptions?
  {
    guard let url = sources["archive"] else {
      for name in ["archive-every", "archive-retention", "archive-backlog-max"]
      where sources[name] != nil {
        throw CommandFailure(.usage, "\(name) needs an archive; set --archive or remove \(name)")
      }
      return nil
    }
    var options: ArchiveOptions
    do {
      options = ArchiveOptions(store: try Archive(url: url, outside: dataDirectory).store)
    } catch {
      throw CommandFailure(.usage, "archive: \(error)")
    }
    options.interval = try sources.duration("archive-every") ?? options.interval
    options.retention =
      sources["archive-retention"] == "off"
      ? nil : try sources.duration("archive-retention") ?? options.retention
    options.unarchivedBytesMax =
      try sources.size("archive-backlog-max") ?? options.unarchivedBytesMax
    if let problem = options.problem { throw CommandFailure(.usage, problem) }
    return options
  }

  private static func parsePeers(_ text: String, localID id: NodeID) throws -> [PeerAddress] {
    let peers = try text.split(separator: ",", omittingEmptySubsequences: false).map { part in
      guard let peer = PeerAddress(String(part)) else {
        throw CommandFailure(
          .usage, "peers: invalid peer '\(part)'; use ID=HOST:PORT, such as 1=127.0.0.1:7001")
      }
      return peer
    }
    if let duplicate = peers.first(where: { peer in peers.count { $0.id == peer.id } > 1 }) {
      throw CommandFailure(.usage, "peers: node \(duplicate.id) is listed more than once")
    }
    guard peers.contains(where: { $0.id == id }) else {
      throw CommandFailure(.usage, "peers: node \(id) is missing; the list must include this node")
    }
    return peers
  }
}

/// Looks up settings on the command line, then in the environment, then in the configuration file.
struct SettingsReader {
  private let reader: ConfigReader
  private static let secrets = ["requirepass", "admin-password"]

  init(_ options: ServeOptions) throws {
    var values: [AbsoluteConfigKey: ConfigValue] = [:]
    for (name, value) in options.specifiedValues {
      values[AbsoluteConfigKey([name])] = ConfigValue(
        .string(value), isSecret: Self.secrets.contains(name))
    }
    let environment = EnvironmentVariablesProvider().prefixKeys(with: "raftlog")
    var providers: [any ConfigProvider] = [
      InMemoryProvider(name: "command line", values: values), environment,
    ]
    if let path = options.config ?? ConfigReader(provider: environment).string(forKey: "config") {
      providers.append(try Self.loadFile(path))
    }
    reader = ConfigReader(providers: providers)
  }

  private static func loadFile(_ path: String) throws -> any ConfigProvider {
    let text: String
    do {
      text = try TextFile.read(path)
    } catch {
      throw CommandFailure(.usage, "config: cannot read \(path): \(error)")
    }
    var values: [String: String] = [:]
    let names = ServeOptions.names.map(Self.variableName)
    let lines = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
    for (i, line) in lines.enumerated() {
      let line = line.trimmed
      if line.isEmpty || line.hasPrefix("#") { continue }
      let parts = line.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
      guard parts.count == 2, names.contains(String(parts[0])) else {
        // Show only the name, because the rest of a malformed line may be a password.
        let name = line.prefix { $0.isLetter || $0.isNumber || $0 == "_" }
        throw CommandFailure(
          .usage,
          "\(path), line \(i + 1): invalid setting '\(name)'; use NAME=value, where NAME is "
            + "one of \(names.joined(separator: ", "))")
      }
      values[String(parts[0])] = parts[1].unquoted
    }
    return EnvironmentVariablesProvider(environmentVariables: values).prefixKeys(with: "raftlog")
  }

  /// The `RAFTLOG_` variables in the environment that are not settings and may be misspelled.
  static var unknownVariables: [String] {
    let known = (ServeOptions.names + ["config"]).map(variableName)
    // Kubernetes adds variables such as RAFTLOG_SERVICE_HOST and RAFTLOG_PEERS_PORT_7001_TCP for
    // each service. The other words occur in the variables for building and testing this package.
    let foreignWords: Set<Substring> = ["SERVICE", "PORT", "BIN", "TEST", "WARNINGS"]
    return ProcessInfo.processInfo.environment.keys.filter {
      $0.hasPrefix("RAFTLOG_") && !known.contains($0)
        && foreignWords.isDisjoint(with: $0.split(separator: "_"))
    }.sorted()
  }

  /// Converts an option name such as `tls-ca` to a variable name such as `RAFTLOG_TLS_CA`.
  private static func variableName(_ name: String) -> String {
    "RAFTLOG_" + name.replacing("-", with: "_").uppercased()
  }

  subscript(name: String) -> String? {
    reader.string(forKey: ConfigKey([name]), isSecret: Self.secrets.contains(name))
  }

  /// Parses a setting, or returns `nil` if it is not set.
  ///
  /// - Throws: A usage error that names the `kind` of value and the `expected` form, if `parse`
  ///   returns `nil`.
  func value<Value>(_ name: String, _ kind: String, expected: String, _ parse: (String) -> Value?)
    throws -> Value?
  {
    guard let text = self[name] else { return nil }
    guard let value = parse(text) else {
      throw CommandFailure(.usage, "\(name): invalid \(kind) '\(text)'; use \(expected)")
    }
    return value
  }

  func address(_ name: String) throws -> (host: String, port: Int)? {
    try value(name, "address", expected: "HOST:PORT, such as 127.0.0.1:6379 or [::1]:6379") {
      PeerAddress.hostAndPort($0)
    }
  }

  func flag(_ name: String) throws -> Bool {
    switch self[name]?.lowercased() ?? "" {
    case "1", "true", "yes": return true
    case "", "0", "false", "no": return false
    case let text: throw CommandFailure(.usage, "\(name): invalid value '\(text)'; use 1 or 0")
    }
  }

  /// Rejects an empty password, which usually comes from an unset shell variable.
  func password(_ name: String) throws -> [UInt8]? {
    guard let text = self[name] else { return nil }
    guard !text.isEmpty else {
      throw CommandFailure(.usage, "\(name) is empty; set a password or remove the setting")
    }
    return Array(text.utf8)
  }

  func size(_ name: String) throws -> Int? {
    try value(name, "size", expected: "a value such as 64MiB or 250MB") { ByteSize($0)?.bytes }
  }

  func count(_ name: String) throws -> UInt64? {
    try value(name, "entry count", expected: "a positive integer") {
      UInt64($0).flatMap { $0 > 0 ? $0 : nil }
    }
  }

  func duration(_ name: String) throws -> Duration? {
    try value(name, "duration", expected: "a positive integer followed by ms, s, m, h or d") {
      TimeSpan($0)?.duration
    }
  }

  /// Parses a percentage and returns it in parts per thousand, rounded up.
  func thousandths(_ name: String) throws -> Int? {
    try value(name, "percentage", expected: "a value from 0% to 100%") { text in
      guard text.hasSuffix("%"), let percent = Double(text.dropLast()), (0...100).contains(percent)
      else { return nil }
      return Int((percent * 10).rounded(.up))
    }
  }

  func required(_ name: String) throws -> String {
    guard let value = self[name], !value.isEmpty else {
      throw CommandFailure(
        .usage,
        "\(name) is required; pass --\(name), or set \(Self.variableName(name)) in the environment "
          + "or the --config file")
    }
    return value
  }
}

extension Substring {
  fileprivate var trimmed: Substring {
    var text = self
    while text.first?.isWhitespace == true { text.removeFirst() }
    while text.last?.isWhitespace == true { text.removeLast() }
    return text
  }

  /// The text without a matching pair of enclosing single or double quotes.
  fileprivate var unquoted: String {
    guard count > 1, let first, first == last, first == "\"" || first == "'" else {
      return String(self)
    }
    return String(dropFirst().dropLast())
  }
}
