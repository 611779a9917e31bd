// Target: what the log is to reach, and how far it is. Where the numbers come from Docs/Performance.md says.
//
// What must always hold: a target is met by the median of what was measured, or it is not.

import RaftLogToolSupport

struct Target {
  enum Aim {
    case atLeast(Double)
    case atMost(Double)
  }

  let name: String
  let aim: Aim
  /// Behind each number; nothing for a ratio.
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
    case .atLeast(let least): value >= least
    case .atMost(let most): value <= most
    }
  }
}

struct TargetResult {
  let target: Target
  /// One of each round.
  var values: [Double] = []
  /// Why there are none.
  var obstacle: String?

  var median: Double { Samples.median(values) }
  var verdict: String {
    if let obstacle { return "not measured: \(obstacle)" }
    return target.isMet(by: median) ? "met" : "missed"
  }
}

extension TargetResult: Reportable {
  static let columns = [
    Column("target", 58, .left), Column("wanted", 10), Column("measured", 10),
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
    line.field("wanted", target.limit, places: 3)
    if case .atMost = target.aim {
      line.field("is", "at most")
    } else {
      line.field("is", "at least")
    }
    line.field(
      "unit", target.unit.isEmpty ? "ratio" : target.unit.split(separator: " ")[0].description)
    line.field("median", obstacle == nil ? median : nil, places: 4)
    line.field("values", values, places: 4)
    line.field("verdict", verdict)
  }
}
