import ArgumentParser
import Configuration
import RaftClusterTools
import RaftLog
import RaftLogToolSupport
import RaftTransport

/// The `raftlog status` command.
struct StatusCommand: RaftlogCommand {
  static let configuration = CommandConfiguration(
    commandName: "status",
    abstract: "Shows the status of each node in a cluster.",
    discussion: """
      Columns:
        READY        "no" if the node cannot serve requests, as in /readyz
        FIRST, LAST  the first and last index in the node's log
        COMMIT       the highest index that the node knows to be committed
        APPLIED      the highest index applied to the state machine
        INTACT       "no" if the node may have lost acknowledged entries, or lacks
                     some that its snapshot needs, until it has caught up
        LAG          the highest LAST of all listed nodes minus this node's LAST

      The reasons why nodes are not ready, full memory or disks, unresponsive members, and damaged \
      files with the state of their repair are listed below the table. So are the restore points \
      and the lag of the archive, if the nodes have one.

      FIRST, LAST and APPLIED are omitted as needed to fit the terminal. Without a terminal, the \
      width is $COLUMNS or 80. Scripts should use the RAFT STATUS command.

      If the leader is not in --at, it is contacted at the client address that it advertises.

      The exit status is 2 if a node has unrepairable entries or `raftlog scrub` found replicas \
      that differ, 4 if the nodes are in different clusters or have applied different entries, 5 if \
      none of them is a ready leader, 1 if a listed node is unreachable, not ready or cannot \
      archive, and 0 otherwise.
      """)

  @OptionGroup var connection: ConnectionOptions

  @Flag(help: "Refresh every second until interrupted.")
  var watch = false

  func execute() throws -> ExitStatus {
    let client = try AdminClient(connection)
    let terminal = Terminal.output
    while true {
      let nodes = blocking { await client.fetchStatuses() }
      let table = StatusTable(nodes)
      // Clear the screen in the same write as the table, to avoid flicker.
      let clearScreen = watch && terminal.isTerminal ? "\u{1B}[H\u{1B}[J" : ""
      try StandardOutput.line(clearScreen + table.lines(terminal).joined(separator: "\n"))
      guard watch else { return table.exitStatus }
      Pause.milliseconds(1000)
    }
  }
}
