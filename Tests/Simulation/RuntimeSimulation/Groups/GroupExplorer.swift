import LogFormat
package import RaftSimulation

/// Runs several groups on shared hosts under the faults of `RuntimeExplorer`, while groups are created,
/// moved and deleted, and hosts are replaced. `GroupRun` has the checks.
package struct GroupExplorer: Explorer {
  package struct Action: Sendable {
    enum Kind: CaseIterable {
      case crash, powerCut, blackout, gracefulRestart
      case isolate, separate, heal, stallLink, dropConnection, setRoundTrip, setWriteLatency
      case stallLane, fillDisk, failSync, loseReplica, corruptReplica, stepClock
      case create, delete, move, moveDuringOutage, restore, replaceHost, snapshot, compareReplicas
    }

    let kind: Kind
    let time: Duration
    let seed: UInt64
  }

  enum Event: String, SimulationEvent, CaseIterable {
    case operation = "completed client operations"
    case wakeUp = "requests to a sleeping replica"
    case creation = "groups created"
    case partialCreation = "groups created without a member"
    case reuse = "names used again"
    case move = "changes of members"
    case replacement = "hosts replaced"
    case loss = "replicas deleted or destroyed"
    case corruption = "corrupt files"
    case archive = "archives checked"
    case restore = "groups restored and imported"
    case failure = "replicas that failed"
    case failover = "failovers of sleeping groups"
    case quietRestart = "restarts of a sleeping follower"
  }

  package static let defaultSteps = 20
  package static var events: KeyValuePairs<String, [any SimulationEvent]> {
    ["coverage": Event.allCases]
  }

  private let plan: RuntimePlan
  private let actions: [Action]
  private let seed: UInt64
  private let trace: ((String) -> Void)?

  package init(seed: UInt64, steps: Int = defaultSteps, trace: ((String) -> Void)? = nil) {
    var (random, time) = (SplitMix64(seed: seed), Duration.zero)
    let clients = random.pick([RuntimePlan.ClientKind.inMemory, .inMemory, .persistent])
    let archives = random.oneIn(2)
    plan = RuntimePlan(&random, clientKind: clients, archives: archives, hasSmallDisks: false)
    let kinds = Action.Kind.allCases.filter { _ in random.oneIn(2) } + [.create, .heal]
    actions = (0..<steps).map {
      time += random.delay(below: .seconds(5))
      return Action(kind: $0 < 3 ? .create : random.pick(kinds), time: time, seed: random.next())
    }
    (self.seed, self.trace) = (random.next(), trace)
  }

  package var summary: String { "\(plan.nodes) hosts; \(plan.clients) \(plan.clientKind) clients" }

  package func run() -> RunResult<Action> { perform(actions, trace: trace, log: nil) }

  package func replay(_ actions: [Action], log: ((String) -> Void)?) -> RunResult<Action> {
    perform(actions, trace: nil, log: log)
  }

  private func perform(_ subset: [Action], trace: ((String) -> Void)?, log: ((String) -> Void)?)
    -> RunResult<Action>
  {
    let oracle = RuntimeOracle(seed: seed, actions: [], trace: trace, actionLog: log)
    var result = RunResult(actions: subset)
    func run<Machine>(_ workload: @escaping (Programs, UInt64) -> StateMachineWorkload<Machine>) {
      let run = GroupRun(
        plan, oracle, losesReplicas: actions.contains { $0.kind == .loseReplica }, seed: ~seed,
        workload)
      do { try run.run(subset) } catch { oracle.recordViolation("\(error)") }
      result.counts = run.counts
    }
    if plan.clientKind == .persistent {
      run { StateMachineWorkload<RegisterDatabase>($0, seed: $1) }
    } else {
      run { programs, _ in StateMachineWorkload<Registers>(programs) }
    }
    (result.violation, result.traceHash) = (oracle.result.violation, oracle.result.traceHash)
    return result
  }
}
