// AdminClient: how commands ask the nodes of a group, over their --client addresses.

import ArgumentParser
import Configuration
import NIOCore
import RESPCodec
import RaftClusterTools
import RaftLog
import RaftLogToolSupport
import RaftTransport

struct GroupOptions: ParsableArguments {
  @Option(help: "Where the nodes serve clients: HOST:PORT, with commas between them.")
  var at: String

  @Option(
    help: "The nodes' password; RAFTLOG_REQUIREPASS in the environment is not seen by others.")
  var requirepass: String?

  @Option(help: "The certificate of whoever signed the nodes' (PEM), where they speak TLS.")
  var tlsCa: String?

  fileprivate var addresses: [(host: String, port: Int)] {
    at.split(separator: ",").compactMap { PeerAddress.hostAndPort($0) }
  }

  func validate() throws {
    guard addresses.count == at.split(separator: ",", omittingEmptySubsequences: false).count else {
      throw ValidationError("--at takes HOST:PORT, with commas between them.")
    }
  }
}

struct AdminClient: Sendable {
  private let addresses: [(host: String, port: Int)]
  private let password: String?
  private let trust: ClientTLS?

  init(_ options: GroupOptions) throws {
    addresses = options.addresses
    let environment = EnvironmentVariablesProvider().prefixKeys(with: "raftlog")
    password =
      options.requirepass
      ?? ConfigReader(provider: environment).string(forKey: "requirepass", isSecret: true)
    trust = try options.tlsCa.map { path in
      do throws(ServerTLS.Failure) {
        return try ClientTLS(authority: path)
      } catch {
        throw Failure(.usage, "--tls-ca: \(error)")
      }
    }
  }

  /// Asks all nodes how they stand.
  func ask() async -> [NodeAnswer] {
    await withTaskGroup { group in
      for i in addresses.indices {
        group.addTask {
          let name = name(of: i)
          do throws(ClientError) {
            let reply = try await send(["RAFT", "STATUS"], to: i)
            return (i, NodeAnswer(address: name, answer: .success(try Self.fields(reply))))
          } catch {
            return (i, NodeAnswer(address: name, answer: .failure(error)))
          }
        }
      }
      var answers: [(Int, NodeAnswer)] = []
      for await answer in group { answers.append(answer) }
      return answers.sorted { $0.0 < $1.0 }.map(\.1)
    }
  }

  var count: Int { addresses.count }

  func name(of node: Int) -> String { "\(addresses[node].host):\(addresses[node].port)" }

  /// Has a node do something.
  ///
  /// - Parameters:
  ///   - node: which one, as `--at` names them.
  ///   - patience: how long its answer may take; nil for as long as it does.
  /// - Returns: its answer, an error among them.
  func send(
    _ words: [String], to node: Int, patience: TimeAmount? = .seconds(2)
  ) async throws(ClientError) -> Reply {
    let (host, port) = addresses[node]
    let client = try await RESPClient.connect(
      host: host, port: port, patience: patience, trust: trust)
    var commands = [words]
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

  private static func fields(_ reply: Reply) throws(ClientError) -> [String: String] {
    switch reply {
    case .bulk(let text):
      var fields: [String: String] = [:]
      for line in String(decoding: text, as: UTF8.self).split(separator: "\r\n") {
        let parts = line.split(separator: ":", maxSplits: 1)
        if parts.count == 2 { fields[String(parts[0])] = String(parts[1]) }
      }
      return fields
    case .error(let reason): throw ClientError(reason)
    default: throw ClientError("this is no node of raftlog")
    }
  }
}

/// What a node said about itself, or why it said nothing.
struct NodeAnswer: Sendable {
  var address: String
  var answer: Result<[String: String], ClientError>

  subscript(name: String) -> String? { (try? answer.get())?[name] }
}
