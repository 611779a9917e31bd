import LogFormat
import RaftLog
import RaftLogTesting

extension StateMachineWorkload {
  /// A register that only grows, and is not part of the history.
  private static var counter: Int { -2 }

  /// Increments a counter on one node. On another node, a read that waits for the command's index
  /// must see the increment. So must an observer that began before it, which would otherwise hang.
  func followWrite(on cluster: RuntimeCluster<Self>, _ random: inout SplitMix64) async {
    let (writer, reader) = (cluster.randomNode(&random), cluster.randomNode(&random))
    let (node, oracle) = (cluster.nodes[reader], cluster.oracle)
    // A node that is never added has no state, so its observers would wait forever.
    guard (try? await readRegisters(node, .local)) != nil else { return }
    var updates = observeRegisters(node).makeAsyncIterator()
    guard let first = try? await updates.next() else { return }
    let previous = first.values[Self.counter] ?? 0
    await withDiscardingTaskGroup { [updates] group in
      group.addTask {
        var updates = updates
        while let next = try? await updates.next() {
          let count = next.values[Self.counter] ?? 0
          if count < previous { oracle.recordViolation("an observer of node \(reader) went back") }
          if count > previous { return oracle.count(.observedWrite) }
        }
      }
      guard let write = try? await cluster.nodes[writer].performReturningIndex([Self.counter]),
        let registers = try? await readRegisters(node, .applied(through: write.index))
      else { return group.cancelAll() }
      if registers.values[Self.counter] ?? 0 <= write.output {
        oracle.recordViolation("a read on node \(reader) missed the entry \(write.index)")
      }
    }
  }
}
