import RaftLogToolSupport

/// A performance target, which is met if the median of the measurements is within its bound.
///
/// `Docs/Performance.md` explains how the bounds were chosen.
struct Target {
  enum Aim {
    case atLeast(Double)
    case atMost(Double)
  }

  let name: String
  let aim: Aim
  /// The suffix printed after each value. Empty for a ratio.
  var unit = ""

  private var places: Int { unit.isEmpty ? 2 : 0 }

  func words(_ value: Double) -> String { TextFormat.decimal(value, places) + unit }
  func range(_ values: [Double]) -> String { Text.range(values, places) }

  var wanted: String {
    switch aim {
    case .atLeast(let value): words(value)
    case .atMost(let value): "<= \(words(value))"
    }
  }

  var limit: Double {
    switch aim {
    case .atLeast(let value), .atMost(let value): value
    }
  }

  func isMet(by value: Double) -> Bool {
    switch aim {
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
  var obstacle: String?

  var median: Double { Samples.median(values) }
  var verdict: String {
    if let reason = obstacle { return "not measured: \(reason)" }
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
    guard obstacle == nil else { return [target.name, target.wanted, "", "", "", verdict] }
    return [
      target.name, target.wanted, target.words(median), target.range(values), "", verdict,
    ]
  }

  func write(to line: inout JSONWriter) {
    line.field("target", target.name)
    line.field("goal", target.limit, places: 3)
    if case .atMost = target.aim {
      line.field("comparison", "at most")
    } else {
      line.field("comparison", "at least")
    }
    line.field(
      "unit", target.unit.isEmpty ? "ratio" : target.unit.split(separator: " ")[0].description)
    line.field("median", obstacle == nil ? median : nil, places: 4)
    line.field("values", values, places: 4)
    line.field("verdict", verdict)
  }
}
