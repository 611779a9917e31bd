import DequeModule
import Synchronization

/// Spreads out the work that the failure or return of a host causes in thousands of sleeping groups.
/// A request does not wait for it, because a request wakes its group itself.
///
/// Too many waking groups time out and stay awake. The pace therefore drops while `wakeUpsMax` more
/// groups are awake than when the work began.
final class Pacer: Sendable {
  /// In order of priority.
  enum Kind: Int { case election, handshake }

  private struct Queue {
    var order = Deque<UInt64>()
    var work: [UInt64: @Sendable () -> Void] = [:]
  }

  /// This allows 500 groups per second, or 10 at the lower pace.
  private static let (batchCount, interval) = (10, Duration.milliseconds(20))
  private static let skippedBatchesMax = 50

  private let loop: any NodeHost
  private let wakeUpsMax: Int
  private let awakeCount: @Sendable () -> Int
  private let state = Mutex((queues: [Queue(), Queue()], isScheduled: false))

  init(on loop: any NodeHost, wakeUpsMax: Int, awakeCount: @escaping @Sendable () -> Int) {
    (self.loop, self.wakeUpsMax, self.awakeCount) = (loop, wakeUpsMax, awakeCount)
  }

  /// Replaces any waiting work of the same kind and group.
  func add(_ kind: Kind, of group: GroupIdentity, _ work: @escaping @Sendable () -> Void) {
    state.withLock { state in
      if state.queues[kind.rawValue].work.updateValue(work, forKey: group.generation) == nil {
        state.queues[kind.rawValue].order.append(group.generation)
      }
      guard !exchange(&state.isScheduled, with: true) else { return }
      loop.execute { [self] in runBatch(awakeCountMax: awakeCount() + wakeUpsMax) }
    }
  }

  func discardWork() { state.withLock { $0.queues = [Queue(), Queue()] } }

  private func runBatch(awakeCountMax: Int, skipped: Int = 0) {
    func continueLater(skipped: Int) {
      loop.execute(at: loop.now + Self.interval) { [self] in
        runBatch(awakeCountMax: awakeCountMax, skipped: skipped)
      }
    }
    guard awakeCount() < awakeCountMax || skipped == Self.skippedBatchesMax else {
      return continueLater(skipped: skipped + 1)
    }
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
    if !batch.isEmpty { continueLater(skipped: 0) }
  }
}
