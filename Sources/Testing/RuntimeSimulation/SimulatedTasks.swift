import RaftLogTesting

/// Runs Swift tasks as events of a `SimulatedWorld`, so that the seed determines their order.
///
/// All jobs run on the thread that steps the world. The classes of this module rely on that for
/// their `Sendable` conformances. A task must not use a real clock or start an unstructured task
/// except through `start`.
final class SimulatedTasks: TaskExecutor, @unchecked Sendable {
  /// A host that runs no node and never fails.
  private let host: SimulatedHost
  /// The names of the tasks that have not finished.
  private(set) var unfinished: [String] = []

  init(in world: SimulatedWorld) { host = SimulatedHost(0, in: world) }

  func enqueue(_ job: consuming ExecutorJob) {
    let job = UnownedJob(job)
    _ = host.execute { [self] in unsafe job.runSynchronously(on: asUnownedTaskExecutor()) }
  }

  func start(_ name: String, _ body: @escaping @Sendable () async -> Void) {
    unfinished.append(name)
    Task.detached(executorPreference: self) { [self] in
      await body()
      unfinished.remove(at: unfinished.firstIndex(of: name)!)
    }
  }

  func sleep(for duration: Duration) async {
    await withCheckedContinuation { continuation in
      host.execute(at: host.now + duration) { continuation.resume() }
    }
  }
}
