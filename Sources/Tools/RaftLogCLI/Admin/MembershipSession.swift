import LogFormat
import NIOCore
import RESPCodec
import RESPServer
import RaftClusterTools
import RaftLog
import RaftLogToolSupport

/// Sends membership changes to the leader and waits for them to complete.
///
/// A change is retried only after a `CLUSTERDOWN` error reply, which guarantees that the change had
/// no effect.
final class MembershipSession {
  private let client: AdminClient
  /// The first report that named a cluster.
  private var first: NodeStatusReport?
  /// The report of the last leader that was compared with the listed nodes.
  private var leader: NodeStatusReport?
  /// How long to wait for a leader.
  private static let leaderTimeout = Duration.seconds(15)
  /// How long to wait for a new member that neither applies entries nor receives a file.
  private static let stallTimeout = Duration.seconds(60)
  /// The number of restarts after which the transfer of a snapshot no longer counts as progress.
  private static let restartsMax = 3

  init(_ options: ConnectionOptions) throws { client = try AdminClient(options) }

  /// Returns the members as the leader reports them.
  func members() throws -> [(id: NodeID, fields: StatusFields)] { try findLeader().fields.members }

  /// Sends a membership command to the leader and waits for the reply.
  func submit(_ command: [String]) throws {
    let deadline = ContinuousClock.now + Self.leaderTimeout
    while true {
      let leader = try findLeader()
      let result = Result { () throws(ClientError) in
        try blocking { [client] () async throws(ClientError) in
          try await client.send(command, to: leader.node, timeout: .seconds(60))
        }
      }
      switch result {
      case .success(.error(let reason))
      where reason.hasPrefix("CLUSTERDOWN") && ContinuousClock.now < deadline:
        Pause.milliseconds(100)
      case .success(.error(let reason)):
        throw CommandFailure(reason.hasPrefix("ERR") ? .badInput : .ioError, reason)
      case .success: return
      case .failure(let error) where error.wasSent:
        throw CommandFailure(
          .ioError,
          "\(error); the change may have been applied, so check `raftlog members` before retrying")
      case .failure(let error): throw CommandFailure(.ioError, "\(error)")
      }
    }
  }

  /// Repairs the other reachable voters, because the one that leaves may have the only intact copy.
  /// A `successor` that is not yet a member gets a verified copy instead.
  func scrubVoters(beforeRemoving id: NodeID, for successor: NodeID? = nil) throws {
    let members = try members()
    guard Set([id, successor ?? id]).isSubset(of: members.map(\.id)) else { return }
    let voters = members.filter { $0.fields["suffrage"] == "voter" || $0.id == successor }
    let progress = ProgressLine("scrubbing")
    for (voter, _) in voters where voter != id {
      guard let node = try clientAddress(of: voter, isRequired: voter == successor) else {
        continue
      }
      progress.show("node \(voter)")
      guard let reason = try Scrub.send("SCRUB", to: node, with: client).errorMessage
      else { continue }
      guard reason.hasPrefix("MISCONF") else { throw CommandFailure(.ioError, reason) }
      throw CommandFailure(
        .corrupt,
        "node \(id) was not removed, because node \(voter) failed its scrub: \(reason); repair "
          + "that node, or skip the check with RAFT \(successor == nil ? "REMOVE" : "REPLACE")")
    }
  }

  /// Returns where a member answers, or `nil` if it has failed and is not required. For a while
  /// after a member has started or stopped, the leader's report is out of date.
  private func clientAddress(of id: NodeID, isRequired: Bool) throws -> PeerAddress? {
    let deadline = ContinuousClock.now + .seconds(5)
    repeat {
      let fields = try members().first { $0.id == id }?.fields
      guard let fields, isRequired || fields["responsive"] != "no" else { return nil }
      let advertised = fields["client"].flatMap { PeerAddress("\(id)=\($0)") }
      let report =
        try fetch { await $0.fetchStatuses() }.first { $0["id"] == "\(id)" }
        ?? advertised.map { node in try fetch { [await $0.fetchStatus(of: node)] }[0] }
      if let report, report.error == nil { return report.replier }
      Pause.milliseconds(100)
    } while ContinuousClock.now < deadline
    throw CommandFailure(
      .ioError,
      "cannot reach node \(id) to scrub it; list its address in --at, retry if it has just started "
        + "or failed, or skip the check with RAFT REMOVE or RAFT REPLACE")
  }

  /// What a command waits for.
  enum Goal {
    /// The node is a voter in the committed configuration.
    case voter
    /// The same, unless it is a learner: adding a member again only changes its address.
    case voterUnlessLearner
    /// The node has applied the log.
    case caughtUp
  }

