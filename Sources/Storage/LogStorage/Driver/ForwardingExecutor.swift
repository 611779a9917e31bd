import Dispatch
import Synchronization

/// Offers each job to a thread of the library, and otherwise runs it in a global pool.
package final class ForwardingExecutor: TaskExecutor {
  /// Creates an executor on first use, and never frees it, because child tasks inherit an executor
  /// without retaining it. The executor does not retain its target.
  package struct Slot: ~Copyable, Sendable {
    private let stored = Mutex<ForwardingExecutor?>(nil)

    package init() {}

    package func executor<Target: AnyObject & Sendable>(
      for target: Target, _ accepts: @escaping @Sendable (Target, @escaping Work) -> Bool
    ) -> ForwardingExecutor {
      stored.withLock { stored in
        if let stored { return stored }
        let new = ForwardingExecutor { [weak target] work in
          target.map { accepts($0, work) } ?? false
        }
        _ = unsafe Unmanaged.passRetained(new)
        stored = new
        return new
      }
    }
  }

  package typealias Work = @Sendable () -> Void
  private let accepts: @Sendable (@escaping Work) -> Bool

  private init(to accepts: @escaping @Sendable (@escaping Work) -> Bool) { self.accepts = accepts }

  package func enqueue(_ job: consuming ExecutorJob) {
    let job = UnownedJob(job)
    let work: Work = { [self] in unsafe job.runSynchronously(on: asUnownedTaskExecutor()) }
    if !accepts(work) { DispatchQueue.global().async(execute: work) }
  }
}
