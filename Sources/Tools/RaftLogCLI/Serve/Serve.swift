import ArgumentParser
import Logging
import RESPServer
import RaftLogToolSupport
import RaftNode
import RaftTransport

/// The `raftlog serve` command.
struct Serve: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Runs one node of a Raft cluster.",
    discussion: """
      With only --data, the node runs alone and serves Redis clients on 127.0.0.1:6379.

      For a cluster, start each node with its own --id and --data, and the same --peers. To \
      bootstrap a new cluster, all nodes must be running at the same time. After that, a majority \
      is enough. Use --client to serve Redis clients.

      With --stdin, the node runs `XADD stdin * line TEXT` for each line of standard input, even \
      if it is not the leader. For each line, in order, it prints the ID of the committed record, \
      `unknown` if the line may or may not have been committed, or `error:` and the error reply. \
      A line waits while there is no leader or no disk space. The node keeps running after the \
      input ends.

      On SIGINT, SIGTERM or SIGHUP, the node sends pending replies, transfers leadership, closes \
      the log and exits with status 0. A second signal terminates it immediately.

      Every option that takes a value can also be set in the environment or the --config file, for \
      example as RAFTLOG_ID=1 or RAFTLOG_TLS_CERT=node.pem. The command line overrides the \
      environment, which overrides the file.
      """)

  @OptionGroup var options: ServeOptions

  @Flag(help: "Append each line of standard input to the stream `stdin` and print its ID.")
  var stdin = false

  func run() throws {
    var log = ServeLog()
    try runCommand {
      let memory = MemoryPlan()
      let input = try StandardInput()
      // Install the handler before any other thread starts, so that all threads inherit the signal
      // mask.
      let interrupts = InterruptHandler(stopping: input)
      let sources = try SettingsReader(options)
      log = try ServeLog(sources)
      var settings = try ServeSettings(sources, memory: memory)
      settings.server?.limitClients(to: DescriptorBudget.current.clients)
      let logger = log.makeLogger()
      for name in SettingsReader.unknownVariables {
        logger.warning("ignoring unknown environment variable", metadata: ["name": "\(name)"])
      }
      let session = try ServeSession(settings, input, logger, proposesInput: stdin)
      try session.run(interrupts)
      return .clean
    } reportingWith: {
      log.writeFatalError($0)
    }
  }
}
