// ServeSettings: what a node is started with, wherever that was said.
//
// What must always hold: a value is read in one way, whether it comes from the command line, the environment or a
// file, and one that means nothing is an error that says where it stood.

import Configuration
import LogFormat
import LogStorage
import RESPServer
import Raft
import RaftLog
import RaftLogToolSupport
import RaftNode
import RaftTransport

struct ServeSettings {
  var id: NodeID
  var path: String
  var peers: [PeerAddress]
  /// Members of the group that this node is to join; empty for a founder.
  var join: [PeerAddress]
  /// Nil without clients of Redis.
  var server: ServerOptions?
  /// Nil for in the clear.
  var certificates: Certificates?
  /// Of the log and its snapshots.
  var node = NodeOptions()
  /// Where the node shows itself; nil for nowhere.
  var page: (host: String, port: Int)?

  init(_ options: ServeOptions) throws {
    let sources = try Sources(options)
    let id = try sources.required("id")
    guard let number = NodeID(id), number > 0 else {
      throw Failure(.usage, "id: “\(id)” is no number of 1 or more")
    }
    self.id = number
    path = try sources.required("data")
    peers = try Self.peers(try sources.required("peers"), own: number)
    // Where it is given and empty somebody's variable was: the node would found a group of its own.
    let places = sources["join"]?.split(separator: ",", omittingEmptySubsequences: false) ?? []
    join = try places.map { part in
      guard let (host, port) = PeerAddress.hostAndPort(part) else {
        throw Failure(.usage, "join: “\(part)” is no HOST:PORT, such as 10.0.0.1:7001")
      }
      return PeerAddress(id: 0, host: host, port: port)
    }
    page = try sources.address("metrics")
    node.engine.bytesMax = try sources.size("log-max")
    node.snapshots = try Self.snapshots(sources)
    if sources["scrub-every"] == "off" {
      node.scrubCycle = nil
    } else if let cycle = try sources.duration("scrub-every") {
      node.scrubCycle = cycle
    }
    node.raft.clockDriftMax = try sources.thousandths("clock-drift")
    let files = ["tls-cert", "tls-key", "tls-ca"].compactMap { sources[$0] }
    if files.count == 3 {
      certificates = Certificates(certificate: files[0], key: files[1], authority: files[2])
    } else if !files.isEmpty {
      throw Failure(.usage, "TLS takes tls-cert, tls-key and tls-ca together")
    }
    let leaderTimeout = try sources.duration("leader-timeout")
    server = try sources.address("client").map { host, port in
      var server = ServerOptions(host: host, port: port)
      server.password = sources["requirepass"].map { Array($0.utf8) }
      server.leaderTimeout = leaderTimeout ?? server.leaderTimeout
      server.version = Program.version
      return server
    }
    if server == nil, sources["requirepass"] != nil {
      throw Failure(
        .usage, "requirepass is for clients, and there is no address for them: set client")
    }
  }

  /// - Returns: nil for what suits the state machine.
  private static func snapshots(_ sources: Sources) throws -> SnapshotPolicy? {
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

  private static func peers(_ text: String, own id: NodeID) throws -> [PeerAddress] {
    let peers = try text.split(separator: ",", omittingEmptySubsequences: false).map { part in
      guard let peer = PeerAddress(String(part)) else {
        throw Failure(.usage, "peers: “\(part)” is no ID=HOST:PORT, such as 1=127.0.0.1:7001")
      }
      return peer
    }
    if let again = peers.first(where: { peer in peers.count { $0.id == peer.id } > 1 }) {
      throw Failure(.usage, "peers names node \(again.id) more than once")
    }
    guard peers.contains(where: { $0.id == id }) else {
      throw Failure(.usage, "peers does not name node \(id): name all nodes, this one too")
    }
    return peers
  }
}

/// The command line, the environment, and a file; whoever comes first wins.
private struct Sources {
  private let reader: ConfigReader

