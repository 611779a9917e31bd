// Worker: a thread that does one thing after the other, so that nothing that blocks does so on an event
// loop.
//
// What must always hold: work is done in the order in which it came; when `finish` returns all of it is
// done, and no more is taken.

import LogIO
import LogStorage
import Synchronization
import SystemPackage

final class Worker: Sendable {
  private struct Queue {
    var work: [@Sendable () -> Void] = []
    var isStopped = false
  }

  private let queue = Mutex(Queue())
  private let parker = Parker()

  /// pthread_create(3).
  init() throws(Errno) {
    // The thread keeps the worker for as long as it runs.
    _ = try BlockingThread { [self] in run() }
  }

  /// - Returns: false if the thread was ended.
  func enqueue(_ work: @escaping @Sendable () -> Void) -> Bool {
    let isTaken = queue.withLock { queue in
      if !queue.isStopped { queue.work.append(work) }
      return !queue.isStopped
    }
    if isTaken { parker.wake() }
    return isTaken
  }

  /// Ends the thread once everything is done, and waits for that.
  func finish() async {
    await withCheckedContinuation { continuation in end { continuation.resume() } }
  }

  /// Ends the thread once everything is done, this last.
  func end(with last: @escaping @Sendable () -> Void = {}) {
    queue.withLock { queue in
      queue.work.append(last)
      queue.isStopped = true
    }
    parker.wake()
  }

  private func run() {
    while true {
      let (work, isStopped) = queue.withLock { queue in
        defer { queue.work.removeAll(keepingCapacity: true) }
        return (queue.work, queue.isStopped)
      }
      for item in work { item() }
      if work.isEmpty {
        if isStopped { return }
        parker.park()
      }
    }
  }
}
