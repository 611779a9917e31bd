import RESPCodec
import RESPServer
import RaftClusterTools

// Administrative commands that the benchmarks send to individual nodes.
extension LocalCluster {
  /// Connects to a node that may still be starting, retrying for up to 60 seconds.
  func waitForClient(of node: Int) async throws(ClientError) -> RESPClient {
    let deadline = ContinuousClock.now + .seconds(60)
    while true {
      do throws(ClientError) {
        return try await client(of: node)
      } catch {
        guard ContinuousClock.now < deadline else { throw error }
        try? await Task.sleep(for: .milliseconds(20))
      }
    }
  }

  /// A log index reported by `RAFT STATUS`. The raw value is the field name.
  enum IndexKind: String {
    case applied, durable, last
  }

  /// Returns one of a node's log indexes, or 0 if the node has not joined the cluster yet.
  func logIndex(_ kind: IndexKind, of node: Int) async throws -> UInt64 {
    let reply = try await send(["RAFT", "STATUS"], to: node)
    // RESP2 encodes the status text as a bulk string.
    guard case .bulk(let text) = reply else { return 0 }
    let fields = StatusFields(parsing: String(decoding: text, as: UTF8.self))
    return fields[kind.rawValue].flatMap { UInt64($0) } ?? 0
  }

  /// Polls a node until its index of the given kind reaches `index`.
  ///
  /// - Throws: `BenchmarkError` after five minutes.
  func wait(for node: Int, toReach index: UInt64, _ kind: IndexKind) async throws {
    let deadline = ContinuousClock.now + .seconds(300)
    while try await self.logIndex(kind, of: node) < index {
      guard ContinuousClock.now < deadline else {
        throw BenchmarkError(reason: "node \(node) did not reach index \(index) within 300 s")
      }
      try await Task.sleep(for: .milliseconds(5))
    }
  }

  private func send(_ command: [String], to node: Int) async throws -> Reply {
    let client = try await waitForClient(of: node)
    let reply = try await client.send(command)
    await client.close()
    return reply
  }

  func takeSnapshot(on node: Int) async throws {
    let reply = try await send(["RAFT", "SNAPSHOT"], to: node)
    guard case .integer = reply else {
      throw BenchmarkError(reason: "RAFT SNAPSHOT failed: \(reply)")
    }
  }
}
