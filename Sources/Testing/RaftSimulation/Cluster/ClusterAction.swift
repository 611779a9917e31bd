import LogFormat

/// A client request, operator command or fault that occurs at a given time.
///
/// Operands are reduced modulo the number of candidates, so every action is valid in every state. A
/// failing run can therefore be shrunk by removing actions.
package struct ClusterAction: Hashable, Sendable {
  package enum Kind: String, Hashable, Sendable, CaseIterable {
    case propose, read, change, transfer, snapshot
    case partition, isolate, clog, heal, pause, crash, powerCut, wipe, jump, slowDisk, failWrite
    case failSync, rot, close, fillDisk, failRead, cutWrite, blackout

    var isFault: Bool {
      switch self {
      case .propose, .read, .change, .transfer, .snapshot, .heal, .close: false
      default: true
      }
    }

    /// Whether this is a transient fault that affects only one node.
    var isOfOneNode: Bool {
      switch self {
      case .isolate, .pause, .crash, .powerCut, .jump, .slowDisk, .failWrite, .failSync, .failRead,
        .cutWrite, .fillDisk:
        true
      default: false
      }
    }

    /// Whether this is a client request.
    var isRequest: Bool { self == .propose || self == .read }

    /// The maximum relative frequency. `ClusterPlan` scales up client requests in small clusters.
    var weight: UInt64 {
      switch self {
      case .propose: 300
      case .read: 60
      case .change, .transfer: 8
      case .snapshot: 20
      case .heal: 20
      case .partition, .isolate, .clog, .pause: 10
      case .crash, .powerCut: 8
      case .rot: 4
      case .wipe, .failWrite, .failSync, .close, .failRead, .cutWrite: 2
      case .blackout: 1
      case .fillDisk: 4
      case .jump, .slowDisk: 6
      }
    }
  }

  package var kind: Kind
  /// Random bits that select the target node.
  package var a: UInt64
  /// Random bits that select the action's parameters, such as a size or duration.
  package var b: UInt64
  /// The simulation time in nanoseconds.
  package var at: UInt64

  init(_ plan: ClusterPlan, after previousTime: UInt64, _ random: inout SplitMix64) {
    at = previousTime + 1 + random.next() % (2 * plan.actionEvery * 1000)
    var remaining = random.next() % plan.weights.reduce(0, +)
    var kind = 0
    while remaining >= plan.weights[kind] {
      remaining -= plan.weights[kind]
      kind += 1
    }
    self.kind = Kind.allCases[kind]
    a = random.next()
    b = random.next()
  }
}
