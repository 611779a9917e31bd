// MembershipSession: what an operator wants of a group's members, asked of its leader, and waited for.
//
// What must always hold: what may have been done is not asked for again.

import LogFormat
import NIOCore
import RESPCodec
import RaftClusterTools
import RaftLogToolSupport

struct MembershipSession {
  private let access: AdminClient
  /// For how long nobody may lead.
  private static let patience = Duration.seconds(15)
  /// For how long a new member may take nothing.
  private static let silence = Duration.seconds(60)

  init(_ options: GroupOptions) throws { access = try AdminClient(options) }

  /// A member as its leader knows it.
  struct Member {
    var id: NodeID
    /// `address`, `suffrage`, and `lag` in entries.
    var fields: [String: String]

    var row: [String] {
      [
        "\(id)", fields["address"] ?? "-", fields["suffrage"] ?? "-",
        fields["lag"].map { $0 } ?? "leads",
      ]
    }
  }

  func members() throws -> [Member] {
    let leader = try leader()
    var members: [Member] = []
    for (name, value) in leader.fields where name.hasPrefix("member") {
      guard let id = NodeID(name.dropFirst("member".count)) else { continue }
      let pairs = value.split(separator: ",").map { $0.split(separator: "=", maxSplits: 1) }
      let fields = pairs.filter { $0.count == 2 }.map { (String($0[0]), String($0[1])) }
      members.append(Member(id: id, fields: Dictionary(fields) { first, _ in first }))
    }
    return members.sorted { $0.id < $1.id }
  }

  /// Has the leader change the members.
  func change(_ words: [String]) throws {
    let end = ContinuousClock.now + Self.patience
    while true {
      let leader = try leader()
      let result = Result { () throws(ClientError) in
        try blocking { () async throws(ClientError) in
          try await access.send(words, to: leader.node, patience: .seconds(60))
        }
      }
      switch result {
      case .success(.error(let reason))
      where reason.hasPrefix("CLUSTERDOWN") && ContinuousClock.now < end:
        Pause.milliseconds(100)
      case .success(.error(let reason)):
        throw Failure(reason.hasPrefix("ERR") ? .badInput : .inputOutput, reason)
      case .success: return
      case .failure(let error) where error.wasSent:
        throw Failure(
          .inputOutput, "\(error). It may have been done: see `raftlog members` before trying again"
        )
      case .failure(let error): throw Failure(.inputOutput, "\(error)")
      }
    }
  }

  func waitUntilVotes(_ id: NodeID) throws {
    let progress = ProgressLine("node \(id) receives the log")
    var (match, since) = ("", ContinuousClock.now)
    while true {
      guard let member = try members().first(where: { $0.id == id }) else {
        throw Failure(.inputOutput, "node \(id) was removed in the meantime")
      }
      if member.fields["suffrage"] == "voter" { break }
      if member.fields["suffrage"] == "learner" {
        return print("node \(id) is a learner until `raftlog members promote \(id)`")
      }
      if member.fields["match"] != match || member.fields["state"] == "snapshot" {
        (match, since) = (member.fields["match"] ?? "", .now)
      }
      guard since.duration(to: .now) < Self.silence else {
        throw Failure(
          .inputOutput,
          "node \(id) has taken nothing for a minute: see whether it runs; it votes as soon as it has the log"
        )
      }
      progress.show("\(member.fields["lag"] ?? "all") entries are missing")
      Pause.milliseconds(100)
    }
    try waitUntilDecided()
  }

  /// Until a change is decided whoever leaves is needed.
  private func waitUntilDecided() throws {
    var last = LogIndex.max
    while true {
      let fields = try leader().fields
      func index(_ name: String) -> LogIndex { fields[name].flatMap { LogIndex($0) } ?? 0 }
      // Another leader may not have the last ones, and then nobody waits for them.
      last = min(last, index("last"))
      if index("commit") >= last { return }
      Pause.milliseconds(20)
    }
  }

  private func leader() throws -> (node: Int, fields: [String: String]) {
    let end = ContinuousClock.now + Self.patience
    while true {
      let answers = blocking { await access.ask() }
      if let i = answers.firstIndex(where: { $0["role"] == "leader" }),
        let fields = try? answers[i].answer.get()
      {
        return (i, fields)
      }
      guard ContinuousClock.now < end else {
        let named = answers.compactMap { $0["leader"] }.first { $0 != "none" }
        throw Failure(
          .inputOutput,
          named.map { "node \($0) leads, and --at does not name it, or it does not answer" }
            ?? "nobody leads: a majority of the members has to be up")
      }
      Pause.milliseconds(100)
    }
  }
}
