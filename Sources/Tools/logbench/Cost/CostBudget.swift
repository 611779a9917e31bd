// CostBudget: what an entry may cost, as a file that is kept beside the tests: a line for each work and unit, and lines
// that begin with # for people.
//
//   crowd syncs 0.131

import RaftLogToolSupport

struct CostBudget {
  private var limits: [String: Double] = [:]

  /// - Throws: for a line that is none.
  init(_ text: String) throws {
    for (i, line) in text.split(separator: "\n", omittingEmptySubsequences: false).enumerated() {
      let words = line.split(separator: " ")
      if words.isEmpty || words[0].hasPrefix("#") { continue }
      guard words.count == 3, let limit = Double(words[2]),
        CostWork(rawValue: String(words[0])) != nil,
        EntryCost.Unit(rawValue: String(words[1])) != nil
      else {
        throw BudgetError(
          description: "the budget's line \(i + 1) is no work, unit and number: “\(line)”")
      }
      limits["\(words[0]) \(words[1])"] = limit
    }
  }

  /// What costs more than it may, in words.
  func excesses(of cost: EntryCost) -> [String] {
    EntryCost.Unit.allCases.compactMap { unit in
      guard let amount = cost[unit] else { return nil }
      guard let limit = limits["\(cost.work) \(unit.rawValue)"] else {
        return "\(cost.work.name): the budget has no \(unit.rawValue)"
      }
      // What is hardly ever done may be done once more.
      guard amount > limit * (1 + cost.work.tolerance(of: unit)) + 0.001 else { return nil }
      return "\(cost.work.name): \(TextFormat.decimal(amount, 4)) \(unit.rawValue) an entry, and "
        + "\(TextFormat.decimal(limit, 4)) are in the budget"
    }
  }

  /// The lines of a budget in which this is just allowed.
  static func lines(for cost: EntryCost) -> String {
    EntryCost.Unit.allCases.compactMap { unit in
      cost[unit].map {
        "\(cost.work) \(unit.rawValue) \(TextFormat.decimal($0, unit == .instructions ? 0 : 4))\n"
      }
    }.joined()
  }
}

struct BudgetError: Error, CustomStringConvertible {
  let description: String
}
