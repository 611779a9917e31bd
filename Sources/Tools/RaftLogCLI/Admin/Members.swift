// raftlog members: who belongs to a group, and who comes and goes.

import ArgumentParser
import LogFormat
import RaftLog
import RaftLogToolSupport

struct Members: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Shows the members of a group, adds, replaces and removes them.",
    discussion: """
      Start a new node with `raftlog serve --join` first. It is a member as soon as it was added, and votes \
      once it has the log; the command waits for that. Exit status: 0 if it was done; 5 if nobody leads, \
      or nobody can say whether it was done; 65 if it cannot be done, with the reason.
      """,
    subcommands: [List.self, Add.self, Replace.self, Promote.self, Remove.self],
    defaultSubcommand: List.self)

  struct List: ParsableCommand {
    static let configuration = CommandConfiguration(abstract: "Shows the members.")

    @OptionGroup var group: GroupOptions

    func run() throws {
      try exiting {
        let members = try MembershipSession(group).members()
        let rows = [["NODE", "ADDRESS", "SUFFRAGE", "BEHIND"]] + members.map(\.row)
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
  }

  struct Add: ParsableCommand {
    static let configuration = CommandConfiguration(
      abstract: "Adds a node, and waits until it votes.")

    @Argument(help: "The node: ID=HOST:PORT, where its peers reach it.", transform: peer)
    var node: PeerAddress

    @Flag(help: "It receives the log, and does not vote.")
    var learner = false

    @OptionGroup var group: GroupOptions

    func run() throws {
      try exiting {
        let session = try MembershipSession(group)
        let words = ["RAFT", "ADD", "\(node.id)", node.address] + (learner ? ["LEARNER"] : [])
        try session.change(words)
        if !learner { try session.waitUntilVotes(node.id) }
        return .clean
      }
    }
  }

  struct Replace: ParsableCommand {
    static let configuration = CommandConfiguration(
      abstract: "Has a new node take the place of a member, and waits until it has.")

    @Argument(help: "The member that leaves: its ID.")
    var old: NodeID

    @Argument(help: "The node that comes: ID=HOST:PORT, with an ID of its own.", transform: peer)
    var node: PeerAddress

    @OptionGroup var group: GroupOptions

    func run() throws {
      try exiting {
        let session = try MembershipSession(group)
        try session.change(["RAFT", "REPLACE", "\(old)", "\(node.id)", node.address])
        try session.waitUntilVotes(node.id)
        return .clean
      }
    }
  }

  struct Promote: ParsableCommand {
    static let configuration = CommandConfiguration(
      abstract: "Has a learner vote, and waits until it does.")

    @Argument(help: "The learner's ID.")
    var id: NodeID

    @OptionGroup var group: GroupOptions

    func run() throws {
      try exiting {
        let session = try MembershipSession(group)
        try session.change(["RAFT", "PROMOTE", "\(id)"])
        try session.waitUntilVotes(id)
        return .clean
      }
    }
  }

  struct Remove: ParsableCommand {
    static let configuration = CommandConfiguration(
      abstract: "Takes a member out of the group. Stop its node afterwards.")

    @Argument(help: "The member's ID.")
    var id: NodeID

    @OptionGroup var group: GroupOptions

    func run() throws {
      try exiting {
        try MembershipSession(group).change(["RAFT", "REMOVE", "\(id)"])
        return .clean
      }
    }
  }
}

private func peer(_ text: String) throws -> PeerAddress {
  guard let peer = PeerAddress(text) else {
    throw ValidationError("“\(text)” is no ID=HOST:PORT, such as 4=10.0.0.4:7001.")
  }
  return peer
}
