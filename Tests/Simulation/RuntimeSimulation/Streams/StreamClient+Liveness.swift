import LogFormat
import RESPCodec
import RESPKeyspace
import RESPServer
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO

/// A check of a converged cluster that has no other clients.
enum IdleCheck: CaseIterable { case groups, keyExpiry, recordExpiry, logSize }

extension StreamClient {
  mutating func run(_ check: IdleCheck) async {
    // A node that never joined rejects each request after a timeout, which could fail the check.
    if let leader = cluster.lastLeader, let status = try? await cluster.nodes[leader].status() {
      cluster.clientTargets = status.members.map(\.id)
    }
    defer { cluster.clientTargets = nil }
    switch check {
    case .groups: for group in workload.groups { await drain(group) }
    case .keyExpiry: await checkKeyExpiry()
    case .recordExpiry: if random.oneIn(3) { await checkRecordExpiry() }
    case .logSize: await checkLogSize()
    }
  }

  /// Records `violation` unless `condition` eventually becomes true.
  private mutating func require(
    _ violation: String, _ condition: (inout StreamClient) async throws -> Bool
  ) async {
    await cluster.require(violation) {
      do {
        return try await condition(&self)
      } catch {
        if !(error is StreamWorkload.Unavailable) { oracle.recordViolation("\(error)") }
        return false
      }
    }
  }

  /// Reads all new records of a group. No live record may then have been skipped.
  private mutating func drain(_ group: GroupModel) async {
    await require("group \(group.name) of \(group.stream.key) cannot be drained") { client in
      try await client.create(group)
      do {
        guard try await client.readNew(in: group, as: "c", count: 1000) == [] else { return false }
      } catch let error as UnexpectedReply where error.reply.isError("NOGROUP") {
        return false
      }
      guard try await client.readPendingList(of: group) else { return false }
      let live = try await client.workload.readAllRecords(on: client.cluster.lastLeader!)
      group.checkDrained(live: live[group.stream.key]!)
      return true
    }
  }

  /// No client writes while the locks expire, so the leader must propose an entry by itself.
  private mutating func checkKeyExpiry() async {
    await require("no lock can be acquired") { try await $0.acquire($0.workload.locks[0]) != nil }
    for lock in workload.locks {
      await require("key \(lock.key) does not expire") { try await $0.read(lock) }
    }
  }

  private mutating func checkRecordExpiry() async {
    let stream = workload.capped
    stream.limits.ageMilliseconds = 1000
    await require("the retention policy cannot be set") {
      await $0.send(["XRETENTION", "SET", stream.key, "MAXAGE", "1"]) == .reply(.ok)
    }
    await require("old records do not expire") {
      await $0.send(["XLEN", stream.key]) == .reply(.integer(0))
    }
    oracle.count(.recordExpiry)
  }

  /// The old records of the quiet stream must not keep the log after them on any member's disk.
  private mutating func checkLogSize() async {
    let (nodes, engine) = (cluster.nodes, cluster.plan.options.engine)
    guard !workload.quiet.ids.isEmpty, let leader = cluster.lastLeader,
      let status = try? await nodes[leader].status(),
      let live = try? await nodes[leader].read({ $0.keyspace.logUsage.liveBytes })
    else { return }
    // Allow for the files that hold back space, for the active and the preallocated segment, and
    // for partly released segments.
    let limit =
      4 * engine.reserveBytes + 5 * engine.segmentBytes + workload.cleaning.slackBytes + 3 * live
    for member in status.members {
      await require("node \(member.id) uses more than \(limit) bytes for \(live) live bytes") { _ in
        nodes[diskOf: member.id].usedBytes <= limit
      }
      oracle.note("node \(member.id) uses \(nodes[diskOf: member.id].usedBytes) of \(limit) bytes")
    }
  }
}
