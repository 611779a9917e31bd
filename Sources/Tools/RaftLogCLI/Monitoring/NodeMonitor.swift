import LogFormat
import Raft
import RaftLog
import RaftLogToolSupport
import RaftNode

/// Implements the endpoints of the admin HTTP server.
///
/// - `/metrics` returns Prometheus metrics.
/// - `/healthz` returns 200 unless the node has halted. A restart cures no other fault.
/// - `/readyz` returns 200 if `ClusterNode.readiness()` is ready, or 503 with the reason.
/// - `/status` returns the node's status as JSON.
/// - `/` returns the status page, which polls `/status` every second.
package struct NodeMonitor: Sendable {
  let node: ClusterNode
  let metrics: MetricsRegistry
  let streams: StreamMonitor

  package func response(for path: String) async -> AdminResponse? {
    switch path {
    case "/": return AdminResponse(StatusPage.html, contentType: "text/html; charset=utf-8")
    case "/metrics":
      let streamMetrics = await streams.report().prometheusText(node: node.configuration.id)
      return AdminResponse(
        metrics.prometheusText + streamMetrics,
        contentType: "text/plain; version=0.0.4; charset=utf-8")
    case "/healthz":
      let readiness = await node.readiness()
      return readiness.reason == .halted
        ? AdminResponse("\(readiness)\n", status: 503) : AdminResponse("ok\n")
    case "/readyz":
      let readiness = await node.readiness()
      return AdminResponse("\(readiness)\n", status: readiness.isReady ? 200 : 503)
    case "/status": return await status()
    default: return nil
    }
  }

  private func status() async -> AdminResponse {
    let readiness = await node.readiness()
    guard let status = try? await node.status(), let storage = try? await node.storage() else {
      return AdminResponse("\(readiness)\n", status: 503)
    }
    var json = JSONWriter(format: "raftlog.status/1")
    json.field("id", status.id)
    json.field("role", status.role.rawValue)
    json.field("term", status.hardState.term)
    json.field("leader", status.leader)
    json.field("isReady", readiness.isReady)
    json.field("reason", readiness.reason?.description)
    json.field("detail", readiness.isReady ? nil : readiness.message)
    json.field("first", status.compacted + 1)
    json.field("durable", status.durable)
    json.field("commit", status.commit)
    json.field("applied", status.applied)
    json.field("last", status.last.index)
    json.field("snapshot", status.snapshot?.index)
    json.field("hasLossRecord", status.lossRecord != nil)
    json.field("activeVersion", status.activeVersion)
    json.objects("members", status.configuration.configuration.members) { json, member in
      let peer = status.peers.first { $0.id == member.id }
      json.field("id", member.id)
      json.field("address", member.address)
      json.field("clientAddress", status.clientAddresses[member.id])
      json.field("supportedVersion", status.supportedVersions[member.id])
      json.field("suffrage", "\(member.suffrage)")
      json.field("state", peer?.state.rawValue)
      json.field("isUnresponsive", peer?.isResponsive == false)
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
    if let archive = storage.archive {
      json.object("archive") { json in
        json.field("first", archive.restorePoints?.lowerBound)
        json.field("last", archive.restorePoints?.upperBound)
        json.field("gaps", archive.gapCount)
        json.field("lagEntries", archive.lagEntries)
        json.field("lagSeconds", Int(archive.lag.components.seconds))
        json.field("error", archive.error)
      }
    }
    await streams.report().write(to: &json)
    let writes = metrics.timerBuckets("raftlog.write")
    json.field("writeSeconds", writes?.bounds ?? [], places: 5)
    json.field("writes", writes?.counts ?? [])
    return AdminResponse(
      String(decoding: json.finish(), as: UTF8.self), contentType: "application/json")
  }
}
