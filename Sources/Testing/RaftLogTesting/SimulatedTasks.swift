import RaftLog
import Synchronization

/// Runs Swift tasks as events of a `SimulatedWorld`, so that the seed determines their order.
///
/// All jobs run on the thread that steps the world. The simulators rely on that for their
/// `Sendable` conformances. A run is reproducible only if no task uses a real clock, waits for
/// another thread or starts an unstructured task except through `start`.
package final class SimulatedTasks: TaskExecutor {
  /// A host that runs no node and never fails.
  private let host: SimulatedHost
  private let jobCount = Atomic(0)

  package init(in world: SimulatedWorld) { host = SimulatedHost(0, in: world) }

  /// The number of times that a task has become runnable.
  var wakeups: Int { jobCount.load(ordering: .relaxed) }

  package func enqueue(_ job: consuming ExecutorJob) {
    let job = UnownedJob(job)
    jobCount.add(1, ordering: .relaxed)
    _ = host.execute { [self] in unsafe job.runSynchronously(on: asUnownedTaskExecutor()) }
  }

  /// Starts a task that inherits the caller's task-local values, such as the current test.
  @discardableResult
  package func start<Value: Sendable>(_ body: @escaping @Sendable () async throws -> Value)
    -> Task<Value, any Error>
  {
    Task(executorPreference: self) { try await body() }
  }

  /// Waits in simulated time. Returns early if the task is cancelled.
  package func sleep(for duration: Duration) async {
    let timer = Promise<Void, Never>()
    host.execute(at: host.now + duration.simulated) { timer.complete(.success(())) }
    _ = await timer.resultUnlessCancelled()
  }
}

extension Duration {
  /// This duration, limited to a range in which the simulated clock cannot overflow.
  var simulated: Duration { min(max(self, .zero), .seconds(Int32.max)) }
  var simulatedNanoseconds: UInt64 { UInt64(simulated.attoseconds / 1_000_000_000) }
}
