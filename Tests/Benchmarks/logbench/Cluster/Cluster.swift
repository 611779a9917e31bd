import ArgumentParser
import LogFormat
import RaftLogToolSupport

struct Cluster: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract: "Measures the write throughput and latency of a three-node cluster on this host.",
    discussion: """
      'embedded' runs the nodes in this process and appends from Swift tasks. 'daemons' runs three \
      raftlog processes and sends SET commands over the Redis protocol. Each client waits for a \
      reply before it sends its next request. Every round measures the cluster, the raw device \
      and a minimal replication baseline in turn.

      To include another program, pass --compare NAME=COMMAND. The placeholders {clients}, \
      {seconds}, {bytes} and {dir} in COMMAND are replaced with their values. The program must \
      print ops/s=NUMBER. It may also print p50=, p99= and p999= with a latency in us or ms.

        logbench cluster --compare 'libraft=lraft {dir} {clients} {seconds} {bytes}'
      """)

  @Argument(help: "How to run the nodes.")
  var kind = ClusterBenchmark.Kind.embedded

  @Option(help: "The client counts to measure, separated by commas.")
  var clients = ClientCounts([1, 16, 64, 256])

  @Option(help: "The number of commands that each client pipelines (daemons only).")
  var pipeline = 1

  @Option(
    help:
      "Send this many requests per second, and count latency from when each was due (daemons only)."
  )
  var rate: Int?

  @Flag(help: "Run the clients on the leader's task executor (embedded only).")
  var inline = false

  @Option(help: "The size of each payload or value, in bytes.")
  var bytes = 256

  @Option(help: "The duration of each sample, in seconds.")
  var seconds = 2.0

  @Option(help: "The number of samples per client count.")
  var rounds = 5

  @Option(
    name: .customLong("compare"),
    help: "A program to compare with, as NAME=COMMAND. Repeatable. A failed run is retried twice.")
  var externalBenchmarks: [ExternalBenchmark] = []

  @OptionGroup var common: CommonOptions

  func validate() throws {
    guard (1...1000).contains(pipeline), pipeline == 1 || kind == .daemons else {
      throw ValidationError(
        "--pipeline must be between 1 and 1000 for daemons, and 1 for embedded.")
    }
    guard rate.map({ $0 > 0 && kind == .daemons && pipeline == 1 }) ?? true else {
      throw ValidationError("--rate must be positive, and needs daemons without --pipeline.")
    }
    guard !inline || kind == .embedded else { throw ValidationError("--inline needs embedded.") }
    guard (1...1 << 20).contains(bytes) else {
      throw ValidationError("--bytes must be between 1 and \(1 << 20).")
    }
    let inFlightBytes = (clients.values.max() ?? 1) * pipeline * bytes
    guard inFlightBytes <= 256 << 20 else {
      throw ValidationError(
        "\(TextFormat.bytes(inFlightBytes)) would be in flight at once "
          + "(limit \(TextFormat.bytes(256 << 20))); reduce --clients, --pipeline or --bytes.")
    }
    try schedule.validate()
  }

  func run() throws {
    try common.report("logbench.cluster/1", legend: Self.legend) { workspace, report in
      let bench = ClusterBenchmark(
        workspace: workspace, kind: kind,
        load: ClientLoad(bytes: bytes, pipeline: pipeline, rate: rate, isInline: inline),
        schedule: schedule, externalBenchmarks: externalBenchmarks, includesBaseline: rate == nil)
      try bench.measure(clients.values) { result in
        for row in result.rows { try report.row(row) }
      }
    }
  }

  private var schedule: Schedule { Schedule(seconds: seconds, rounds: rounds) }

  private static let legend = """
    device: synced 4 KiB writes from one thread, buffered or O_DIRECT, whichever is faster
    baseline: a minimal C program that replicates to three nodes with group commit
    CPU: CPU time per operation, summed over all nodes
    ratio: raftlog's throughput divided by this row's, as the median of all rounds
    """
}

/// A comma-separated list of client counts, each between 1 and 10,000.
struct ClientCounts: ExpressibleByArgument {
  let values: [Int]

  init(_ values: [Int]) { self.values = values }

  init?(argument: String) {
    let parts = argument.split(separator: ",", omittingEmptySubsequences: false)
    values = parts.compactMap { Int($0) }.filter { (1...10_000).contains($0) }
    guard values.count == parts.count else { return nil }
  }

  var defaultValueDescription: String { values.map(String.init).joined(separator: ",") }
}

/// The requests that each client sends.
struct ClientLoad {
  /// The size of each payload or value.
  let bytes: Int
  /// The number of commands that a client sends before it waits for their replies.
  var pipeline = 1
  /// The requests per second of all clients, or `nil` if each follows the last reply at once.
  var rate: Int?
  var isInline = false
  /// Whether clients send `GET` instead of `SET`.
  var isReadOnly = false
  /// Generates the arguments of each command, which replaces `SET` or `GET`.
  var command: (@Sendable (inout SplitMix64) -> [[UInt8]])?
}
