import LogFormat

/// A client request, operator command or fault that occurs at a given time.
///
/// Operands are reduced modulo the number of candidates, so every action is valid in every state. A
/// failing run can therefore be shrunk by removing actions.
package struct ClusterAction: Hashable, Sendable {
  package enum Kind: String, Hashable, Sendable, CaseIterable {
    case propose, read, changeMembers, transferLeadership, snapshot, scrub
    case partition, isolate, stallLink, heal, pause, crash, powerLoss, wipe, clockJump, slowDisk,
      failWrite
    case failSync, damage, close, fillDisk, failRead, shortWrite, blackout

    var isFault: Bool {
      switch self {
      case .propose, .read, .changeMembers, .transferLeadership, .snapshot, .scrub, .heal, .close:
        false
      default: true
      }
    }

    /// Whether this is a transient fault that affects only one node.
    var isSingleNodeFault: Bool {
      switch self {
      case .isolate, .pause, .crash, .powerLoss, .clockJump, .slowDisk, .failWrite, .failSync,
        .failRead,
        .shortWrite, .fillDisk:
        true
      default: false
      }
    }

    /// Whether this is a client request.
    var isRequest: Bool { self == .propose || self == .read }

    /// The maximum weight of this kind of action. A `ClusterPlan` chooses a random weight up to
    /// this value, which determines how often the action occurs. In clusters of one or two nodes,
    /// the plan then scales up the weights of client requests, so those can exceed the maximum.
    var weight: UInt64 {
      switch self {
      case .propose: 300
      case .read: 60
      case .changeMembers, .transferLeadership: 8
      case .snapshot: 20
      case .heal: 20
      case .partition, .isolate, .stallLink, .pause: 10
      case .crash, .powerLoss: 8
      case .damage: 12
      case .scrub: 2
      case .wipe, .failWrite, .failSync, .close, .failRead, .shortWrite: 2
      case .blackout: 1
      case .fillDisk: 4
      case .clockJump, .slowDisk: 6
      }
    }
  }

  package var kind: Kind
  /// Random bits that select the target node.
  package var targetBits: UInt64
  /// Random bits that select the action's parameters, such as a size or duration.
  package var parameterBits: UInt64
  /// The simulation time in nanoseconds.
  package var time: UInt64

  init(_ plan: ClusterPlan, after previousTime: UInt64, _ random: inout SplitMix64) {
    time = previousTime + 1 + random.next() % (2 * plan.actionInterval * 1000)
    var remaining = random.next() % plan.weights.reduce(0, +)
    var kind = 0
    while remaining >= plan.weights[kind] {
      remaining -= plan.weights[kind]
      kind += 1
    }
    self.kind = Kind.allCases[kind]
    targetBits = random.next()
    parameterBits = random.next()
  }
}
