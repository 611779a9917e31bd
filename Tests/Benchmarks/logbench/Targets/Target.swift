import RaftLogToolSupport

/// A performance target, which is met if the median of the measurements is within its bound.
///
/// `Docs/Performance.md` explains how the bounds were chosen.
struct Target {
  enum Bound {
    case atLeast(Double)
    case atMost(Double)
  }

  let name: String
  let bound: Bound
  /// The suffix printed after each value. Empty for a ratio.
  var unit = ""

  private var decimalPlaces: Int { unit.isEmpty ? 2 : 0 }

  func format(_ value: Double) -> String { TextFormat.decimal(value, decimalPlaces) + unit }
  func range(_ values: [Double]) -> String { ReportFormat.range(values, decimalPlaces) }

  var goalDescription: String {
    switch bound {
    case .atLeast(let value): format(value)
    case .atMost(let value): "<= \(format(value))"
    }
  }

  var limit: Double {
    switch bound {
    case .atLeast(let value), .atMost(let value): value
    }
  }

  func isMet(by value: Double) -> Bool {
    switch bound {
    case .atLeast(let minimum): value >= minimum
    case .atMost(let maximum): value <= maximum
    }
  }
}

struct TargetResult {
  let target: Target
  /// The measurement from each round.
  var values: [Double] = []
  /// The reason the target could not be measured, if any.
  var skipReason: String?

  var median: Double { Statistics.median(values) }
  var verdict: String {
    if let reason = skipReason { return "not measured: \(reason)" }
    return target.isMet(by: median) ? "met" : "missed"
  }
}

extension TargetResult: Reportable {
  static let columns = [
    Column("target", 58, .left), Column("goal", 10), Column("measured", 10),
    Column("min-max", 14),
    Column("", 2), Column("verdict", 8, .left),
  ]

  var cells: [String] {
    guard skipReason == nil else {
      return [target.name, target.goalDescription, "", "", "", verdict]
    }
    return [
      target.name, target.goalDescription, target.format(median), target.range(values), "", verdict,
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("target", target.name)
    line.field("goal", target.limit, places: 3)
    if case .atMost = target.bound {
      line.field("comparison", "at most")
    } else {
      line.field("comparison", "at least")
    }
    line.field(
      "unit", target.unit.isEmpty ? "ratio" : target.unit.split(separator: " ")[0].description)
    line.field("median", skipReason == nil ? median : nil, places: 4)
    line.field("values", values, places: 4)
    line.field("verdict", verdict)
  }
}
