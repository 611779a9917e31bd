// raftlog serve: a member of a group of nodes that hold the same log.

import ArgumentParser
import Logging
import RESPServer
import RaftLogToolSupport
import RaftNode

struct Serve: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Runs a node of a group that holds one log.",
    discussion: """
      Start each node with its own --id and --data and the same --peers. A new group is formed once all \
      of them were up at the same time; from then on a majority is enough. With --client any client of \
      Redis can speak to it. With --stdin each line of standard input is proposed, on whichever node, and \
      has a line of output, in order: its index once it is committed, or `unknown` where it may have been \
      or not. Lines are kept until somebody asks for a snapshot. At the end of the input the node goes on. SIGINT, SIGTERM and SIGHUP end it with status 0: \
      clients get their answers, a leader hands over, and the log is closed. A second one ends it at once.

      Every option can be set in the environment, and in a file that has lines such as RAFTLOG_ID=1 or \
      RAFTLOG_TLS_CERT=node.pem. The command line is asked first, then the environment, then the file.
      """)

  @OptionGroup var options: ServeOptions

  @Flag(help: "Propose the lines of standard input, and print their indices.")
  var stdin = false

  func run() throws {
    try exiting {
      let input = try StandardInput()
      // Before there are other threads.
      _ = Interruption(of: input)
      var settings = try ServeSettings(options)
      try RecoverQuorum.expectNoDraft(of: settings.path)
      let clientsMax = DescriptorLimit.raise()
      settings.server?.limitClients(to: clientsMax)
      let session = try ServeSession(settings, input, takesLines: stdin)
      try session.run()
      return .clean
    }
  }
}

/// What may also be said elsewhere, and is therefore not checked here.
struct ServeOptions: ParsableArguments {
  @Option(help: "This node's number, 1 or more.")
  var id: String?

  @Option(help: "The node's directory.")
  var data: String?

  @Option(help: "All nodes of the group, this one too: ID=HOST:PORT, with commas between them.")
  var peers: String?

  @Option(
    help:
      "Join a group that is there: HOST:PORT of any of its members, or several with commas between them. --peers names this node alone then, and `raftlog members add` makes it a member."
  )
  var join: String?

  @Option(help: "Serve clients of Redis on HOST:PORT.")
  var client: String?

  @Option(help: "How long a command waits for a leader before it fails with CLUSTERDOWN (3s).")
  var leaderTimeout: String?

  @Option(
    help: "The most that its log takes, such as 256MB. Clients wait where that is too little.")
  var logMax: String?

  @Option(help: "Take a snapshot when the log has grown by so much (64MiB), or never: off.")
  var snapshotEvery: String?

  @Option(help: "Take one after so many entries, too, such as 1000000.")
  var snapshotEntries: String?

  @Option(help: "Entries that stay for nodes that lag, and get a snapshot otherwise (10000).")
  var keepEntries: String?

  @Option(
    help:
      "Read all of the disk's log once in so much time (24h), to find what has rotted, or never: off."
  )
  var scrubEvery: String?

  @Option(
    help:
      "Have the leader answer reads without asking the others: no clock of a node gains or loses more than so much on another's (1%). The same on all nodes."
  )
  var clockDrift: String?

  @Option(help: "Show the node to browsers and to Prometheus on HOST:PORT.")
  var metrics: String?

  @Option(help: "What clients have to say first. Others can read a command line: use the file.")
  var requirepass: String?

  @Option(help: "This node's certificate (PEM): peers and clients are then spoken to with TLS.")
  var tlsCert: String?

  @Option(help: "Its key (PEM).")
  var tlsKey: String?

  @Option(help: "The certificate of whoever signed those of all nodes (PEM).")
  var tlsCa: String?

  @Option(help: "A file with more of these.")
  var config: String?

  /// What was given, by its name in the environment and in files.
  var given: [(name: String, value: String)] {
    [
      ("id", id), ("data", data), ("peers", peers), ("join", join), ("client", client),
      ("leader-timeout", leaderTimeout), ("metrics", metrics),
      ("log-max", logMax), ("snapshot-every", snapshotEvery),
      ("snapshot-entries", snapshotEntries), ("keep-entries", keepEntries),
      ("scrub-every", scrubEvery),
      ("clock-drift", clockDrift), ("requirepass", requirepass), ("tls-cert", tlsCert),
      ("tls-key", tlsKey), ("tls-ca", tlsCa),
    ].compactMap { name, value in value.map { (name, $0) } }
  }

  /// All names, `config` aside.
  static let names = [
    "id", "data", "peers", "join", "client", "leader-timeout", "metrics", "log-max",
    "snapshot-every", "snapshot-entries", "keep-entries", "scrub-every",
    "clock-drift", "requirepass", "tls-cert", "tls-key", "tls-ca",
  ]
}
