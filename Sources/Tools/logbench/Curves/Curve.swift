// Curve: how the answers of a group change with one thing, and the model that says why.
//
// What must always hold: each model has two numbers, found from all points; a point that it does not explain is seen.

import RaftLogToolSupport

/// What changes from point to point. The time of an answer is a line over `load(at:)`.
enum CurveKind: String, CaseIterable {
  /// What a group of entries costs is shared by all that are in it.
  case clients
  /// Each byte costs something.
  case bytes
  /// And so does each member: here they share the processors.
  case members
  /// The log has no reason to care how long it is.
  case log

  func load(at x: Double) -> Double { self == .clients ? 1 / x : x }

  var title: String {
    switch self {
    case .clients: "clients"
    case .bytes: "bytes of an entry, 64 clients"
    case .members: "members, 64 clients"
    case .log: "bytes of a lone log, one appender"
    }
  }
}

struct Curve {
  struct Point {
    let x: Int
    let own: ClusterRow
    let ceiling: ClusterRow?

    var rate: Double { Samples.median(own.rates) }
  }

  let kind: CurveKind
  private(set) var points: [Point] = []

  init(_ kind: CurveKind) { self.kind = kind }

  mutating func add(_ point: Point) { points.append(point) }

  /// What the models expect of a point.
  struct Expectation {
    /// Answers a second.
    let rate: Double
    /// The 99th percentile, in microseconds.
    let p99: Double
  }

  /// The time that an answer takes of the group is a line over its load. The time that a client waits is that of all clients'
  /// answers, and its 99th percentile a line over that.
  var expected: [Expectation] {
    let time = Line(
      through: points.map { (kind.load(at: Double($0.x)), $0.rate > 0 ? 1 / $0.rate : 0) })
    let tail = Line(
      through: points.map { (Double($0.own.clients) * 1e6 / max($0.rate, 1), $0.own.p99 ?? 0) })
    return points.map { point in
      let seconds = max(time.value(at: kind.load(at: Double(point.x))), 1e-9)
      return Expectation(
        rate: 1 / seconds, p99: tail.value(at: Double(point.own.clients) * 1e6 * seconds))
    }
  }
}

/// A point, with what the model makes of it.
struct CurveRow: Reportable {
  let kind: CurveKind
  let point: Curve.Point
  let expected: Curve.Expectation

  static let columns = [
    Column("", 10, .left), Column("", 8), Column("answers/s", 11), Column("min-max", 17),
    Column("model", 11), Column("p99 us", 9), Column("model", 9), Column("ceiling", 11),
    Column("p99 us", 9),
  ]

  var cells: [String] {
    let ceiling = point.ceiling
    return [
      kind.rawValue, "\(point.x)", TextFormat.decimal(point.rate, 0),
      Text.range(point.own.rates, 0),
      TextFormat.decimal(expected.rate, 0), point.own.p99.map { TextFormat.decimal($0, 0) } ?? "",
      TextFormat.decimal(expected.p99, 0),
      ceiling.map { TextFormat.decimal(Samples.median($0.rates), 0) } ?? "",
      ceiling?.p99.map { TextFormat.decimal($0, 0) } ?? "",
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("curve", kind.rawValue)
    line.field("x", point.x)
    line.field("ops_per_second", point.rate, places: 1)
    line.field("rates", point.own.rates, places: 1)
    line.field("model", expected.rate, places: 1)
    line.field("p99_us", point.own.p99, places: 1)
    line.field("model_p99_us", expected.p99, places: 1)
    line.field(
      "ceiling_per_second", point.ceiling.map { Samples.median($0.rates) }, places: 1)
    line.field("ceiling_p99_us", point.ceiling?.p99, places: 1)
  }
}
