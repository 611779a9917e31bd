import ArgumentParser
import RaftLog
import RaftLogToolSupport

/// Generates client load for fault-injection tests and checks the resulting history.
struct Workload: ParsableCommand {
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
    // Block the signals before any other thread starts, so that all threads inherit the mask.
    let signals = SignalSet.termination
    signals.block()
    let workload = ClientWorkload(keyPrefix: name, addresses: Self.addresses(at))
    let count = clients
    // The parent process waits for this line before it sends a signal.
    var output = Output.standard
    try output.line("running \(count) clients against \(at)")
    try output.flush()
    let task = Task.detached { await workload.run(clients: count) }
    _ = signals.wait()
    // A second signal terminates the process immediately.
    signals.unblock()
    workload.stop()
    var history = blocking { await task.value }
    let pause = history.longestPause
    let finalAddresses = Self.addresses(verifyAt ?? at)
    let (streams, finalReads) = blocking { await workload.readFinalState(from: finalAddresses) }
    history.operations += finalReads
    if let violation = history.firstViolation(in: streams) {
      print(violation)
      throw ExitCode(1)
    }
    print(
      "\(history.operations.count) operations are linearizable (\(history.unknownOutcomeCount) with an "
        + "unknown outcome); \(history.acknowledgedEntries.count) entries verified on "
        + "\(finalAddresses.count) nodes; unavailable for up to \(pause / 1_000_000) ms"
    )
  }
}
