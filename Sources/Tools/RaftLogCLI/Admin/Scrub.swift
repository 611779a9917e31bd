import ArgumentParser
import RESPCodec
import RaftClusterTools
import RaftLog
import RaftLogToolSupport

/// The `raftlog scrub` command.
struct Scrub: RaftlogCommand {
  static let configuration = CommandConfiguration(
    abstract: "Repairs the logs of running nodes, and compares their replicas.",
    discussion: """
      Each node in turn reads its log and snapshots from disk, and repairs corrupt entries \
      from its peers. Nodes also scrub in the background, by default once a day.

      The first node then compares the data of all members, including those that are not in --at.

      Exit status:
        0  no corruption remains, and all members have the same data
        2  a node could not repair its log or replied with another error, or the
           replicas differ
        5  a node is unreachable or denied access, and the remaining nodes were not
           scrubbed; or not all members could be compared
      """)

  @OptionGroup var connection: ConnectionOptions

  func execute() throws -> ExitStatus {
    let client = try AdminClient(connection)
    var allIntact = true
    for node in client.nodes {
      let name = node.address
      let reply = try Self.send("SCRUB", to: node, with: client)
      guard case .array(let counts) = reply, counts.count == 2,
        case .integer(let segments) = counts[0], case .integer(let repaired) = counts[1]
      else {
        allIntact = false
        try StandardOutput.line("\(name)  \(reply.errorMessage ?? AdminClient.unexpectedReply)")
        continue
      }
      let summary =
        repaired == 0
        ? "no corruption found"
        : "repaired \(TextFormat.count(repaired, "corrupt file", "corrupt files"))"
      try StandardOutput.line(
        "\(name)  \(TextFormat.count(Int(segments), "segment", "segments")): \(summary)")
    }
    let comparison = try compareReplicas(with: client)
    return allIntact ? comparison : .corrupt
  }

  private func compareReplicas(with client: AdminClient) throws -> ExitStatus {
    func comparisonIDs() -> [Set<Substring>] {
      blocking { await client.fetchStatuses() }.map {
        Set($0["comparisons"]?.split(separator: ",") ?? [])
      }
    }
    let earlier = comparisonIDs()[0]
    let reply = try Self.send("VERIFY", to: client.nodes[0], with: client)
    if case .simple(let summary) = reply {
      try StandardOutput.line(summary)
      // Nothing on disk can tell a member from a copy of its directory.
      let ids = comparisonIDs().map { $0.subtracting(earlier) }
      let missed = zip(client.nodes, ids).dropFirst().filter { $1.isDisjoint(with: ids[0]) }
      for (node, _) in missed {
        try StandardOutput.line(
          "\(node.address) was not compared; check that it is a member of the first node's cluster")
      }
      return missed.isEmpty ? .clean : .ioError
    }
    let message = reply.errorMessage ?? AdminClient.unexpectedReply
    try StandardOutput.line("the comparison of the replicas failed: \(message)")
    return message.hasPrefix("DIVERGED") ? .corrupt : .ioError
  }

  static func send(_ subcommand: String, to node: PeerAddress, with client: AdminClient) throws
    -> Reply
  {
    try blocking { () async throws(ClientError) in
      do throws(ClientError) {
        return try await client.send(["RAFT", subcommand], to: node, timeout: nil)
      } catch {
        throw ClientError("\(node.address): \(client.addingTLSHint(to: error))")
      }
    }
  }
}

extension Reply {
  /// The text of an error reply, or `nil` for any other reply.
  var errorMessage: String? { if case .error(let text) = self { text } else { nil } }
}
