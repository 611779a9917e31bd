import RaftLogToolSupport

/// The parameter that varies along a curve.
enum CurveKind: String, CaseIterable {
  /// The number of clients. More clients share the fixed cost of each batch.
  case clients
  /// The payload size of an entry.
  case bytes
  /// The number of nodes, all of which share this host's CPUs.
  case members
  /// The size of a standalone log in bytes, which should not affect throughput.
  case log
}

/// Throughput and latency as a function of one parameter.
struct Curve {
  struct Point {
    let x: Int
    let raftlog: ClusterRow
    let baseline: ClusterRow?

    var rate: Double { Statistics.median(raftlog.rates) }
  }

  let kind: CurveKind
  private(set) var points: [Point] = []

  init(_ kind: CurveKind) { self.kind = kind }

  mutating func add(_ point: Point) { points.append(point) }
}

/// One point of a curve, as a row of the report.
struct CurveRow: Reportable {
  let kind: CurveKind
  let point: Curve.Point

  static let columns = [
    Column("", 10, .left), Column("", 8), Column("ops/s", 11), Column("min-max", 17),
    Column("p99 us", 9), Column("baseline", 11), Column("p99 us", 9),
  ]

  var cells: [String] {
    let baseline = point.baseline
    return [
      kind.rawValue, "\(point.x)", TextFormat.decimal(point.rate, 0),
      ReportFormat.range(point.raftlog.rates, 0),
      point.raftlog.p99.map { TextFormat.decimal($0, 0) } ?? "",
      baseline.map { TextFormat.decimal(Statistics.median($0.rates), 0) } ?? "",
      baseline?.p99.map { TextFormat.decimal($0, 0) } ?? "",
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("curve", kind.rawValue)
    line.field("x", point.x)
    line.field("ops_per_second", point.rate, places: 1)
    line.field("rates", point.raftlog.rates, places: 1)
    line.field("p99_us", point.raftlog.p99, places: 1)
    line.field(
      "baseline_ops_per_second", point.baseline.map { Statistics.median($0.rates) }, places: 1)
    line.field("baseline_p99_us", point.baseline?.p99, places: 1)
  }
}
