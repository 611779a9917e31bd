import LogFormat
import Raft
package import RaftLog
import RaftLogToolSupport
import RaftNode

/// Implements the endpoints of the admin HTTP server.
///
/// - `/metrics` returns Prometheus metrics.
/// - `/healthz` returns 200 while the node is running or shutting down on request.
/// - `/readyz` returns 200 if the node knows a leader and has caught up with it.
/// - `/status` returns the node's status as JSON.
/// - `/` returns the status page, which polls `/status` every second.
package struct NodeMonitor<Machine: StateMachine>: Sendable {
  private let node: ReplicatedLog<Machine>
  private let metrics: MetricsRegistry

  /// The maximum number of committed but unapplied entries on a node that counts as ready.
  private static var lagMax: LogIndex { 10_000 }

  package init(_ node: ReplicatedLog<Machine>, _ metrics: MetricsRegistry) {
    self.node = node
    self.metrics = metrics
  }

  package func page(at path: String) async -> Page? {
    switch path {
    case "/": return Page(StatusPage.text, type: "text/html; charset=utf-8")
    case "/metrics": return Page(metrics.text, type: "text/plain; version=0.0.4; charset=utf-8")
    case "/healthz": return await health()
    case "/readyz": return await readiness()
    case "/status": return await status()
    default: return nil
    }
  }

  /// A node that is still bootstrapping counts as healthy.
  private func health() async -> Page {
    do {
      let halt = try await node.status()?.halt
      return halt == nil || halt == .closed ? Page("ok\n") : .halted
    } catch {
      return .halted
    }
  }

  private func readiness() async -> Page {
    guard let status = try? await node.status() else {
      return Page("the node is not a cluster member yet\n", status: 503)
    }
    if status.role == .halted { return .halted }
    if status.leader == nil { return Page("no leader\n", status: 503) }
    guard let commit = status.leaderCommit else {
      return Page("waiting for the leader's commit index\n", status: 503)
    }
    let lag = commit - min(status.applied, commit)
    return lag > Self.lagMax
      ? Page("catching up: \(lag) entries to apply\n", status: 503) : Page("ready\n")
  }

  private func status() async -> Page {
    guard let status = try? await node.status(), let storage = try? await node.storage() else {
      return Page("the node is not a cluster member yet\n", status: 503)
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
    json.field("hasLossRecord", status.mark != nil)
    json.objects("members", status.configuration.configuration.members) { json, member in
      let peer = status.peers.first { $0.id == member.id }
      json.field("id", member.id)
      json.field("address", member.address)
      json.field("suffrage", "\(member.suffrage)")
      json.field("state", peer?.state.rawValue)
      json.field("match", peer?.match)
      json.field("fileBytesReceived", peer?.delivery?.arrived)
      json.field("fileBytes", peer?.delivery?.bytes)
    }
    json.field("bytes", storage.bytes)
    json.field("syncs", storage.syncs)
    json.objects("segments", storage.segments) { json, segment in
      json.field("first", segment.first)
      json.field("last", segment.last)
      json.field("bytes", segment.bytes)
      json.field("isSealed", segment.isSealed)
    }
    let writes = metrics.timer("raftlog.write")
    json.field("writeSeconds", writes?.bounds ?? [], places: 5)
    json.field("writes", writes?.counts ?? [])
    return Page(String(decoding: json.finish(), as: UTF8.self), type: "application/json")
  }
}

extension Page {
  fileprivate static let halted = Page("the node has halted\n", status: 503)
}
