// logbench cluster: what a group of three answers a second, beside the device, the ceiling and other programs.

import ArgumentParser
import LogStorage
import RaftLogToolSupport

struct Cluster: ParsableCommand {
  enum Kind: String, ExpressibleByArgument, CaseIterable {
    case embedded, daemons
  }

  static let configuration = CommandConfiguration(
    abstract: "Appends to a group of three nodes on this machine, beside what it can do at most.",
    discussion: """
      “embedded” are three nodes within this program, and tasks that append; “daemons” are three processes \
      of raftlog, and clients that set keys over the protocol of Redis. Each waits for its answer before it \
      goes on. Slices of the group, of the device, of the ceiling and of the programs beside it take turns.

      A program beside it is given as NAME=COMMAND, once for each. In its words {clients}, {seconds}, \
      {bytes} and {dir} are replaced, and it prints ops/s=NUMBER, and p50=NUMBERus, p99=NUMBERus and \
      p999=NUMBERus (or ms) if it knows them:

        logbench cluster --peer 'libraft=lraft {dir} {clients} {seconds} {bytes}'
      """)

  @Argument(help: "Where the nodes live: embedded or daemons.")
  var kind = Kind.embedded

  @Option(help: "How many clients there are, a cell for each number.")
  var clients = ClientCounts([1, 16, 64, 256])

  @Option(help: "Commands that a client of daemons sends together.")
  var pipeline = 1

  @Option(help: "Bytes of an entry's payload, or of a key's value.")
  var bytes = 256

  @Option(help: "Seconds of each slice.")
  var seconds = 2.0

  @Option(help: "Slices of each in a cell.")
  var rounds = 5

  @Option(
    name: [.customLong("peer"), .customLong("beside")],
    help:
      "Another program that is measured in the same run: NAME=COMMAND. One that fails has three tries."
  )
  var peers: [ExternalBenchmark] = []

  @Flag(help: "Measure the ceiling with as much work for an answer as the group has, too.")
  var burdened = false

  @OptionGroup var work: WorkOptions

  func validate() throws {
    guard (1...1000).contains(pipeline), pipeline == 1 || kind == .daemons else {
      throw ValidationError("--pipeline takes 1 to 1000, and is for daemons.")
    }
    guard (1...1 << 20).contains(bytes) else {
      throw ValidationError("--bytes takes 1 to \(1 << 20).")
    }
    let together = (clients.values.max() ?? 1) * pipeline * bytes
    guard together <= 256 << 20 else {
      throw ValidationError(
        "--clients, --pipeline and --bytes have \(TextFormat.bytes(together)) under way at once, and "
          + "\(TextFormat.bytes(256 << 20)) are the most: lower one of them.")
    }
    guard seconds > 0, seconds <= 600, (1...1000).contains(rounds) else {
      throw ValidationError("--seconds takes more than 0, up to 600; --rounds 1 to 1000.")
    }
  }

  func run() throws {
    try work.run { workspace in
      var report = Report(json: work.json, format: "logbench.cluster/1", legend: Self.legend)
      let before = workspace.machineTime
      let bench = ClusterBench(
        workspace: workspace, ceiling: ReplicationBaseline(overSockets: kind == .daemons),
        load: Load(bytes: bytes, pipeline: pipeline), seconds: seconds, rounds: rounds,
        peers: peers,
        isBurdened: burdened)
      switch kind {
      case .embedded: try bench.run(clients.values, &report) { try EmbeddedGroup(in: $0) }
      case .daemons: try bench.run(clients.values, &report) { try DaemonGroup(in: $0) }
      }
      try report.finish(workspace.machineTime.use(since: before))
    }
  }

  private static let legend = """
    device: syncs a second of 4 KiB, the better of buffered and O_DIRECT, from one thread
    ceiling: a program in C that replicates among three, with group commit and a quorum, and does nothing else
    burdened: the same, which uses as much processor time for an answer as the group does
    CPU: processor time of an answer, on all nodes
    ratio: answers of the group to those of that line, the median of the rounds' ratios
    """
}

/// Numbers between commas, each of 1 to 10,000.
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

/// What each client does.
struct Load {
  let bytes: Int
  /// Commands that it sends together.
  var pipeline = 1
  /// True if it reads its key, and does not set it.
  var reads = false
}
