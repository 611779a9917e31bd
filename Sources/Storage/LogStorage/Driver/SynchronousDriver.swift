package import LogIO

/// Executes the jobs of a `LogEngine` one at a time on the calling thread.
///
/// Use this driver when nothing else runs the engine: at startup, in offline tools and in tests.
/// Writer jobs take priority over background jobs.
package struct SynchronousDriver: ~Copyable {
  /// How the driver handles a failed job.
  package enum FailurePolicy: Sendable {
    /// Throws the I/O error. The job stays in flight, so the caller must discard the engine.
    case abort
    /// Lets the engine decide whether to continue, fail requests or poison the log.
    case reportToEngine
  }

  private let failurePolicy: FailurePolicy
  private var writer: DiskExecutor
  private var background: DiskExecutor

  package init(directory: any StorageDirectory, onFailure failurePolicy: FailurePolicy) {
    self.failurePolicy = failurePolicy
    writer = DiskExecutor(directory: directory)
    background = DiskExecutor(directory: directory)
  }

  /// Runs jobs until the request with `ticket` is durable.
  ///
  /// - Throws: The error of the first request that failed, which may be an earlier request.
  package mutating func run(_ engine: inout LogEngine, untilDurable ticket: Ticket) throws(LogError)
  {
    do {
      while engine.durableTicket < ticket, try runNextJob(of: &engine) {}
    } catch {
      throw LogError(error)
    }
    // The durable ticket also advances past failed requests.
    if let failure = engine.drainFailures().first { throw failure.error }
    guard engine.durableTicket >= ticket else {
      throw engine.poison ?? LogError(.poisoned, "the log stalled before a request became durable")
    }
  }

  /// Runs the engine's next job and reports its result.
  ///
  /// - Returns: `false` if neither lane has a job.
  package mutating func runNextJob(of engine: inout LogEngine, now: Duration = .zero)
    throws(StorageError) -> Bool
  {
    for lane in [Lane.writer, .background] {
      guard let job = engine.nextJob(lane, now: now) else { continue }
      let failure = execute(job.steps, on: lane)
      if let failure, failurePolicy == .abort { throw failure.error }
      engine.completed(job.id, failure, now: now)
      return true
    }
    return false
  }

  /// Executes `steps` with the open files of `lane`, without reporting the result to an engine.
  package mutating func execute(_ steps: [DiskStep], on lane: Lane) -> StepFailure? {
    switch lane {
    case .writer: writer.execute(steps)
    case .background: background.execute(steps)
    }
  }
}
