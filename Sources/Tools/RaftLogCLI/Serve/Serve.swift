import ArgumentParser
import Logging
import RESPServer
import RaftLogToolSupport
import RaftNode

/// The `raftlog serve` command.
struct Serve: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Runs one node of a Raft cluster.",
    discussion: """
      Start each node with its own --id and --data, and the same --peers. To bootstrap a new \
      cluster, all nodes must be running at the same time. After that, a majority is enough. Use \
      --client to serve Redis clients.

      With --stdin, the node proposes each line of standard input, even if it is not the leader. \
      For each line, in order, it prints the committed index, or `unknown` if the line may or may \
      not have been committed. The node keeps running after the input ends. Snapshots do not \
      contain these lines, so proposing a line disables automatic snapshots. After a manual \
      snapshot, compaction can delete the lines permanently.

      On SIGINT, SIGTERM or SIGHUP, the node sends pending replies, transfers leadership, closes \
      the log and exits with status 0. A second signal terminates it immediately.

      Every option that takes a value can also be set in the environment or the --config file, for \
      example as RAFTLOG_ID=1 or RAFTLOG_TLS_CERT=node.pem. The command line overrides the \
      environment, which overrides the file.
      """)

  @OptionGroup var options: ServeOptions

  @Flag(help: "Propose each line of standard input and print its index.")
  var stdin = false

  func run() throws {
    try runCommand {
      let input = try StandardInput()
      // Install the handler before any other thread starts, so that all threads inherit the signal
      // mask.
      _ = InterruptHandler(stopping: input)
      var settings = try ServeSettings(options)
      try RecoverQuorum.checkForInterruptedRecovery(at: settings.path)
      let clientsMax = DescriptorLimit.raise()
      settings.server?.limitClients(to: clientsMax)
      let session = try ServeSession(settings, input, proposesInput: stdin)
      try session.run()
      return .clean
    }
  }
}

/// The unparsed options of `raftlog serve`. `ServeSettings` validates them after merging in the
/// environment and the configuration file.
struct ServeOptions: ParsableArguments {
  @Option(help: "This node's ID, a positive integer. Required.")
  var id: String?

  @Option(help: .init("This node's data directory. Required.", valueName: "directory"))
  var data: String?

  @Option(
    help: .init(
      "The IDs and peer addresses of all nodes, including this node. Required.",
      valueName: "id=host:port,..."))
  var peers: String?

  @Option(
    help: .init(
      """
      Join an existing cluster through the peer address of one or more members. List only this \
      node in --peers, then run `raftlog members add`.
      """, valueName: "host:port,..."))
  var join: String?

  @Option(help: .init("Serve Redis clients on this address.", valueName: "host:port"))
  var client: String?

  @Option(
    help: .init(
      "How long a command waits for a leader before it fails with CLUSTERDOWN. (default: 3s)",
      valueName: "duration"))
  var leaderTimeout: String?

  @Option(
    help: .init(
      """
      The maximum size of the log on disk, such as 256MB, excluding snapshots. While the leader's \
      log is full, writes that it has already accepted wait, and new writes fail with MISCONF \
      after --leader-timeout. (default: no limit)
      """, valueName: "size"))
  var logMax: String?

  @Option(
    help: .init(
      """
      Take a snapshot when the log has grown by this size or by the size of the last snapshot, \
      whichever is larger. Use `off` to disable. (default: 64MiB)
      """, valueName: "size"))
  var snapshotEvery: String?

  @Option(
    help: .init(
      "Also take a snapshot after this number of entries, such as 1000000.", valueName: "count"))
  var snapshotEntries: String?

  @Option(
    help: .init(
      """
      The number of entries that compaction retains for lagging followers, subject to a size \
      limit. More may remain, because the log also keeps the entries after the previous \
      snapshot, which is the fallback if the newest is corrupt. A follower that needs compacted \
      entries receives a snapshot. (default: 10000)
      """, valueName: "count"))
  var keepEntries: String?

  @Option(
    help: .init(
      """
      How often to check the log and the snapshots for corruption. Use `off` \
      to disable. (default: 24h)
      """, valueName: "duration"))
  var scrubEvery: String?

  @Option(
    help: .init(
      """
      Enable lease reads, which the leader serves without contacting a quorum. The value, such as \
      1%, is the maximum difference between the clock rates of any two nodes. Greater drift can \
      cause stale reads. Use the same value on all nodes. (default: no lease reads)
      """, valueName: "percent"))
  var clockDrift: String?

  @Option(
    help: .init(
      "Serve Prometheus metrics, health checks and a status page over HTTP on this address.",
      valueName: "host:port"))
  var metrics: String?

  @Option(
    help: .init(
      """
      Require clients to authenticate with this password. Other users can see command lines, so \
      prefer the --config file.
      """, valueName: "password"))
  var requirepass: String?

  @Option(
    help: .init(
      "This node's certificate (PEM). Enables TLS for peers and clients.", valueName: "file"))
  var tlsCert: String?

  @Option(help: .init("The private key for --tls-cert (PEM).", valueName: "file"))
  var tlsKey: String?

  @Option(
    help: .init("The CA certificate that signs all node certificates (PEM).", valueName: "file"))
  var tlsCa: String?

  @Option(help: .init("A file of settings, one RAFTLOG_NAME=value per line.", valueName: "file"))
  var config: String?

  /// The settings that were specified on the command line.
  var specifiedValues: [(name: String, value: String)] {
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

  /// The names of all options except `config`.
  static let names = [
    "id", "data", "peers", "join", "client", "leader-timeout", "metrics", "log-max",
    "snapshot-every", "snapshot-entries", "keep-entries", "scrub-every",
    "clock-drift", "requirepass", "tls-cert", "tls-key", "tls-ca",
  ]
}
