// EntryCost: what an entry takes of a machine, counted: the same on a busy one.

import RaftLogTesting
import RaftLogToolSupport

struct EntryCost {
  /// What is counted, and its name in a budget.
  enum Unit: String, CaseIterable {
    case instructions, allocations, retains, calls, writes, syncs, messages
    case handOffs = "hand-offs"
    case timers

    fileprivate func total(_ counts: CallCounts) -> Int {
      switch self {
      case .instructions: counts.instructions
      case .allocations:
        counts.calls(of: ["malloc", "calloc", "realloc", "posix_memalign", "aligned_alloc"])
      case .retains: counts.calls(of: ["swift_retain", "swift_retain_n"])
      case .calls: counts.systemCalls
      case .writes: counts.calls(of: ["pwrite", "pwrite64", "pwritev", "pwritev64"])
      case .syncs: counts.calls(of: ["fdatasync", "fsync"])
      case .messages: counts.told("\(SimulatedWorld.CostKind.message)")
      case .handOffs: counts.told("\(SimulatedWorld.CostKind.handOff)")
      case .timers: counts.told("\(SimulatedWorld.CostKind.timer)")
      }
    }
  }

  let work: CostWork
  private(set) var amounts: [Unit: Double] = [:]

  init(_ work: CostWork, _ amounts: [Unit: Double]) { (self.work, self.amounts) = (work, amounts) }

  /// Counts what so many entries more cost: what a program does before the first one is the same.
  static func of(
    _ work: CostWork, _ program: String, in workspace: Workspace
  ) throws -> EntryCost {
    let (few, many) = (work.entries / 4, work.entries)
    let before = try CallCounts.of(work, entries: few, program, in: workspace)
    let after = try CallCounts.of(work, entries: many, program, in: workspace)
    var amounts: [Unit: Double] = [:]
    for unit in work.units {
      amounts[unit] = Double(unit.total(after) - unit.total(before)) / Double(many - few)
    }
    return EntryCost(work, amounts)
  }

  /// Nil for what is not counted of this work.
  subscript(unit: Unit) -> Double? { amounts[unit] }
}

extension EntryCost: Reportable {
  static let columns =
    [Column("an entry costs", 32, .left)]
    + Unit.allCases.map { Column($0.rawValue, max(8, $0.rawValue.count + 2)) }

  var cells: [String] {
    [work.name]
      + Unit.allCases.map { unit in
        self[unit].map { TextFormat.decimal($0, unit == .instructions ? 0 : 2) } ?? ""
      }
  }

  func write(to line: inout JSONWriter) {
    line.field("work", work.rawValue)
    for unit in Unit.allCases { line.field(unit.rawValue, self[unit], places: 3) }
  }
}
