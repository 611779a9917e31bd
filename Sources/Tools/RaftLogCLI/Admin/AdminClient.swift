import ArgumentParser
import Configuration
import NIOCore
import RESPCodec
import RaftClusterTools
import RaftLog
import RaftLogToolSupport
import RaftTransport

/// The options of commands that connect to a running cluster.
struct ConnectionOptions: ParsableArguments {
  @Option(
    help: .init("The nodes' --client addresses, separated by commas.", valueName: "host:port,..."))
  var at: String

  @Option(
    help: .init(
      """
      The client password. Other users can see command lines, so prefer the environment variable \
      RAFTLOG_REQUIREPASS.
      """, valueName: "password"))
  var requirepass: String?

  @Option(
    help: .init("Use TLS, and verify the nodes with this CA certificate (PEM).", valueName: "file"))
  var tlsCa: String?

  fileprivate var addresses: [(host: String, port: Int)] {
    at.split(separator: ",").compactMap { PeerAddress.hostAndPort($0) }
  }

  func validate() throws {
    guard addresses.count == at.split(separator: ",", omittingEmptySubsequences: false).count else {
      throw ValidationError("--at must be a comma-separated list of HOST:PORT addresses.")
    }
  }
}

/// Sends administrative commands to the nodes listed in `--at`.
struct AdminClient: Sendable {
  private let addresses: [(host: String, port: Int)]
  private let password: String?
  private let tls: ClientTLS?

  init(_ options: ConnectionOptions) throws {
    addresses = options.addresses
    let environment = EnvironmentVariablesProvider().prefixKeys(with: "raftlog")
    password =
      options.requirepass
      ?? ConfigReader(provider: environment).string(forKey: "requirepass", isSecret: true)
    tls = try options.tlsCa.map { path in
      do throws(ServerTLS.Failure) {
        return try ClientTLS(authority: path)
      } catch {
        throw CommandFailure(.usage, "--tls-ca: \(error)")
      }
    }
  }

  /// Sends `RAFT STATUS` to all nodes concurrently. The results are in the order of `--at`.
  func fetchStatuses() async -> [NodeStatusReport] {
    await withTaskGroup { group in
      for i in addresses.indices {
        group.addTask {
          let name = name(of: i)
          do throws(ClientError) {
            let reply = try await send(["RAFT", "STATUS"], to: i)
            return (
              i, NodeStatusReport(address: name, result: .success(try Self.parseStatus(reply)))
            )
          } catch {
            return (i, NodeStatusReport(address: name, result: .failure(error)))
          }
        }
      }
      var reports: [(Int, NodeStatusReport)] = []
      for await report in group { reports.append(report) }
      return reports.sorted { $0.0 < $1.0 }.map(\.1)
    }
  }

  var nodeCount: Int { addresses.count }

  func name(of node: Int) -> String { "\(addresses[node].host):\(addresses[node].port)" }

  /// Sends one command over a new connection, authenticating first if a password is set.
  ///
  /// - Parameters:
  ///   - arguments: The command name and its arguments.
  ///   - node: The node's zero-based position in `--at`.
  ///   - timeout: How long to wait for the reply, or `nil` to wait indefinitely.
  /// - Returns: The reply, which may be an error reply.
  func send(
    _ arguments: [String], to node: Int, timeout: TimeAmount? = .seconds(2)
  ) async throws(ClientError) -> Reply {
    let (host, port) = addresses[node]
    let client = try await RESPClient.connect(
      host: host, port: port, timeout: timeout, tls: tls)
    var commands = [arguments]
    if let password { commands.insert(["AUTH", password], at: 0) }
    do throws(ClientError) {
      let replies = try await client.send(commands.map { $0.map { Array($0.utf8) } })
      await client.close()
      if replies.count > 1, case .error(let reason) = replies[0] { throw ClientError(reason) }
      return replies[replies.count - 1]
    } catch {
      await client.close()
      throw error
    }
  }

  private static func parseStatus(_ reply: Reply) throws(ClientError) -> [String: String] {
    switch reply {
    case .bulk(let text):
      var fields: [String: String] = [:]
      for line in String(decoding: text, as: UTF8.self).split(separator: "\r\n") {
        let parts = line.split(separator: ":", maxSplits: 1)
        if parts.count == 2 { fields[String(parts[0])] = String(parts[1]) }
      }
      return fields
    case .error(let reason): throw ClientError(reason)
    default: throw ClientError("unexpected reply; the server may not be a raftlog node")
    }
  }
}

/// A node's `RAFT STATUS` fields, or the error that prevented fetching them.
struct NodeStatusReport: Sendable {
  var address: String
  var result: Result<[String: String], ClientError>

  subscript(name: String) -> String? { (try? result.get())?[name] }
}
