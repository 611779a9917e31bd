import ArgumentParser
import RESPCodec
import RaftClusterTools
import RaftLog
import RaftLogToolSupport

/// The `raftlog scrub` command.
struct Scrub: RaftlogCommand {
  static let configuration = CommandConfiguration(
    abstract: "Verifies the logs of running nodes and repairs corruption.",
    discussion: """
      Each node in turn reads its log and snapshots from disk, and repairs corrupt entries \
      from its peers. Nodes also scrub in the background, by default once a day.

      Exit status:
        0  no corruption was found, or all of it was repaired
        2  a node could not repair its log, or replied with another error
        5  a node is unreachable or denied access; the remaining nodes were not
           scrubbed
      """)

  @OptionGroup var connection: ConnectionOptions

  func execute() throws -> ExitStatus {
    let client = try AdminClient(connection)
    var allIntact = true
    for node in client.nodes {
      let name = node.address
      let reply = try blocking { () async throws(ClientError) in
        do throws(ClientError) {
          return try await client.send(["RAFT", "SCRUB"], to: node, timeout: nil)
        } catch {
          throw client.addingTLSHint(to: error)
        }
      }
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
    return allIntact ? .clean : .corrupt
  }
}

extension Reply {
  /// The text of an error reply, or `nil` for any other reply.
  var errorMessage: String? { if case .error(let text) = self { text } else { nil } }
}
