import LogIO
import LogStorage
import Synchronization
import SystemPackage

/// A thread that runs blocking work serially, in submission order, to keep it off the event loop.
final class Worker: Sendable {
  private struct Queue {
    var work: [@Sendable () -> Void] = []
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
  init() throws(Errno) {
    // The thread retains the worker until it exits.
    _ = try BlockingThread { [self] in run() }
  }

  /// Queues work. Returns false, and discards the work, if the worker has been stopped.
  func enqueue(_ work: @escaping @Sendable () -> Void) -> Bool {
    let isAccepted = queue.withLock { queue in
      if !queue.isStopped { queue.work.append(work) }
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
  func stop(completion: @escaping @Sendable () -> Void = {}) {
    queue.withLock { queue in
      queue.work.append(completion)
      queue.isStopped = true
    }
    parker.wake()
  }

  private func run() {
    var count: UInt64 = 0
    while true {
      let (work, isStopped) = queue.withLock { queue in
        defer { queue.work.removeAll(keepingCapacity: true) }
        return (queue.work, queue.isStopped)
      }
      for item in work {
        count += 1
        currentItem.store(count, ordering: .relaxed)
        item()
      }
      currentItem.store(0, ordering: .relaxed)
      if work.isEmpty {
        if isStopped { return }
        parker.park()
      }
    }
  }
}