  func wait(for id: NodeID, until goal: Goal, replacing old: NodeID? = nil) throws {
    let progress = ProgressLine("node \(id) is catching up")
    var (position, lastProgress) = ([String?](), ContinuousClock.now)
    var (receivedBytes, restartCount) = (0, 0)
    var (previousLast, hasCaughtUp) = (LogIndex.max, false)
    while true {
      let leader = try findLeader().fields
      guard let member = leader.members.first(where: { $0.id == id }) else {
        throw CommandFailure(.ioError, "node \(id) was removed before it had caught up")
      }
      if member.fields["suffrage"] == "voter" {
        // A new leader may have discarded the promotion.
        let members = try waitUntilCommitted().members
        guard members.contains(where: { $0.id == id && $0.fields["suffrage"] == "voter" }) else {
          continue
        }
        guard let old, members.contains(where: { $0.id == old }) else { return }
        throw CommandFailure(
          .badInput, "node \(id) is a voter, but node \(old) is still a member; remove it")
      }
      if member.fields["suffrage"] == "learner", goal != .caughtUp {
        let advice = "node \(id) is a learner; run `raftlog members promote \(id)` to promote it"
        guard goal == .voterUnlessLearner else { throw CommandFailure(.badInput, advice) }
        return try StandardOutput.line(advice)
      }
      // A node whose state machine is stuck keeps storing entries, so `match` is no sign of
      // progress.
      let current = [member.fields["applied"], member.fields["file"]]
      let file = member.fields["file"]?.split(separator: "/").compactMap { Int($0) } ?? []
      var mayBeRestoring = false
      if member.fields["state"] == "snapshot", let received = file.first {
        // A node without room for a snapshot, or for the entries after it, starts again forever.
        if received < exchange(&receivedBytes, with: received) { restartCount += 1 }
        // The restore of a snapshot can take any time, and reports no progress.
        mayBeRestoring = received == file.last && member.fields["responsive"] == "yes"
        hasCaughtUp = false
      } else if member.fields["applied"].flatMap({ LogIndex($0) }) ?? 0 >= previousLast {
        if goal == .caughtUp { return }
        // Further entries bring a node that keeps up no closer to its promotion.
        hasCaughtUp = true
      }
      let last = leader["last"].flatMap { LogIndex($0) } ?? .max
      // A distant learner never reaches a target that moves with each write.
      previousLast = goal == .caughtUp ? min(previousLast, last) : last
      if current != position && restartCount < Self.restartsMax && !hasCaughtUp || mayBeRestoring {
        (position, lastProgress) = (current, .now)
      }
      guard lastProgress.duration(to: .now) < Self.stallTimeout else {
        throw CommandFailure(
          .ioError,
          "node \(id) has made no progress for 60 seconds; check that it is running and has disk "
            + "space, and read its log. "
            + (goal == .caughtUp
              ? "Then repeat the command."
              : "It will become a voter once it has the entries and room, unless you remove it or "
                + "add it with --learner."))
      }
      progress.show("\(member.fields["lag"] ?? "all") entries remaining")
      Pause.milliseconds(100)
    }
  }

  /// Waits until the leader has committed the entries that are in its log at the time of the call,
  /// which include the new configuration. Until then, the quorum may still depend on a member that
  /// is being replaced.
  private func waitUntilCommitted() throws -> StatusFields {
    var last = LogIndex.max
    let deadline = ContinuousClock.now + Self.stallTimeout
    while true {
      let fields = try findLeader().fields
      func index(_ name: String) -> LogIndex { fields[name].flatMap { LogIndex($0) } ?? 0 }
      // A new leader may have a shorter log. Do not wait for entries that were discarded.
      last = min(last, index("last"))
      if index("commit") >= last { return fields }
      guard ContinuousClock.now < deadline else {
        throw CommandFailure(
          .ioError, "the change has not been committed for 60 seconds; check `raftlog status`")
      }
      Pause.milliseconds(20)
    }
  }

  /// Fails unless all reports of the session are from one cluster. Node IDs repeat among clusters.
  private func fetch(_ body: @escaping @Sendable (AdminClient) async -> [NodeStatusReport]) throws
    -> [NodeStatusReport]
  {
    let reports = blocking { [client] in await body(client) }
    try reports.refuseSplits(earlier: first)
    first = first ?? reports.first { $0["cluster"] != nil }
    return reports
  }

  private func findLeader() throws -> (node: PeerAddress, fields: StatusFields) {
    // Asking all nodes again would wait for each one that is unreachable.
    if let leader {
      let report = try fetch { [await $0.fetchStatus(of: leader.replier)] }[0]
      if report.isLeader, report.term == leader.term, let fields = report.fields {
        return (leader.replier, fields)
      }
    }
    let deadline = ContinuousClock.now + Self.leaderTimeout
    let progress = ProgressLine("waiting for a leader")
    while true {
      let reports = try fetch { await $0.fetchStatuses() }
      leader = reports.first(where: \.isLeader)
      if let leader, let fields = leader.fields { return (leader.replier, fields) }
      let errors = reports.compactMap { node in node.error.map { "\(node.address): \($0)" } }
      // Waiting cannot help if no node has answered and the credentials are wrong.
      if errors.count == reports.count, reports.contains(where: { $0.error?.isDenied == true }) {
        throw CommandFailure(.ioError, "access denied", details: errors)
      }
      guard ContinuousClock.now < deadline else {
        let reportedLeader = reports.compactMap { $0["leader"] }.first { $0 != "none" }
        let summary =
          reportedLeader.map { "the leader, node \($0), is unreachable; list its address in --at" }
          ?? "no leader found; check that a majority of the voters is running"
        throw CommandFailure(.ioError, summary, details: errors)
      }
      progress.show("\(max((deadline - .now).components.seconds, 0)) s remaining")
      Pause.milliseconds(100)
    }
  }
}
