// RejoinBenchmark: a node is killed, and comes back: with what it had, or to what was written meanwhile.
//
// What must always hold: time runs from the start of its process until it says that it has everything; the probe moves the
// same bytes, and nothing else.

import RaftClusterTools
import RaftLogToolSupport

struct RejoinBenchmark {
  enum Kind {
    /// It has everything on its own disk.
    case recovery
    /// It lacks what was written while it was away.
    case catchUp
  }

  let workspace: Workspace
  let kind: Kind
  let rounds: Int
  /// Of values that are written: once, or each time that the node is away.
  let bytes: Int

  private static let valueBytes = 64 << 10

  func measure(_ report: Report) throws -> ReturnResult {
    report.progress("starting three nodes")
    // Everything is in the logs: snapshots would be less, and as large as they happen to be.
    let group = try DaemonGroup(in: workspace.file("group"), options: ["--snapshot-every", "off"])
    defer {
      try? group.end()
      workspace.discard("group")
    }
    var result = ReturnResult(kind: kind)
    if kind == .recovery { _ = try write(to: group, report) }
    for round in 1...rounds {
      let (node, moved) = try kill(in: group, report)
      Quiet.wait(for: group.processes)
      report.progress("round \(round) of \(rounds): the node returns")
      result.seconds.append(try timeOfReturn(of: node, in: group.group))
      Quiet.wait(for: group.processes)
      try result.add(moved())
    }
    return result
  }

  /// Ends a follower.
  ///
  /// - Returns: the node, and its probe: as many bytes as it has to read then, or to write.
  private func kill(
    in group: DaemonGroup, _ report: Report
  ) throws -> (node: Int, probe: () throws -> (bytes: Int, nanoseconds: UInt64)) {
    switch kind {
    case .recovery:
      let node = try blocking { try await group.group.leader() } % group.group.count + 1
      try group.group.kill(node)
      let files = try ReadProbe(log: group.group.directory(of: node))
      try files.readWarm()
      return (node, { (files.bytes, try files.readWarm()) })
    case .catchUp:
      let node = try group.killFollower()
      let bytes = try write(to: group, report)
      let copy = workspace.file("copy")
      return (
        node,
        {
          defer { workspace.discard("copy") }
          return (bytes, try AppendProbe.write(copy, bytes: bytes))
        }
      )
    }
  }

  private func write(to group: DaemonGroup, _ report: Report) throws -> Int {
    try group.write(bytes, inValuesOf: Self.valueBytes) {
      report.progress("writing, \(Text.share($0, of: bytes))")
    }
  }

  /// Starts a node.
  ///
  /// - Returns: seconds until it has what the leader had before.
  private func timeOfReturn(of node: Int, in group: LocalCluster) throws -> Double {
    try blocking {
      let wanted = try await group.place(.last, of: group.leader())
      let start = Clock.nanoseconds
      try group.start(node)
      try await group.waits(for: node, toHave: wanted, kind == .recovery ? .applied : .durable)
      return Double(Clock.nanoseconds - start) / 1e9
    }
  }
}

struct ReturnResult {
  let kind: RejoinBenchmark.Kind
  var seconds: [Double] = []
  private var probeSeconds: [Double] = []
  private var bytes: [Double] = []

  init(kind: RejoinBenchmark.Kind) { self.kind = kind }

  mutating func add(_ probe: (bytes: Int, nanoseconds: UInt64)) {
    bytes.append(Double(probe.bytes))
    probeSeconds.append(Double(probe.nanoseconds) / 1e9)
  }

  /// The probe's time by the node's, round by round.
  var ratios: [Double] { zip(probeSeconds, seconds).map { $0 / max($1, 1e-9) } }
  private var speed: Double { Samples.median(zip(bytes, seconds).map { $0 / $1 / 1e6 }) }
}

extension ReturnResult: Reportable {
  static let columns = [
    Column("a node that", 34, .left), Column("MB", 8), Column("ms", 8), Column("MB/s", 8),
    Column("ratio", 8), Column("min-max", 14),
  ]

  private var name: String {
    kind == .recovery ? "was killed, and has its state" : "was away, and has what it lacked"
  }

  var cells: [String] {
    [
      name, TextFormat.decimal(Samples.median(bytes) / 1e6, 0),
      TextFormat.decimal(Samples.median(seconds) * 1e3, 0), TextFormat.decimal(speed, 0),
      TextFormat.decimal(Samples.median(ratios), 2), Text.range(ratios, 2),
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("part", kind == .recovery ? "recover" : "catchup")
    line.field("bytes", Samples.median(bytes), places: 0)
    line.field("seconds", seconds, places: 4)
    line.field("megabytes_per_second", speed, places: 1)
    line.field("ratio", Samples.median(ratios), places: 4)
    line.field("ratios", ratios, places: 4)
  }
}
