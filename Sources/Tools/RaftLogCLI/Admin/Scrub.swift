// raftlog scrub: has nodes read all of their logs, and mend what is damaged.

import ArgumentParser
import RESPCodec
import RaftClusterTools
import RaftLogToolSupport

struct Scrub: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Has nodes read every byte of their logs, and mend what is damaged.",
    discussion: """
      One node after the other reads its log from its disk, and gets back from the others what it lacks. Nodes do \
      that by themselves, too, once a day. Exit status: 0 if all logs are whole now; 2 if one is not; 5 if a node \
      does not answer.
      """)

  @OptionGroup var group: GroupOptions

  func run() throws {
    try exiting {
      let access = try AdminClient(group)
      var output = Output.standard
      var isWhole = true
      for node in 0..<access.count {
        let name = access.name(of: node)
        let reply = try blocking { () async throws(ClientError) in
          try await access.send(["RAFT", "SCRUB"], to: node, patience: nil)
        }
        guard case .array(let counts) = reply, counts.count == 2,
          case .integer(let segments) = counts[0], case .integer(let healed) = counts[1]
        else {
          isWhole = false
          try output.line("\(name)  \(reply.reason)")
          try output.flush()
          continue
        }
        let found =
          healed == 0 ? "nothing is damaged" : "files that were damaged and are mended: \(healed)"
        try output.line(
          "\(name)  \(TextFormat.count(Int(segments), "segment", "segments")): \(found)")
        try output.flush()
      }
      return isWhole ? .clean : .damaged
    }
  }
}

extension Reply {
  fileprivate var reason: String {
    if case .error(let reason) = self { reason } else { "this is no node of raftlog" }
  }
}
