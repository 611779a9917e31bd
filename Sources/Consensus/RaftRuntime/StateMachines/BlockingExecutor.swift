import LogIO
import Synchronization

/// Runs asynchronous code to completion on the calling thread.
///
/// This makes a call of a `PersistentStateMachine` an ordinary blocking operation of its lane. The
/// call does not depend on a free thread in Swift's global pool, and is a single event in a
/// simulation. Only one thread may call `run` at a time.
package final class BlockingExecutor: TaskExecutor {
  /// The jobs to run, or `nil` between calls of `run`.
  private let jobs = Mutex<[UnownedJob]?>(nil)
  private let parker = Parker()

  package init() {}

  /// Whether the current task is the one that `run` waits for, or one of its child tasks.
  package var isCurrent: Bool {
    unsafe withUnsafeCurrentTask { unsafe $0?.unownedTaskExecutor == asUnownedTaskExecutor() }
  }

  package func enqueue(_ job: consuming ExecutorJob) {
    let job = UnownedJob(job)
    // An actor can still schedule work here for other tasks after the call has finished.
    guard jobs.withLock({ $0?.append(job) != nil }) else {
      return globalConcurrentExecutor.enqueue(job)
    }
    parker.wake()
  }

  func run<Value: Sendable>(_ body: @escaping @Sendable () async throws -> Value) throws -> Value {
    let promise = Promise<Value, any Error>()
    jobs.withLock { $0 = [] }
    Task.detached(executorPreference: self) { [parker] in
      do { promise.succeed(try await body()) } catch { promise.fail(error) }
      parker.wake()
    }
    while true {
      let result = promise.currentResult
      let ready = jobs.withLock { exchange(&$0, with: result == nil ? [] : nil) } ?? []
      for job in ready { unsafe job.runSynchronously(on: asUnownedTaskExecutor()) }
      if let result { return try result.get() }
      if ready.isEmpty { parker.park() }
    }
  }
}
