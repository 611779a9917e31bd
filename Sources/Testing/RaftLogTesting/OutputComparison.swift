import LogFormat
import Synchronization

/// Compares each output of a command with the first one that any node computed for it.
///
/// Programs with different types of output are not compared with each other.
final class OutputComparison: Sendable {
  private struct Key: Hashable {
    let index: LogIndex
    let type: ObjectIdentifier
  }

  private struct State {
    var outputs: [Key: (value: any Sendable, node: NodeID)] = [:]
    var firstDifference: String?
  }

  /// Nil while outputs are ignored.
  private let state = Mutex<State?>(nil)

  var firstDifference: String? { state.withLock { $0?.firstDifference } }

  /// Starts or stops the comparison, and forgets all outputs.
  func setEnabled(_ isEnabled: Bool) { state.withLock { $0 = isEnabled ? State() : nil } }

  func record(_ output: any Sendable, at index: LogIndex, of node: NodeID) {
    let key = Key(index: index, type: ObjectIdentifier(type(of: output)))
    state.withLock { state in
      guard let first = state?.outputs[key] else {
        state?.outputs[key] = (output, node)
        return
      }
      guard state?.firstDifference == nil,
        let difference = Difference(first.value, output, at: "output")
      else { return }
      state?.firstDifference =
        "divergence at index \(index): \(difference.path) is \(difference.first) on node "
        + "\(first.node), but \(difference.second) on node \(node); check that outputs are "
        + "deterministic and that snapshots contain the entire state"
    }
  }
}
