import ArgumentParser
import Foundation
import RaftClusterTools
import RaftLogToolSupport

/// The `logbench groups` command.
struct Groups: ParsableCommand {
  /// A running `GroupHostProcess`.
  private struct Host {
    let process = Process(), input = Pipe(), output = Pipe()
    var id: Int32 { process.processIdentifier }

    init(_ arguments: [String]) throws {
      process.executableURL = URL(fileURLWithPath: ChildProcess.sibling("logbench"))
      process.arguments = ["group-host-process"] + arguments
      (process.standardInput, process.standardOutput) = (input, output)
      try process.run()
    }

    func kill() {
      if process.isRunning { _ = Foundation.kill(id, SIGKILL) }
      _ = output.fileHandleForReading.readDataToEndOfFile()
    }

    func count(_ kind: String) throws -> Double {
      Double(try FileManager.default.contentsOfDirectory(atPath: "/proc/\(id)/\(kind)").count)
    }
  }

  static let configuration = CommandConfiguration(
    abstract: "Measures many groups on three host processes with default settings. Needs Linux.")

  @Option(help: "The number of groups.") var groups = 1000
  @Option(help: "The size of the snapshot in MiB, or 0 for none.") var snapshot = 1024
  @Option(help: "The rounds of the throughput measurement.") var rounds = 3
  @OptionGroup var common: CommonOptions

  func validate() throws {
    guard groups >= 4, snapshot >= 0, rounds >= 0 else {
      throw ValidationError("--groups must be at least 4, and the other numbers at least 0.")
    }
  }

  static func clients(inEachOf groups: Int) -> Int { min(256, max(4096 / groups, 1)) }

  func run() throws {
    let legend = "Resources are those of the host that uses the most. All hosts share this machine."
    try common.report("logbench.groups/1", legend: legend) { workspace, report in
      let (ports, path) = (
        try blocking { try await LocalCluster.reservePorts(3) }, workspace.freshPath("host")
      )
      func start(_ id: Int) throws -> Host {
        try Host(["\(id)", "\(path)/\(id)"] + ports.map(String.init))
      }
      var hosts = try (1...3).map(start)
      defer { for host in hosts { host.kill() } }
      func row(_ name: String, _ value: Double?) throws {
        try report.row([
          .label("", name, width: 52, json: ["measure": name]),
          .number("value", value, places: 2, width: 10, key: "value"),
        ])
      }
      func most(_ value: (Host) throws -> Double) rethrows -> Double? { try hosts.map(value).max() }

      try row("seconds to create \(groups) groups", ask("create", groups, [hosts[0]])[0])
      try ask("write", groups, [hosts[0]])
      try waitForSleep(hosts)
      let before = hosts.map { CPUTime.nanoseconds(of: [$0.id])! }
      Thread.sleep(forTimeInterval: 5)
      try row(
        "idle CPU, percent of a core",
        zip(hosts, before).map { Double(CPUTime.nanoseconds(of: [$0.id])! - $1) / 5e7 }.max())
      try row(
        "idle memory, MB", most { try Double(ProcessCounters(of: $0.id).residentBytes) / 1e6 })
      try row("idle descriptors", most { try $0.count("fd") })
      try row(
        "first write after sleep, to the next write", ask("wake", min(groups, 100), [hosts[0]])[0])
      try waitForSleep(hosts)
      hosts[2].kill()
      try row("seconds to write to all after a host is killed", ask("write", groups, [hosts[0]])[0])
      hosts[2] = try start(3)
      try waitForSleep(hosts)
      let leaders = try ask("leaders", 0, hosts)
      try row("most to fewest leaders after its return", leaders.max()! / max(leaders.min()!, 1))
      let peak = try most { try Double(ProcessCounters(of: $0.id).peakResidentBytes) / 1e6 }!
      for host in hosts { host.kill() }
      hosts = try (1...3).map(start)
      try row("seconds to restart all hosts and write to all", ask("write", groups, [hosts[0]])[0])
      try waitForSleep(hosts)
      try row(
        "peak memory so far, MB",
        most { try max(Double(ProcessCounters(of: $0.id).peakResidentBytes) / 1e6, peak) })
      let sizes = try FileManager.default.contentsOfDirectory(atPath: "\(path)/3").map {
        Workspace.allocatedBytes("\(path)/3/\($0)")
      }
      try row("disk per group, MB", Double(sizes.reduce(0, +)) / 1e6 / Double(groups))
      if snapshot > 0 {
        try row(
          "p99 beside a snapshot of \(snapshot) MiB, to before",
          ask("snapshot", snapshot, [hosts[0]])[0])
      }
      let counts = [1, 4, 64, 1000].filter { $0 <= groups && rounds > 0 }
      let rates = try (0..<rounds).map { _ in
        try waitForSleep(hosts)
        return try counts.map { try ask("load", $0, hosts).reduce(0, +) }
      }
      for (i, count) in counts.enumerated() {
        try row(
          "writes per second, \(count) x \(Self.clients(inEachOf: count)) clients",
          rates.map { $0[i] }.median)
        if i > 0 { try row("\(count) groups to one", rates.map { $0[i] / $0[0] }.median) }
      }
      try row("threads", most { try $0.count("task") })
    }
  }

  @discardableResult
  private func ask(_ command: String, _ count: Int, _ hosts: [Host]) throws -> [Double] {
    StandardError.progress("groups: \(command) \(count)")
    for host in hosts {
      try host.input.fileHandleForWriting.write(contentsOf: Data("\(command) \(count)\n".utf8))
    }
    return try hosts.map {
      let line = String(
        decoding: $0.output.fileHandleForReading.availableData.dropLast(), as: UTF8.self)
      guard let value = Double(line) else { throw BenchmarkError(reason: "a host has exited") }
      return value
    }
  }

  /// Waits until all groups have slept for longer than the pause between two transfers of leadership.
  private func waitForSleep(_ hosts: [Host]) throws {
    var quietSeconds = 0
    for _ in 0..<60 + groups / 20 where quietSeconds < 4 {
      Thread.sleep(forTimeInterval: 1)
      quietSeconds = try ask("asleep", groups, hosts).min()! < Double(groups) ? 0 : quietSeconds + 1
    }
    if quietSeconds < 4 {
      throw BenchmarkError(reason: "only \(try ask("asleep", groups, hosts)) groups sleep")
    }
  }
}
