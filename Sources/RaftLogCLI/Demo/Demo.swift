// raftlog demo: a group of nodes loses its leader in the middle of its work, and nothing else.

import ArgumentParser
import LocalGroup
import LogInspection
import ProgramSupport
import StorageIO

struct Demo: ParsableCommand {
  static let configuration = CommandConfiguration(
    abstract:
      "Starts a group of nodes on this machine, kills their leader, and counts what was lost.",
    discussion: """
      Lines go into a stream that all nodes hold, through clients on all of them. In the middle the leader \
      is killed with SIGKILL, and started again. In the end each line that was acknowledged has to be on \
      every node, and the logs have to be equal. Exit status: 0 if nothing was lost; 2 if something was.
      """)

  @Option(help: "How many nodes.")
  var nodes = 3

  @Option(help: "How many lines go in.")
  var entries = 100_000

  @Option(help: "Take the lines from this file, again and again if it has fewer.")
  var input: String?

  @Flag(help: "Leave the nodes' directories, to be looked at.")
  var keep = false

  func validate() throws {
    guard (1...9).contains(nodes) else { throw ValidationError("--nodes takes 1 to 9.") }
    guard entries > 0 else { throw ValidationError("--entries takes 1 or more.") }
  }

  func run() throws {
    try exiting {
      // Before there are other threads.
      let signals = SignalSet.ending
      signals.block()
      let lines = try DemoLines(input, count: entries)
      let path = try DirectoryTree.makeTemporary("raftlog-demo")
      defer { if !keep { DirectoryTree.remove(path) } }
      let group = try LocalGroup(count: nodes, in: path)
      defer { group.end() }
      _ = BlockingThread.start {
        let signal = signals.wait()
        group.end()
        if !keep { DirectoryTree.remove(path) }
        Program.end(by: signal)
      }
      print("\(nodes) nodes on 127.0.0.1, in \(path)")
      let report = try blocking { try await DemoRun(group, lines).report() }
      let difference = try difference(in: group)
      for line in report.lines { print(line) }
      print("logs                \(difference ?? "equal on all nodes, says walinspect diff")")
      return report.isWhole && difference == nil ? .clean : .damaged
    }
  }

  /// Asks all nodes to end, and compares what they leave; nil if there is nothing to say.
  private func difference(in group: LocalGroup) throws -> String? {
    if let complaint = try group.stop() { return complaint }
    for node in 1...group.count where node > 1 {
      let outcome = InspectionProgram.run([
        "diff", group.directory(of: 1), group.directory(of: node),
      ])
      guard outcome.status == 0 else {
        return "differ:\n" + String(decoding: outcome.output + outcome.errors, as: UTF8.self)
      }
    }
    return nil
  }
}

/// What goes in: lines of a file, or made up.
struct DemoLines: Sendable {
  let count: Int
  private let lines: [String]

  init(_ path: String?, count: Int) throws {
    self.count = count
    guard let path else {
      lines = []
      return
    }
    do {
      lines = try TextFile.read(path).split(
        omittingEmptySubsequences: false, whereSeparator: \.isNewline
      )
      .map(String.init)
    } catch {
      throw Failure(.badInput, "--input: \(path) cannot be read: \(error)")
    }
  }

  subscript(number: Int) -> String {
    lines.isEmpty ? "line \(number) of the demo" : lines[number % lines.count]
  }
}
