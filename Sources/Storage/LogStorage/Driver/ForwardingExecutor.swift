import Dispatch

/// Offers each job to a thread of the library, and otherwise runs it in a global pool.
package final class ForwardingExecutor: TaskExecutor {
  package typealias Work = @Sendable () -> Void
  private let accepts: @Sendable (@escaping Work) -> Bool

  package init(to accepts: @escaping @Sendable (@escaping Work) -> Bool) { self.accepts = accepts }

  package func enqueue(_ job: consuming ExecutorJob) {
    let job = UnownedJob(job)
    let work: Work = { [self] in unsafe job.runSynchronously(on: asUnownedTaskExecutor()) }
    if !accepts(work) { DispatchQueue.global().async(execute: work) }
  }
}
