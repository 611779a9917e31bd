import DequeModule
import RESPKeyspace
import RaftLog

/// Runs the reads that are too slow for the state machine lane on a copy of the keyspace.
///
/// A copy keeps in memory whatever is changed after it. Reads therefore run one at a time, and each
/// takes its copy only when its turn has come. That state is no older than the one on which the
/// read was first tried, so the read stays linearizable. Each client has at most one read here.
///
/// Use this class only on the event loop.
final class SlowReadQueue: @unchecked Sendable {
  struct Read {
    /// Whether the client still waits for the reply. If not, the read is dropped.
    let isWanted: () -> Bool
    /// Called at most once, off the event loop. The records of the keyspace stay in the log until
    /// the work that it submits to the loop has run.
    let run: @Sendable (Result<Keyspace, ReplicatedLogError>) -> Void
  }

  private let node: ReplicatedStateMachine<KeyspaceMachine>
  private var waiting = Deque<Read>()
  private var isRunning = false
  private var pin: LogPin?

  init(_ node: ReplicatedStateMachine<KeyspaceMachine>) { self.node = node }

  func add(_ read: Read) {
    // Otherwise clients that reconnect could add reads faster than they run.
    if waiting.count.nonzeroBitCount == 1 { waiting.removeAll { !$0.isWanted() } }
    waiting.append(read)
    if !isRunning { startNext() }
  }

  private func startNext() {
    pin.take()?.release()
    while waiting.first?.isWanted() == false { waiting.removeFirst() }
    isRunning = !waiting.isEmpty
    guard let run = waiting.popFirst()?.run else { return }
    let host = node.runtime.host
    node.readImmediately { [self] result in
      @Sendable func finish(_ result: Result<Keyspace, ReplicatedLogError>) {
        run(result)
        host.execute { [self] in startNext() }
      }
      let copy = result.map(\.keyspace)
      // The loop takes the pin before it learns of any later entry that releases these records.
      if let index = try? copy.get().logUsage.firstIndex {
        host.execute { [self] in pin = node.runtime.pinEntries(from: index) }
      }
      if !host.execute(on: .query, { finish(copy) }) { finish(.failure(.noQueryThread)) }
    }
  }
}

extension ReplicatedLogError {
  fileprivate static let noQueryThread = ReplicatedLogError(
    .overloaded, "the node cannot start a thread for slow reads; try again, or read less at once")
}
