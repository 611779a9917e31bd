import RaftLogTesting

/// The average number of instructions, allocations and other events per entry in a workload.
struct EntryCost {
  /// A kind of event to count. The raw value is its name in budget files and reports.
  enum Metric: String, CaseIterable {
    case instructions, allocations, retains, syscalls, writes, syncs, messages
    case handOffs = "hand-offs"
    case timers

    fileprivate func total(_ counts: CallCounts) -> Int {
      switch self {
      case .instructions: counts.instructions
      case .allocations:
        counts.calls(of: ["malloc", "calloc", "realloc", "posix_memalign", "aligned_alloc"])
      case .retains: counts.calls(of: ["swift_retain", "swift_retain_n"])
      case .syscalls: counts.systemCalls
      case .writes: counts.calls(of: ["pwrite", "pwrite64", "pwritev", "pwritev64"])
      case .syncs: counts.calls(of: ["fdatasync", "fsync"])
      case .messages: counts.reported("\(SimulatedWorld.CostKind.message)")
      case .handOffs: counts.reported("\(SimulatedWorld.CostKind.handOff)")
      case .timers: counts.reported("\(SimulatedWorld.CostKind.timer)")
      }
    }
  }

  let workload: CostWorkload
  let amounts: [Metric: Double]

  /// Profiles a short and a long run and subtracts their counts, which cancels the startup cost.
  static func measure(
    _ workload: CostWorkload, _ program: String, in workspace: Workspace
  ) throws -> EntryCost {
    let (shortCount, longCount) = (workload.entries / 4, workload.entries)
    let shortRun = try CallCounts.profile(workload, entries: shortCount, program, in: workspace)
    let longRun = try CallCounts.profile(workload, entries: longCount, program, in: workspace)
    var amounts: [Metric: Double] = [:]
    for metric in workload.metrics {
      amounts[metric] =
        Double(metric.total(longRun) - metric.total(shortRun)) / Double(longCount - shortCount)
    }
    return EntryCost(workload: workload, amounts: amounts)
  }

  /// The count per entry, or `nil` if the workload does not measure `metric`.
  subscript(metric: Metric) -> Double? { amounts[metric] }

  var cells: [Cell] {
    [.label("cost per entry", workload.name, width: 32, json: ["workload": workload.rawValue])]
      + Metric.allCases.map {
        .number($0.rawValue, self[$0], places: $0 == .instructions ? 0 : 2, key: $0.rawValue)
      }
  }
}
