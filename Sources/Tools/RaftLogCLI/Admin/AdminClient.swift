import ArgumentParser
import Configuration
import LogFormat
import NIOCore
import RESPCodec
import RESPServer
import RaftClusterTools
import RaftLog
import RaftLogToolSupport
import RaftTransport

/// The options of commands that connect to a running cluster.
struct ConnectionOptions: ParsableArguments {
  @Option(
    help: .init("The nodes' --client addresses, separated by commas.", valueName: "host:port,..."))
  var at: String

  @OptionGroup var credentials: CredentialOptions

  func validate() throws { try Self.validate(at) }

  static func validate(_ addresses: String) throws {
    let list = addresses.split(separator: ",", omittingEmptySubsequences: false)
    guard list.allSatisfy({ PeerAddress.hostAndPort($0) != nil }) else {
      throw ValidationError("--at must be a comma-separated list of HOST:PORT addresses.")
    }
  }
}

/// The passwords and certificates for the nodes' client ports.
struct CredentialOptions: ParsableArguments {
  @Option(
    help: .init(
      """
      The client password. Other users can see command lines, so prefer the environment variable \
      RAFTLOG_REQUIREPASS.
      """, valueName: "password"))
  var requirepass: String?

  @Option(
    help: .init(
      """
      The admin password, which replaces the client password. Prefer the environment variable \
      RAFTLOG_ADMIN_PASSWORD.
      """, valueName: "password"))
  var adminPassword: String?

  @Option(
    help: .init("Use TLS, and verify the nodes with this CA certificate (PEM).", valueName: "file"),
    completion: .file())
  var tlsCa: String?

  @Option(
    help: .init("A client certificate (PEM), for nodes with --tls-client-ca.", valueName: "file"),
    completion: .file())
  var tlsCert: String?

  @Option(
    help: .init("The private key for --tls-cert (PEM).", valueName: "file"), completion: .file())
  var tlsKey: String?

  func validate() throws {
    guard (tlsCert == nil) == (tlsKey == nil), tlsCert == nil || tlsCa != nil else {
      throw ValidationError("A client certificate needs --tls-cert, --tls-key and --tls-ca.")
    }
  }
}

/// Sends administrative commands to the nodes listed in `--at`, and to their leader.
struct AdminClient: Sendable {
  /// The nodes in `--at`. Their IDs are 0, because they are unknown.
  let nodes: [PeerAddress]
  /// The `AUTH` command, or `nil` if no password is set.
  private let login: [String]?
  private let tls: ClientTLS?

  /// The attempts to reach a given node through a load balancer.
  private static let connectionsMax = 64
  static let unexpectedReply = "unexpected reply; the server may not be a raftlog node"

  init(_ options: ConnectionOptions) throws { try self.init(at: options.at, options.credentials) }

  init(at addresses: String, _ options: CredentialOptions) throws {
    nodes = addresses.split(separator: ",").compactMap { PeerAddress.hostAndPort($0) }
      .map { PeerAddress(id: 0, host: $0.host, port: $0.port) }
    let environment = ConfigReader(
      provider: EnvironmentVariablesProvider().prefixKeys(with: "raftlog"))
    func login(_ user: String, _ password: String?) -> [String]? {
      guard let password, !password.isEmpty else { return nil }
      return ["AUTH", user, password]
    }
    self.login =
      login("admin", options.adminPassword) ?? login("default", options.requirepass)
      ?? login("admin", environment.string(forKey: "admin-password", isSecret: true))
      ?? login("default", environment.string(forKey: "requirepass", isSecret: true))
    let identity = options.tlsCert.flatMap { certificate in
      options.tlsKey.map { (certificate: certificate, key: $0) }
    }
    tls = try options.tlsCa.map { path in
      do throws(TLSFailure) {
        return try ClientTLS(authority: path, identity: identity)
      } catch {
        throw CommandFailure(.usage, "TLS: \(error)")
      }
    }
  }

