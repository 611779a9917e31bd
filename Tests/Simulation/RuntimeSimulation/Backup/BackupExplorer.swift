import LogFormat
package import RaftSimulation

/// Runs backups, continuous archiving and restores against clusters that crash, lose members, have
/// wrong clocks and are cloned or rolled back, with damaged disks and a full or corrupt store.
///
/// The nodes run a plain replicated log, whose state consists of the entries that it retains.
/// `BackupRun` performs the actions, and `BackupOracle` has the checks. The faults of single
/// requests to the store, and the other state machines, are left to `RuntimeExplorer`.
package struct BackupExplorer: Explorer {
  package struct Action: Sendable {
    enum Kind: CaseIterable {
      case write, trim, snapshot, wait, crash, stop, isolate, heal, setClock, removeMember
      case backUp, backUpAfterCrash, backUpDamaged, clone, rollBack
      case fillStore, damageStore, hangStore, restore
    }

    let kind: Kind
    let seed: UInt64
  }

  enum Event: String, SimulationEvent, CaseIterable {
    case complete = "complete backups"
    case incomplete = "backups that reported a failure"
    case damaged = "complete backups of a damaged directory"
    case removed = "backups of a removed member"
    case restore = "restored nodes compared with the true state"
    case time = "times resolved to an index"
    case unprovenTime = "times refused"
    case fork = "forks reported and resolved"
    case pruning = "prunings of restore points"
    case fullPruning = "prunings of a full store"
    case lastUpload = "uploads during a shutdown"
  }

  struct Plan {
    let nodes: Int
    let archives: Bool
    let retention: Duration?
    let snapshotEntries: UInt64?
  }

  package static let defaultSteps = 30
  package static var events: KeyValuePairs<String, [any SimulationEvent]> {
    ["coverage": Event.allCases]
  }

  private let plan: Plan
  private let actions: [Action]
  private let seed: UInt64

  package init(seed: UInt64, steps: Int = defaultSteps) {
    var random = SplitMix64(seed: seed)
    plan = Plan(
      nodes: random.pick([1, 3]), archives: random.oneIn(2),
      retention: random.pick([nil, .milliseconds(500), .seconds(2)]),
      snapshotEntries: random.pick([nil, 8]))
    let kinds =
      Action.Kind.allCases.filter { _ in random.oneIn(2) }
      + [.write, .write, .trim, .snapshot, .heal, .backUp]
    actions = (0..<steps).map { _ in Action(kind: random.pick(kinds), seed: random.next()) }
    self.seed = random.next()
  }

  package var summary: String { "\(plan)" }

  package func run() -> RunResult<Action> { replay(actions, log: nil) }

  package func replay(_ actions: [Action], log: ((String) -> Void)?) -> RunResult<Action> {
    let oracle = BackupOracle(retention: plan.retention, actions: actions, log: log)
    do {
      try BackupRun(plan, oracle, seed: seed).run(actions)
    } catch {
      oracle.fail("\(error)")
    }
    return oracle.result
  }
}
