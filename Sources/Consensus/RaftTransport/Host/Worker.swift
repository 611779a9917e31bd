import LogIO
import LogStorage
import Synchronization
package import SystemPackage

/// Wraps a closure to avoid the reabstraction thunk that Swift allocates for a closure stored
/// directly in an array.
struct WorkItem { let run: @Sendable () -> Void }

/// A thread that runs blocking work serially, in submission order, to keep it off the event loop.
package final class Worker: Sendable {
  private struct Queue {
    var work: [WorkItem] = []
    var isStopped = false
  }

  private let queue = Mutex(Queue())
  private let parker = Parker()
  private let currentItem = Atomic<UInt64>(0)

  /// The number of the work item that is running, counted from 1, or nil while the thread is idle.
  var progress: UInt64? {
    let number = currentItem.load(ordering: .relaxed)
    return number == 0 ? nil : number
  }

  /// Starts the thread, or throws the error from `pthread_create`.
  package init() throws(Errno) {
    // The thread retains the worker until it exits.
    _ = try BlockingThread { [self] in run() }
  }

  /// Queues work. Returns false, and discards the work, if the worker has been stopped.
  package func enqueue(_ work: @escaping @Sendable () -> Void) -> Bool {
    let isAccepted = queue.withLock { queue in
      if !queue.isStopped { queue.work.append(WorkItem(run: work)) }
      return !queue.isStopped
    }
    if isAccepted { parker.wake() }
    return isAccepted
  }

  /// Stops accepting work and waits for the queued work to finish.
  func shutdown() async {
    await withCheckedContinuation { continuation in stop { continuation.resume() } }
  }

  /// Stops accepting work. The thread finishes the queued work, calls `completion` and exits.
  package func stop(completion: @escaping @Sendable () -> Void = {}) {
    queue.withLock { queue in
      queue.work.append(WorkItem(run: completion))
      queue.isStopped = true
    }
    parker.wake()
  }

  private func run() {
    var count: UInt64 = 0
    // The thread and the queue trade two arrays, so that neither allocates in a steady state.
    var work: [WorkItem] = []
    while true {
      work.removeAll(keepingCapacity: true)
      let isStopped = queue.withLock { queue in
        swap(&work, &queue.work)
        return queue.isStopped
      }
      for item in work {
        count += 1
        currentItem.store(count, ordering: .relaxed)
        item.run()
      }
      currentItem.store(0, ordering: .relaxed)
      if work.isEmpty {
        if isStopped { return }
        parker.park()
      }
    }
  }
}