  /// Sends `RAFT STATUS` to all nodes concurrently. The results are in the order of `--at`.
  ///
  /// If none of the nodes is the leader, the last result is from the leader that they report.
  func fetchStatuses() async -> [NodeStatusReport] {
    var reports = await withTaskGroup { group in
      for (i, node) in nodes.enumerated() { group.addTask { (i, await fetchStatus(of: node)) } }
      return await group.reduce(into: []) { $0.append($1) }.sorted { $0.0 < $1.0 }.map(\.1)
    }
    let newest = reports.filter { $0.leader != nil }.max { $0.term < $1.term }
    if !reports.contains(where: \.isLeader), let leader = newest?.leader,
      !nodes.contains(where: { $0.address == leader.address })
    {
      reports.append(await fetchStatus(of: leader))
    }
    for i in reports.indices {
      reports[i].conflict = reports[..<i].first(where: reports[i].contradicts)?.address
    }
    // A node may lag too far for that comparison, but then it cannot serve a linearizable read.
    if Set(reports.compactMap { $0.epochs.epochs.last?.id }).count > 1 {
      for i in reports.indices where reports[i]["ready"] == "yes" && reports[i].conflict == nil {
        let later = await fetchStatus(of: reports[i].node, isConfirmed: true)
        guard let committed = later.committed else { continue }
        reports[i].conflict = reports.first { $0.committed ?? 0 > committed }?.address
      }
    }
    return reports
  }

  /// With `isConfirmed`, the node first has to serve a linearizable read.
  func fetchStatus(of node: PeerAddress, isConfirmed: Bool = false) async -> NodeStatusReport {
    do throws(ClientError) {
      let reply = try await send(
        ["RAFT", "STATUS"], to: node, after: isConfirmed ? ["DBSIZE"] : nil,
        timeout: .seconds(isConfirmed ? 10 : 2))
      return NodeStatusReport(node: node, result: .success(try Self.parseStatus(reply)))
    } catch {
      return NodeStatusReport(node: node, result: .failure(addingTLSHint(to: error)))
    }
  }

  /// Adds a remedy if the node may require TLS. Such a node closes plaintext connections silently.
  func addingTLSHint(to error: ClientError) -> ClientError {
    guard tls == nil, error.description == ClientError.noReply else { return error }
    return ClientError("\(error) (if the node uses TLS, pass --tls-ca)", wasSent: error.wasSent)
  }

  /// Sends one command over a new connection, authenticating first if a password is set.
  ///
  /// - Parameters:
  ///   - arguments: The command name and its arguments.
  ///   - node: The node's client address. Unless its ID is 0, no other node gets the command, as it
  ///     could through a load balancer or a loopback address that another host advertises.
  ///   - first: A command that must first succeed on the same connection.
  ///   - timeout: How long to wait for the reply, or `nil` to wait for as long as the node
  ///     answers on other connections.
  /// - Returns: The reply, which may be an error reply.
  /// - Throws: `ClientError` if the connection fails or the node denies access.
  func send(
    _ arguments: [String], to node: PeerAddress, after first: [String]? = nil,
    timeout: TimeAmount? = .seconds(2)
  ) async throws(ClientError) -> Reply {
    for _ in 0..<Self.connectionsMax {
      let client = try await RESPClient.connect(
        host: node.host, port: node.port, timeout: timeout, tls: tls)
      let watchdog = timeout == nil ? Task { await close(client, onceUnresponsive: node) } : nil
      defer { watchdog?.cancel() }
      do throws(ClientError) {
        if let login { try await prepare(client, with: login) }
        if node.id != 0,
          try Self.parseStatus(await prepare(client, with: ["RAFT", "STATUS"]))["id"]
            != "\(node.id)"
        {
          await client.close()
          continue
        }
        if let first { try await prepare(client, with: first) }
        let reply = try await client.send(arguments)
        try Self.checkAccess(reply)
        await client.close()
        return reply
      } catch {
        await client.close()
        throw error
      }
    }
    throw ClientError(
      "this is not node \(node.id); check that node's --advertise-client, or list its own address in --at"
    )
  }

  /// The kernel accepts connections for a frozen process, so only a reply shows that it runs.
  private func close(_ client: RESPClient, onceUnresponsive node: PeerAddress) async {
    let node = PeerAddress(id: 0, host: node.host, port: node.port)
    repeat {
      guard (try? await Task.sleep(for: .seconds(1))) != nil else { return }
    } while (try? await send(["PING"], to: node, timeout: .seconds(5))) != nil
    await client.close()
  }

  /// Waits for a command to succeed. A pipelined one after it could run even if it failed.
  @discardableResult
  private func prepare(_ client: RESPClient, with command: [String]) async throws(ClientError)
    -> Reply
  {
    let reply: Reply
    do {
      reply = try await client.send(command)
    } catch {
      // The caller's command has not been sent.
      throw ClientError(error.description, isDenied: error.isDenied)
    }
    try Self.checkAccess(reply)
    if case .error(let reason) = reply { throw ClientError(reason) }
    return reply
  }

