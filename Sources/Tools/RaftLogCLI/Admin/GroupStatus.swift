// raftlog status: how the nodes of a group stand, side by side.

import ArgumentParser
import Configuration
import NIOCore
import RESPCodec
import RaftClusterTools
import RaftLog
import RaftLogToolSupport
import RaftTransport

struct GroupStatus: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "status",
    abstract: "Shows how the nodes of a group stand.",
    discussion: """
      Asks each node over its --client address. Exit status: 0 if somebody leads; 5 if nobody does, or no \
      node answers.
      """)

  @OptionGroup var group: GroupOptions

  @Flag(help: "Show it again each second, until interrupted.")
  var watch = false

  func run() throws {
    try exiting {
      let access = try AdminClient(group)
      let terminal = Terminal.output
      while true {
        let nodes = blocking { await access.ask() }
        let table = GroupTable(nodes)
        var output = Output.standard
        // Home, and what is below goes: without a flicker.
        let start = watch && terminal.isTerminal ? "\u{1B}[H\u{1B}[J" : ""
        for (i, line) in table.lines(terminal).enumerated() {
          try output.line(i == 0 ? start + line : line)
        }
        try output.flush()
        guard watch else { return table.hasLeader ? .clean : .inputOutput }
        Pause.milliseconds(1000)
      }
    }
  }
}
