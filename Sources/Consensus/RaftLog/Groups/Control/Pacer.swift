import DequeModule
import Synchronization

/// Spreads out the work that the failure or return of a host causes in thousands of sleeping groups.
/// A request does not wait for it, because a request wakes its group itself.
final class Pacer: Sendable {
  /// In order of priority.
  enum Kind: Int { case election, handshake }

  private struct Queue {
    var order = Deque<UInt64>()
    var work: [UInt64: @Sendable () -> Void] = [:]
  }

  /// This allows 500 groups per second.
  private static let (batchCount, interval) = (10, Duration.milliseconds(20))

  private let loop: any NodeHost
  private let state = Mutex((queues: [Queue(), Queue()], isScheduled: false))

  init(on loop: any NodeHost) { self.loop = loop }

  /// Replaces any waiting work of the same kind and group.
  func add(_ kind: Kind, of group: GroupIdentity, _ work: @escaping @Sendable () -> Void) {
    state.withLock { state in
      if state.queues[kind.rawValue].work.updateValue(work, forKey: group.generation) == nil {
        state.queues[kind.rawValue].order.append(group.generation)
      }
      if !exchange(&state.isScheduled, with: true) { loop.execute { [self] in runBatch() } }
    }
  }

  func discardWork() { state.withLock { $0.queues = [Queue(), Queue()] } }

  private func runBatch() {
    let batch = state.withLock { state in
      var batch: [@Sendable () -> Void] = []
      for i in state.queues.indices {
        while batch.count < Self.batchCount, let group = state.queues[i].order.popFirst() {
          batch.append(state.queues[i].work.removeValue(forKey: group)!)
        }
      }
      state.isScheduled = !batch.isEmpty
      return batch
    }
    for work in batch { work() }
    if !batch.isEmpty { loop.execute(at: loop.now + Self.interval) { [self] in runBatch() } }
  }
}
