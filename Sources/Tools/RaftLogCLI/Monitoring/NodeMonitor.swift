import LogFormat
import Raft
package import RaftLog
import RaftLogToolSupport
import RaftNode

/// Implements the endpoints of the admin HTTP server.
///
/// - `/metrics` returns Prometheus metrics.
/// - `/healthz` returns 200 while the node is bootstrapping, running or shutting down gracefully.
/// - `/readyz` returns 200 if the node knows a leader and its applied index is within `lagMax`
///   entries of the leader's commit index, unless its state machine is waiting for a repair.
/// - `/status` returns the node's status as JSON.
/// - `/` returns the status page, which polls `/status` every second.
package struct NodeMonitor: Sendable {
  private let node: ClusterNode
  private let metrics: MetricsRegistry

  /// The lag limit for `/readyz`. A node is not ready if it has more than this many committed
  /// entries left to apply.
  private static var lagMax: LogIndex { 10_000 }

  package init(_ node: ClusterNode, _ metrics: MetricsRegistry) {
    self.node = node
    self.metrics = metrics
  }

  package func response(for path: String) async -> AdminResponse? {
    switch path {
    case "/": return AdminResponse(StatusPage.html, contentType: "text/html; charset=utf-8")
    case "/metrics":
      return AdminResponse(
        metrics.prometheusText, contentType: "text/plain; version=0.0.4; charset=utf-8")
    case "/healthz": return await health()
    case "/readyz": return await readiness()
    case "/status": return await status()
    default: return nil
    }
  }

  /// Returns 200 while the node is bootstrapping, running or shutting down gracefully, and 503
  /// otherwise.
  private func health() async -> AdminResponse {
    do {
      let halt = try await node.status()?.halt
      return halt == nil || halt == .closed ? AdminResponse("ok\n") : .halted
    } catch {
      return .halted
    }
  }

  private func readiness() async -> AdminResponse {
    guard let status = try? await node.status(), let storage = try? await node.storage() else {
      return AdminResponse("the node is not a cluster member yet\n", status: 503)
    }
    if status.role == .halted { return .halted }
    if status.leader == nil { return AdminResponse("no leader\n", status: 503) }
    if storage.isBlockedOnRepair {
      return AdminResponse("waiting for the repair of unreadable entries\n", status: 503)
    }
    guard let commit = status.leaderCommit else {
      return AdminResponse("waiting for the leader's commit index\n", status: 503)
    }
    let lag = commit - min(status.applied, commit)
    return lag > Self.lagMax
      ? AdminResponse("catching up: \(lag) entries to apply\n", status: 503)
      : AdminResponse("ready\n")
  }

  private func status() async -> AdminResponse {
    guard let status = try? await node.status(), let storage = try? await node.storage() else {
      return AdminResponse("the node is not a cluster member yet\n", status: 503)
    }
    var json = JSONWriter(format: "raftlog.status/1")
    json.field("id", status.id)
    json.field("role", status.role.rawValue)
    json.field("term", status.hardState.term)
    json.field("leader", status.leader)
    json.field("first", status.compacted + 1)
    json.field("durable", status.durable)
    json.field("commit", status.commit)
    json.field("applied", status.applied)
    json.field("last", status.last.index)
    json.field("snapshot", status.snapshot?.index)
    json.field("hasLossRecord", status.lossRecord != nil)
    json.objects("members", status.configuration.configuration.members) { json, member in
      let peer = status.peers.first { $0.id == member.id }
      json.field("id", member.id)
      json.field("address", member.address)
      json.field("clientAddress", status.clientAddresses[member.id])
      json.field("suffrage", "\(member.suffrage)")
      json.field("state", peer?.state.rawValue)
      json.field("match", peer?.match)
      json.field("fileBytesReceived", peer?.transfer?.received)
      json.field("fileBytes", peer?.transfer?.bytes)
    }
    json.field("bytes", storage.bytes)
    json.field("syncs", storage.syncs)
    json.objects("segments", storage.segments) { json, segment in
      json.field("first", segment.firstIndex)
      json.field("last", segment.lastIndex)
      json.field("bytes", segment.bytes)
      json.field("isSealed", segment.isSealed)
    }
    json.field("unrepairedFiles", storage.unrepairedFileCount)
    json.objects("damagedFiles", storage.damagedFiles) { json, file in
      json.field("file", file.name)
      json.field("state", file.state.rawValue)
      json.field("first", file.firstIndex)
      json.field("last", file.lastIndex)
      json.field("fault", file.fault)
    }
    let writes = metrics.timerBuckets("raftlog.write")
    json.field("writeSeconds", writes?.bounds ?? [], places: 5)
    json.field("writes", writes?.counts ?? [])
    return AdminResponse(
      String(decoding: json.finish(), as: UTF8.self), contentType: "application/json")
  }
}

extension AdminResponse {
  fileprivate static let halted = AdminResponse("the node has halted\n", status: 503)
}
