import ArgumentParser
import CLogPOSIX
import RaftLog
import RaftLogToolSupport
import RaftSimulation
import RaftTransport
import SystemPackage

/// Generates client load for fault-injection tests and checks the resulting history.
struct WorkloadCommand: ParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "workload",
    abstract: "Runs clients against a live cluster and checks that the history is linearizable.",
    discussion: """
      Clients send GET, SET, GETSET and INCR for a few shared keys and append to a stream, \
      switching nodes from time to time. On SIGINT or SIGTERM, the clients stop and the final \
      state is read from every node. The history, including those reads, must be linearizable. \
      Each acknowledged entry must appear exactly once in every node's stream.
      """)

  @Option(help: "The nodes' client addresses, as a comma-separated list of HOST:PORT.")
  var at: String

  @Option(help: "The addresses to read the final state from. (default: the value of --at)")
  var verifyAt: String?

  @Option(help: "The key prefix. No other client may use keys with this prefix.")
  var name = "clients"

  @Option(help: "The number of concurrent clients.")
  var clients = 8

  @Option(
    help: "The longest random pause between a client's requests, such as 50ms. (default: none)",
    transform: Self.duration)
  var pause: Duration?

  @Option(help: "How long a client waits for a reply. (default: 5s)", transform: Self.duration)
  var timeout: Duration?

  @Option(help: "Use TLS, and verify the nodes with this CA certificate (PEM).")
  var tlsCa: String?

  @Option(name: .customLong("history"), help: "Write the history to this file, as text.")
  var historyFile: String?

  private static func duration(_ text: String) throws -> Duration {
    guard let span = TimeSpan(text), span.duration <= .seconds(3600) else {
      throw ValidationError("expected a duration between 1ms and 1h.")
    }
    return span.duration
  }

  /// Writes one line for each operation, numbered as in the report of a violation.
  private func save(_ history: ClientHistory) throws {
    guard let historyFile else { return }
    let file = try FileDescriptor.open(
      FilePath(historyFile), .writeOnly, options: [.create, .truncate],
      permissions: [.ownerReadWrite, .groupRead, .otherRead])
    defer { try? file.close() }
    var output = Output(file, name: historyFile)
    for (number, operation) in history.operations.enumerated() {
      let result = operation.output.map { "\(operation.end) \($0)" } ?? "- unknown"
      try output.line("\(number) \(operation.key) \(operation.input) \(operation.begin) \(result)")
    }
    for entry in history.acknowledgedEntries { try output.line("appended \(entry)") }
    try output.flush()
  }

  private static func addresses(_ text: String) -> [ClientWorkload.Address] {
    text.split(separator: ",").compactMap { PeerAddress.hostAndPort($0) }
  }

  func validate() throws {
    guard !Self.addresses(at).isEmpty, !Self.addresses(verifyAt ?? at).isEmpty else {
      throw ValidationError("--at and --verify-at must be comma-separated lists of HOST:PORT.")
    }
    guard clients > 0 else { throw ValidationError("--clients must be at least 1.") }
  }

  func run() throws {
    StandardStreams.prepare()
    // Each client needs a socket, and the default limit on open files is low.
    _ = raftlog_raise_descriptor_limit()
    // Block the signals before any other thread starts, so that all threads inherit the mask.
    let signals = SignalSet.termination
    signals.block()
    let workload = ClientWorkload(
      keyPrefix: name, addresses: Self.addresses(at),
      tls: try tlsCa.map { try ClientTLS(authority: $0) }, requestTimeout: timeout ?? .seconds(5),
      pauseMax: pause)
    let count = clients
    // The parent process waits for this line before it sends a signal.
    try StandardOutput.line("running \(count) clients against \(at)")
    let task = Task.detached { await workload.run(clients: count) }
    _ = signals.wait()
    // A second signal terminates the process immediately.
    signals.unblock()
    workload.stop()
    var history = blocking { await task.value }
    // Save the history now, because reading the final state blocks while a node is down.
    try save(history)
    let outage = history.longestPause
    let finalAddresses = Self.addresses(verifyAt ?? at)
    let (streams, finalReads) = blocking { await workload.readFinalState(from: finalAddresses) }
    history.operations += finalReads
    try save(history)
    if let violation = history.firstViolation(in: streams) {
      print(violation)
      throw ExitCode(1)
    }
    print(
      "\(history.operations.count) operations are linearizable (\(history.unknownOutcomeCount) with an "
        + "unknown outcome); \(history.acknowledgedEntries.count) entries verified on "
        + "\(finalAddresses.count) nodes; unavailable for up to \(outage / 1_000_000) ms"
    )
  }
}