  private static func checkAccess(_ reply: Reply) throws(ClientError) {
    guard case .error(let reason) = reply else { return }
    let remedy: String
    switch reason.prefix(while: { $0 != " " }) {
    case "NOAUTH": remedy = "set RAFTLOG_REQUIREPASS or RAFTLOG_ADMIN_PASSWORD"
    case "WRONGPASS": remedy = "check RAFTLOG_ADMIN_PASSWORD and RAFTLOG_REQUIREPASS"
    case "NOPERM": remedy = "set RAFTLOG_ADMIN_PASSWORD"
    default: return
    }
    throw ClientError("\(reason) (\(remedy))", isDenied: true)
  }

  private static func parseStatus(_ reply: Reply) throws(ClientError) -> StatusFields {
    guard case .bulk(let text) = reply else {
      throw ClientError(reply.errorMessage ?? unexpectedReply)
    }
    return StatusFields(parsing: String(decoding: text, as: UTF8.self))
  }
}

/// A node's `RAFT STATUS` fields, or the error that prevented fetching them.
struct NodeStatusReport: Sendable {
  /// The client address to which the request was sent.
  var node: PeerAddress
  var result: Result<StatusFields, ClientError>
  /// The address of a node whose committed entries this one will never have.
  var conflict: String?

  var error: ClientError? { if case .failure(let error) = result { error } else { nil } }
  var fields: StatusFields? { try? result.get() }
  var address: String { node.address }
  /// That address with the ID of the node that replied.
  var replier: PeerAddress {
    PeerAddress(id: self["id"].flatMap { NodeID($0) } ?? node.id, host: node.host, port: node.port)
  }
  var isLeader: Bool { self["role"] == "leader" }
  var term: Term { self["term"].flatMap { Term($0) } ?? 0 }

  /// The ID and client address of the leader, if the node knows both.
  var leader: PeerAddress? { PeerAddress("\(self["leader"] ?? "")=\(self["leader_client"] ?? "")") }

  subscript(name: String) -> String? { fields?[name] }

  private func index(_ name: String) -> LogIndex? { self[name].flatMap { LogIndex($0) } }

  /// The last entry that the node's reads can reflect. The log of a node that is still receiving
  /// the entries that its snapshot retains ends before that snapshot.
  var committed: LogIndex? { index("commit").map { max($0, index("snapshot") ?? 0) } }

  var epochs: EpochHistory {
    (self["epochs"] ?? "").split(separator: ",").reduce(into: EpochHistory()) { history, text in
      let parts = text.split(separator: "=")
      guard parts.count == 2, let first = LogIndex(parts[0]), let id = UInt64(parts[1], radix: 16)
      else { return }
      history.begin(id, at: first)
    }
  }

  /// Returns whether the two nodes have applied different entries at the same index.
  func contradicts(_ other: NodeStatusReport) -> Bool {
    let common = min(index("applied") ?? 0, other.index("applied") ?? 0)
    return Set([self, other].compactMap { $0.epochs.epoch(at: common) }).count > 1
  }
}

extension [NodeStatusReport] {
  /// Describes why the nodes do not share their data: a summary, followed by details. Empty if they
  /// have no `conflict`, and are in one cluster together with the node of an `earlier` report.
  func splits(earlier: NodeStatusReport? = nil) -> [String] {
    let members = ([earlier].compactMap(\.self) + self).filter { $0["cluster"] != nil }
    let clusters = Dictionary(grouping: members) { $0["cluster"]! }
    if clusters.count > 1 {
      return ["the nodes belong to different clusters; check --at and --advertise-client"]
        + clusters.map { "cluster \($0): \($1.map(\.address).joined(separator: ", "))" }.sorted()
    }
    let conflicts = compactMap { node in
      node.conflict.map { "\(node.address) and \($0) disagree on the committed entries" }
    }
    return conflicts.isEmpty
      ? [] : ["the nodes have diverged; stop any that runs on a copy of its files"] + conflicts
  }

  /// Throws if there are `splits`, because the result would depend on the node that is asked.
  func refuseSplits(earlier: NodeStatusReport? = nil) throws {
    let lines = splits(earlier: earlier)
    guard let summary = lines.first else { return }
    throw CommandFailure(.refused, summary, details: [String](lines.dropFirst()))
  }
}
