import RaftLogToolSupport

/// The bound of a performance target, which is met if the median of the measurements is within it.
struct Goal {
  private let limit: Double
  private let isMaximum: Bool
  /// The suffix printed after each value. Empty for a ratio.
  private let unit: String

  static func atLeast(_ limit: Double, _ unit: String = "") -> Goal {
    Goal(limit: limit, isMaximum: false, unit: unit)
  }

  static func atMost(_ limit: Double, _ unit: String = "") -> Goal {
    Goal(limit: limit, isMaximum: true, unit: unit)
  }

  /// Returns the row of a target, given the measurement from each round. Without measurements, the
  /// verdict gives `skipReason`.
  fileprivate func cells(_ name: String, _ values: [Double], skipReason: String) -> [Cell] {
    let places = unit.isEmpty ? 2 : 0
    func format(_ value: Double) -> String { TextFormat.decimal(value, places) + unit }
    var verdict = "not measured: \(skipReason)"
    if let median = values.median {
      verdict = (isMaximum ? median <= limit : median >= limit) ? "met" : "missed"
    }
    return [
      .label("target", name, width: 58, json: ["target": name]),
      Cell(title: "goal", width: 10, text: (isMaximum ? "<= " : "") + format(limit)) {
        $0.field("goal", limit, places: Cell.jsonPlaces)
        $0.field("comparison", isMaximum ? "at most" : "at least")
        $0.field("unit", unit.isEmpty ? "ratio" : unit.filter { $0 != " " })
      },
      Cell(title: "measured", width: 9, text: values.median.map(format) ?? "") {
        $0.field("median", values.median, places: Cell.jsonPlaces)
      },
      .range(values, places: places, width: 13, key: "values"),
      .label("verdict", verdict, width: 8, json: ["verdict": verdict]),
    ]
  }
}

extension Report {
  /// Prints a target and whether `values` meet its goal, or `skipReason` if there are none.
  func target(
    _ name: String, _ goal: Goal, _ values: [Double], skipReason: String = "no samples"
  ) throws {
    try row(goal.cells(name, values, skipReason: skipReason))
  }
}
