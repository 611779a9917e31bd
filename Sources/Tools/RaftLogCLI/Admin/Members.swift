import ArgumentParser
import LogFormat
import RESPServer
import RaftLog
import RaftLogToolSupport

/// The `raftlog members` command and its subcommands.
struct Members: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Lists or changes the members of a cluster.",
    discussion: """
      Start a new node with `raftlog serve --join` before adding it. The node becomes a learner \
      first, and a voter once it has caught up. --at needs only one running member.

      Exit status:
         0  success
         2  a remaining voter has corruption that it could not repair
         4  the addresses belong to different clusters, or to diverged copies
         5  the leader is unavailable, access was denied, or the outcome of the
            change is unknown
        65  the leader rejected the change
      """,
    subcommands: [List.self, Add.self, Replace.self, Promote.self, Remove.self],
    defaultSubcommand: List.self)

  struct List: RaftlogCommand {
    static let configuration = CommandConfiguration(abstract: "Lists the members.")

    @OptionGroup var connection: ConnectionOptions

    func execute() throws -> ExitStatus {
      let members = try MembershipSession(connection).members()
      var rows = [["NODE", "ADDRESS", "SUFFRAGE", "LAG", "CLIENT"]]
      for (id, fields) in members {
        let lag = fields["responsive"] == "no" ? "not responding" : fields["lag"] ?? "leader"
        let cells = ["\(id)", fields["address"], fields["suffrage"], lag, fields["client"]]
        rows.append(cells.map { $0 ?? "-" })
      }
      let widths = rows[0].indices.map { column in rows.map { $0[column].count }.max() ?? 0 }
      var output = Output.standard
      for row in rows {
        try output.line(
          zip(row, widths).map { $0.padded($1) }.joined(separator: "  ").withoutTrailingSpaces)
      }
      try output.flush()
      return .clean
    }
  }

  struct Add: RaftlogCommand {
    static let configuration = CommandConfiguration(
      abstract: "Adds a node and, without --learner, waits until it is a voter.")

    @Argument(help: "The new node's ID and peer address, as ID=HOST:PORT.", transform: parsePeer)
    var node: PeerAddress

    @Flag(help: "Add the node as a learner, which replicates the log but does not vote.")
    var learner = false

    @OptionGroup var connection: ConnectionOptions

    func execute() throws -> ExitStatus {
      let session = try MembershipSession(connection)
      let command = ["RAFT", "ADD", "\(node.id)", node.address] + (learner ? ["LEARNER"] : [])
      try session.submit(command)
      if !learner { try session.wait(for: node.id, until: .voterUnlessLearner) }
      return .clean
    }
  }

  struct Replace: RaftlogCommand {
    static let configuration = CommandConfiguration(
      abstract: "Replaces a member with a new node and waits for completion.",
      discussion: "A learner is replaced with a learner, and any other member with a voter.")

    @Argument(help: "The ID of the member to remove.")
    var old: NodeID

    @Argument(help: "The new node, as ID=HOST:PORT. It needs a new ID.", transform: parsePeer)
    var node: PeerAddress

    @OptionGroup var connection: ConnectionOptions

    func execute() throws -> ExitStatus {
      let session = try MembershipSession(connection)
      let members = try session.members()
      let voters = members.filter { $0.fields["suffrage"] == "voter" }.map(\.id)
      let isLearner = members.contains { $0.id == old && $0.fields["suffrage"] == "learner" }
      // A sole voter's successor will have the only copy, so it must be a member to be scrubbed.
      if node.id != old, isLearner || voters == [old] {
        try session.submit(["RAFT", "ADD", "\(node.id)", node.address, "LEARNER"])
        try session.wait(for: node.id, until: .caughtUp)
        if isLearner {
          try session.scrubVoters(beforeRemoving: old)
          try session.submit(["RAFT", "REMOVE", "\(old)"])
          return .clean
        }
      }
      try session.scrubVoters(beforeRemoving: old, for: node.id)
      try session.submit(["RAFT", "REPLACE", "\(old)", "\(node.id)", node.address])
      try session.wait(for: node.id, until: .voter, replacing: old)
      return .clean
    }
  }

  struct Promote: RaftlogCommand {
    static let configuration = CommandConfiguration(
      abstract: "Promotes a learner to voter and waits for completion.")

    @Argument(help: "The learner's ID.")
    var id: NodeID

    @OptionGroup var connection: ConnectionOptions

    func execute() throws -> ExitStatus {
      let session = try MembershipSession(connection)
      try session.submit(["RAFT", "PROMOTE", "\(id)"])
      try session.wait(for: id, until: .voter)
      return .clean
    }
  }

  struct Remove: RaftlogCommand {
    static let configuration = CommandConfiguration(
      abstract: "Removes a member from the cluster. Stop its process afterwards.",
      discussion: "The other reachable voters scrub their logs first.")

    @Argument(help: "The member's ID.")
    var id: NodeID

    @OptionGroup var connection: ConnectionOptions

    func execute() throws -> ExitStatus {
      let session = try MembershipSession(connection)
      try session.scrubVoters(beforeRemoving: id)
      try session.submit(["RAFT", "REMOVE", "\(id)"])
      return .clean
    }
  }
}

private func parsePeer(_ text: String) throws -> PeerAddress {
  guard let peer = PeerAddress(text) else {
    throw ValidationError("expected ID=HOST:PORT, such as 4=10.0.0.4:7001.")
  }
  return peer
}
