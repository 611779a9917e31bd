// ClusterAction: something that clients, operators or nature do to a group at a time.
//
// What must always hold: an action stands for itself. Numbers are taken modulo what there is to choose
// from, so that a history without some of them is a history as well, and a finding can be shrunk.

import LogFormat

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

    /// True for a fault of one node alone, which nobody else has to notice.
    var isOfOneNode: Bool {
      switch self {
      case .isolate, .pause, .crash, .powerCut, .jump, .slowDisk, .failWrite, .failSync, .failRead,
        .cutWrite, .fillDisk:
        true
      default: false
      }
    }

    /// True for what clients ask of the group.
    var isRequest: Bool { self == .propose || self == .read }

    /// How often it happens at most, beside the others; small groups get more requests (`ClusterPlan`).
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
  package var a: UInt64
  package var b: UInt64
  /// When, in nanoseconds.
  package var at: UInt64

  init(_ plan: ClusterPlan, after time: UInt64, _ random: inout SplitMix64) {
    at = time + 1 + random.next() % (2 * plan.actionEvery * 1000)
    var left = random.next() % plan.weights.reduce(0, +)
    var kind = 0
    while left >= plan.weights[kind] {
      left -= plan.weights[kind]
      kind += 1
    }
    self.kind = Kind.allCases[kind]
    a = random.next()
    b = random.next()
  }
}
