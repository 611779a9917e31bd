import LogFormat
import Synchronization

/// Compares each output of a command with the first one that any node computed for it.
final class OutputComparison: Sendable {
  private struct State {
    var outputs: [LogIndex: (value: any Sendable, node: NodeID)] = [:]
    var firstDifference: String?
  }

  /// Nil while outputs are ignored.
  private let state = Mutex<State?>(nil)

  var firstDifference: String? { state.withLock { $0?.firstDifference } }

  /// Starts or stops the comparison, and forgets all outputs.
  func setEnabled(_ isEnabled: Bool) { state.withLock { $0 = isEnabled ? State() : nil } }

  func record(_ output: any Sendable, at index: LogIndex, of node: NodeID) {
    state.withLock { state in
      guard let first = state?.outputs[index] else {
        state?.outputs[index] = (output, node)
        return
      }
      guard state?.firstDifference == nil,
        let difference = Difference(first.value, output, at: "output")
      else { return }
      state?.firstDifference =
        "divergence at index \(index): \(difference.path) is \(difference.first) on node "
        + "\(first.node), but \(difference.second) on node \(node); check that outputs are "
        + "deterministic, that every program applies old commands alike, "
        + "and that snapshots contain the entire state"
    }
  }
}
