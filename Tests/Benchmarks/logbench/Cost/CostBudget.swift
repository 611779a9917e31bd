import RaftLogToolSupport

/// The limits on the cost of an entry, parsed from a file such as `Tests/Benchmarks/cost.budget`.
///
/// Each line gives a workload, a metric and a limit. Lines that start with `#` are comments.
///
///     concurrent syncs 0.131
struct CostBudget {
  private var limits: [String: Double] = [:]

  /// Parses a budget file, throwing `BudgetError` if a line is malformed.
  init(_ text: String) throws {
    for (i, line) in text.split(separator: "\n", omittingEmptySubsequences: false).enumerated() {
      let fields = line.split(separator: " ")
      if fields.isEmpty || fields[0].hasPrefix("#") { continue }
      guard fields.count == 3, let limit = Double(fields[2]),
        CostWorkload(rawValue: String(fields[0])) != nil,
        EntryCost.Metric(rawValue: String(fields[1])) != nil
      else {
        throw BudgetError(
          description: "budget line \(i + 1): expected 'WORKLOAD METRIC LIMIT', found '\(line)'")
      }
      limits["\(fields[0]) \(fields[1])"] = limit
    }
  }

  /// Returns a message for each metric that exceeds its limit or is missing from the budget.
  func violations(of cost: EntryCost) -> [String] {
    EntryCost.Metric.allCases.compactMap { metric in
      guard let amount = cost[metric] else { return nil }
      guard let limit = limits["\(cost.workload) \(metric.rawValue)"] else {
        return "\(cost.workload.name): the budget has no limit for \(metric.rawValue)"
      }
      // The absolute margin keeps one extra occurrence of a rare event from failing the check.
      guard amount > limit * (1 + cost.workload.tolerance(of: metric)) + 0.001 else { return nil }
      return "\(cost.workload.name): \(TextFormat.decimal(amount, 4)) \(metric.rawValue) per entry "
        + "(budget \(TextFormat.decimal(limit, 4)))"
    }
  }

  /// Returns budget lines whose limits equal `cost`.
  static func lines(for cost: EntryCost) -> String {
    EntryCost.Metric.allCases.compactMap { metric in
      cost[metric].map {
        "\(cost.workload) \(metric.rawValue) \(TextFormat.decimal($0, metric == .instructions ? 0 : 4))\n"
      }
    }.joined()
  }
}

struct BudgetError: Error, CustomStringConvertible {
  let description: String
  /// The exceeded limits, to print one per line.
  var violations: [String] = []
}
