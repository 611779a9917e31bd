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
}

/// A point, with what the model makes of it.
struct CurveRow: Reportable {
  let kind: CurveKind
  let point: Curve.Point

  static let columns = [
    Column("", 10, .left), Column("", 8), Column("answers/s", 11), Column("min-max", 17),
    Column("p99 us", 9), Column("ceiling", 11),
    Column("p99 us", 9),
  ]

  var cells: [String] {
    let ceiling = point.ceiling
    return [
      kind.rawValue, "\(point.x)", TextFormat.decimal(point.rate, 0),
      Text.range(point.own.rates, 0),
      point.own.p99.map { TextFormat.decimal($0, 0) } ?? "",
      ceiling.map { TextFormat.decimal(Samples.median($0.rates), 0) } ?? "",
      ceiling?.p99.map { TextFormat.decimal($0, 0) } ?? "",
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("curve", kind.rawValue)
    line.field("x", point.x)
    line.field("ops_per_second", point.rate, places: 1)
    line.field("rates", point.own.rates, places: 1)
    line.field("p99_us", point.own.p99, places: 1)
    line.field(
      "ceiling_per_second", point.ceiling.map { Samples.median($0.rates) }, places: 1)
    line.field("ceiling_p99_us", point.ceiling?.p99, places: 1)
  }
}