  init(_ options: ServeOptions) throws {
    var given: [AbsoluteConfigKey: ConfigValue] = [:]
    for (name, value) in options.given {
      given[AbsoluteConfigKey([name])] = ConfigValue(
        .string(value), isSecret: name == "requirepass")
    }
    let environment = EnvironmentVariablesProvider().prefixKeys(with: "raftlog")
    var providers: [any ConfigProvider] = [
      InMemoryProvider(name: "command line", values: given), environment,
    ]
    if let path = options.config ?? ConfigReader(provider: environment).string(forKey: "config") {
      providers.append(try Self.file(path))
    }
    reader = ConfigReader(providers: providers)
  }

  private static func file(_ path: String) throws -> any ConfigProvider {
    let text: String
    do {
      text = try TextFile.read(path)
    } catch {
      throw Failure(.usage, "config: \(path) cannot be read: \(error)")
    }
    var values: [String: String] = [:]
    let names = ServeOptions.names.map(Self.variable)
    let lines = text.split(omittingEmptySubsequences: false, whereSeparator: \.isNewline)
    for (i, line) in lines.enumerated() {
      let line = line.trimmed
      if line.isEmpty || line.hasPrefix("#") { continue }
      let parts = line.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
      guard parts.count == 2, names.contains(String(parts[0])) else {
        throw Failure(
          .usage,
          "\(path), line \(i + 1): “\(parts[0])” is none of \(names.joined(separator: ", "))")
      }
      values[String(parts[0])] = parts[1].unquoted
    }
    return EnvironmentVariablesProvider(environmentVariables: values).prefixKeys(with: "raftlog")
  }

  /// The name of a setting in the environment and in files.
  private static func variable(_ name: String) -> String {
    "RAFTLOG_" + name.replacing("-", with: "_").uppercased()
  }

  subscript(name: String) -> String? {
    reader.string(forKey: ConfigKey([name]), isSecret: name == "requirepass")
  }

  func address(_ name: String) throws -> (host: String, port: Int)? {
    guard let text = self[name] else { return nil }
    guard let address = PeerAddress.hostAndPort(text) else {
      throw Failure(.usage, "\(name): “\(text)” is no HOST:PORT, such as 127.0.0.1:6379")
    }
    return address
  }

  func size(_ name: String) throws -> Int? {
    guard let text = self[name] else { return nil }
    guard let size = ByteSize(text) else {
      throw Failure(.usage, "\(name): “\(text)” is no size, such as 64MiB or 250MB")
    }
    return size.bytes
  }

  func count(_ name: String) throws -> UInt64? {
    guard let text = self[name] else { return nil }
    guard let count = UInt64(text), count > 0 else {
      throw Failure(.usage, "\(name): “\(text)” is no number of entries, such as 10000")
    }
    return count
  }

  func duration(_ name: String) throws -> Duration? {
    guard let text = self[name] else { return nil }
    guard let span = TimeSpan(text) else {
      throw Failure(
        .usage,
        "\(name): invalid duration “\(text)”; use a positive integer followed by ms, s, m, h or d")
    }
    return span.duration
  }

  /// A percentage, to the next higher thousandth.
  func thousandths(_ name: String) throws -> Int? {
    guard let text = self[name] else { return nil }
    guard text.hasSuffix("%"), let share = Double(text.dropLast()), (0...100).contains(share) else {
      throw Failure(.usage, "\(name): “\(text)” is no percentage, such as 1%")
    }
    return Int((share * 10).rounded(.up))
  }

  func required(_ name: String) throws -> String {
    guard let value = self[name], !value.isEmpty else {
      throw Failure(
        .usage,
        "\(name) is missing: give --\(name), or \(Self.variable(name)) in the environment "
          + "or the file")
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

  /// Without the quotes that a shell would take.
  fileprivate var unquoted: String {
    guard count > 1, let first, first == last, first == "\"" || first == "'" else {
      return String(self)
    }
    return String(dropFirst().dropLast())
  }
}
