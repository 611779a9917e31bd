import ArgumentParser

/// The unparsed options of `raftlog serve`. `ServeSettings` validates them after merging in the
/// environment and the configuration file.
struct ServeOptions: ParsableArguments {
  @Option(help: "This node's ID, a positive integer. Required with --peers.")
  var id: String?

  @Option(
    help: .init("This node's data directory. Required.", valueName: "directory"),
    completion: .directory)
  var data: String?

  @Option(
    help: .init(
      """
      The name of the cluster, which a new data directory stores. The node refuses a directory or \
      a peer with any other name. (default: none)
      """, valueName: "name"))
  var clusterName: String?

  @Option(
    help: .init(
      "The IDs and peer addresses of all nodes, including this node. (default: a single node)",
      valueName: "id=host:port,..."))
  var peers: String?

  @Option(
    help: .init(
      """
      Accept connections from peers on this address, such as 0.0.0.0:7001 behind NAT. (default: \
      this node's address in --peers)
      """, valueName: "host:port"))
  var listen: String?

  @Option(
    help: .init(
      """
      Join an existing cluster through the peer address of one or more members. List only this \
      node in --peers, then run `raftlog members add`.
      """, valueName: "host:port,..."))
  var join: String?

  @Option(
    help: .init(
      "Serve Redis clients on this address. (default: 127.0.0.1:6379 without --peers)",
      valueName: "host:port"))
  var client: String?

  @Option(
    help: .init(
      """
      The address at which clients reach this node. (default: --client, with the host from \
      --peers in place of a wildcard)
      """, valueName: "host:port"))
  var advertiseClient: String?

  @Option(
    help: .init(
      """
      The service name that Redis Sentinel clients ask for. Use the same name on all nodes. \
      (default: raftlog)
      """, valueName: "name"))
  var sentinelName: String?

  @Option(
    help: .init(
      "How long a command waits for a leader before it fails with CLUSTERDOWN. (default: 3s)",
      valueName: "duration"))
  var leaderTimeout: String?

  @Option(
    help: .init(
      """
      The shortest time without a message from the leader before a node starts an election. The \
      cluster raises it to fit the measured round trips. (default: 150ms)
      """, valueName: "duration"))
  var electionTimeout: String?

  @Option(
    help: .init(
      """
      The interval between the leader's heartbeats, at most half of --election-timeout. \
      (default: a fifth of --election-timeout)
      """, valueName: "duration"))
  var heartbeatInterval: String?

  @Option(
    help: .init(
      """
      The maximum size of the log on disk, such as 256MB, excluding snapshots. While the log is \
      full, deletions succeed and other writes fail with MISCONF. (default: no limit)
      """, valueName: "size"))
  var logMax: String?

  @Option(
    help: .init(
      """
      The size of the keyspace above which commands that add data fail with OOM, or 0 for no \
      limit. The lowest value among the voters applies. (default: about a third of the memory that \
      the process may use)
      """, valueName: "size"))
  var maxmemory: String?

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
      limit. Unless space is short, the log also keeps the entries after the previous \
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
      Archive committed entries and snapshots continuously, for `raftlog restore`. Use a directory \
      that all nodes share, or s3://BUCKET/PREFIX. (default: no archive)
      """, valueName: "url"), completion: .directory)
  var archive: String?

  @Option(
    help: .init("The time between uploads to --archive. (default: 10s)", valueName: "duration"))
  var archiveEvery: String?

  @Option(
    help: .init(
      """
      How far back --archive stays restorable. Older data is deleted. Use `off` to delete nothing. \
      (default: 7d)
      """, valueName: "duration"))
  var archiveRetention: String?

  @Option(
    help: .init(
      """
      The size of the log that the node keeps while --archive lacks it. Beyond this size, the log \
      is compacted and the archive has a gap. (default: 1GiB)
      """, valueName: "size"))
  var archiveBacklogMax: String?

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
      """
      Allow membership changes and other administrative commands only after `AUTH admin PASSWORD`. \
      Prefer the --config file.
      """, valueName: "password"))
  var adminPassword: String?

  @Option(
    help: .init(
      "This node's certificate (PEM). Enables TLS for peers and clients.", valueName: "file"),
    completion: .file())
  var tlsCert: String?

  @Option(
    help: .init("The private key for --tls-cert (PEM).", valueName: "file"), completion: .file())
  var tlsKey: String?

  @Option(
    help: .init("The CA certificate that signs all node certificates (PEM).", valueName: "file"),
    completion: .file())
  var tlsCa: String?

  @Option(
    help: .init(
      """
      Require clients to present a certificate of this CA or of --tls-ca (PEM). Certificates of \
      this CA cannot act as peers.
      """, valueName: "file"), completion: .file())
  var tlsClientCa: String?

  @Flag(
    help: """
      Allow addresses other than loopback without TLS or --requirepass. Anyone who can reach them \
      controls the cluster. Same as RAFTLOG_INSECURE=1.
      """)
  var insecure = false

  @Option(
    help: .init(
      "The lowest level to log: trace, debug, info, notice, warning, error or critical. (default: info)",
      valueName: "level"),
    completion: .list(["trace", "debug", "info", "notice", "warning", "error", "critical"]))
  var logLevel: String?

  @Option(
    help: .init("The format of log messages. (default: text)", valueName: "text|json"),
    completion: .list(["text", "json"]))
  var logFormat: String?

  @Option(
    help: .init("A file of settings, one RAFTLOG_NAME=value per line.", valueName: "file"),
    completion: .file())
  var config: String?

  /// The settings that were specified on the command line.
  var specifiedValues: [(name: String, value: String)] {
    settings.compactMap { name, option in option.wrappedValue.map { (name, $0) } }
      + (insecure ? [("insecure", "1")] : [])
  }

  /// The names of all options except `config`.
  static let names = ServeOptions().settings.map(\.name) + ["insecure"]

  /// The options except `config`, under their command-line names, such as `tls-ca` for `tlsCa`.
  private var settings: [(name: String, option: Option<String?>)] {
    Mirror(reflecting: self).children.compactMap { label, value in
      guard let label, label != "_config", let option = value as? Option<String?> else {
        return nil
      }
      let name = label.dropFirst().map { $0.isUppercase ? "-\($0.lowercased())" : "\($0)" }
      return (name.joined(), option)
    }
  }
}
