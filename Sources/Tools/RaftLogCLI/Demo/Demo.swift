import ArgumentParser
import LogIO
import LogInspection
import RaftClusterTools
import RaftLogToolSupport

/// The `raftlog demo` command.
struct Demo: RaftlogCommand {
  static let configuration = CommandConfiguration(
    abstract: "Starts a local cluster, kills its leader under load, and verifies the data.",
    discussion: """
      Concurrent clients append lines to a replicated stream. Halfway through, the leader is \
      killed with SIGKILL and restarted. The clients retry through sessions, so each line is \
      stored exactly once. The demo then reads the stream from every node and compares the logs.

      The exit status is 0 on success, and 2 if a line is lost, duplicated or changed.
      """)

  @Option(help: "The number of nodes, 1 to 9.")
  var nodes = 3

  @Option(help: "The number of lines to append. (default: all lines of --input, or 100000)")
  var entries: Int?

  @Option(
    help: "A file of lines (up to 1 MiB each), repeated as needed to reach --entries.",
    completion: .file())
  var input: String?

  @Flag(help: "Keep the data directories for inspection.")
  var keep = false

  @Flag(help: "Print the result as one JSON object.")
  var json = false

  func validate() throws {
    guard (1...9).contains(nodes) else { throw ValidationError("--nodes must be 1 to 9.") }
    if let entries, !(1...DemoInput.linesMax).contains(entries) {
      throw ValidationError("--entries must be 1 to \(DemoInput.linesMax).")
    }
  }

  func execute() throws -> ExitStatus {
    let lines = try DemoInput(path: input, count: entries)
    // Block the signals before any other thread starts, so that all threads inherit the mask.
    let signals = SignalSet.termination
    signals.block()
    let path = try DirectoryTree.makeTemporary("raftlog-demo")
    defer { if !keep { DirectoryTree.remove(path) } }
    let cluster = try LocalCluster(count: nodes, in: path)
    defer { cluster.killAll() }
    _ = BlockingThread.start {
      let signal = signals.wait()
      cluster.killAll()
      if !keep { DirectoryTree.remove(path) }
      Program.terminate(signal: signal)
    }
    if !json {
      try StandardOutput.line(
        "\(TextFormat.count(nodes, "node", "nodes")) on 127.0.0.1, in \(path)")
    }
    var report = try blocking { try await DemoRun(cluster, lines).run() }
    report.logDifference = try difference(in: cluster)
    try StandardOutput.line(json ? report.json : report.table)
    return report.isSuccess ? .clean : .corrupt
  }

  /// Shuts down all nodes and compares their logs. Returns the text to report for a mismatch or an
  /// unclean exit, or `nil` if the logs are equal.
  private func difference(in cluster: LocalCluster) throws -> String? {
    do {
      try cluster.stop()
    } catch let error as LocalCluster.UncleanExit {
      return error.description
    }
    for node in 1...cluster.count where node > 1 {
      let outcome = InspectionProgram.run([
        "diff", cluster.directory(of: 1), cluster.directory(of: node),
      ])
      guard outcome.status == 0 else {
        return "differ:\n" + String(decoding: outcome.output + outcome.errors, as: UTF8.self)
      }
    }
    return nil
  }
}
