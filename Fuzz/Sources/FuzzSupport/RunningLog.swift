import LogFormat
import LogIO
package import LogRecovery
package import LogStorage
package import SimulatedIO

/// Drives a `LogEngine` on a `SimulatedDisk` one disk step at a time, without threads or a clock.
///
/// The engine and its recovery are the production code. `pump` and `close` assume a healthy disk,
/// so they treat a failed disk step or request as a bug and trap.
package final class RunningLog {
  /// The recovery plan that was executed when the log was opened.
  package let plan: RecoveryPlan
  package var engine: LogEngine
  /// The simulated time passed to the engine.
  package var now: Duration = .zero
  private var random: SplitMix64
  private var writer: LaneExecutor
  private var background: LaneExecutor

  /// Recovers the log on `disk`, or creates a log if none exists.
  package init(opening disk: SimulatedDisk, options: EngineOptions, seed: UInt64) throws(LogError) {
    var random = SplitMix64(seed: seed)
    plan = try LogOpener.open(disk, options: options, seed: random.next(), reporter: .silent)
    engine = LogEngine(plan.opened, options: options, seed: random.next())
    self.random = random
    writer = LaneExecutor(disk)
    background = LaneExecutor(disk)
  }

  /// Runs up to `steps` disk steps, randomly interleaving the writer and background lanes.
  ///
  /// - Returns: `true` if both lanes are idle.
  @discardableResult
  package func pump(steps: Int = .max) -> Bool {
    var remaining = steps
    while true {
      if writer.isIdle { writer.begin(engine.nextJob(.writer, now: now)) }
      if background.isIdle { background.begin(engine.nextJob(.background, now: now)) }
      if writer.isIdle && background.isIdle { return true }
      if remaining == 0 { return false }
      remaining -= 1
      let runsWriter = background.isIdle || (!writer.isIdle && random.next() & 1 == 0)
      guard let jobID = runsWriter ? writer.step() : background.step() else { continue }
      engine.completed(jobID, nil, now: now)
      if let failure = engine.drainFailures().first {
        fail("a request failed on a healthy disk: \(failure.error)")
      }
    }
  }

  /// Shuts the log down cleanly. Do not submit requests afterwards.
  package func close() {
    do {
      _ = try engine.close()
    } catch {
      fail("failed to close a healthy log: \(error)")
    }
    pump()
    expect(engine.isClosed, "close did not complete")
  }
}

/// Executes the current job of one engine lane, step by step.
private struct LaneExecutor: ~Copyable {
  private var job: DiskJob?
  private var nextStep = 0
  private var executor: DiskExecutor

  init(_ disk: SimulatedDisk) { executor = DiskExecutor(directory: disk) }

  var isIdle: Bool { job == nil }

  mutating func begin(_ job: DiskJob?) {
    self.job = job
    nextStep = 0
  }

  /// Runs the next step. Returns the job's ID if the job is now complete.
  mutating func step() -> JobID? {
    guard let job else { return nil }
    if nextStep < job.steps.count {
      do {
        try executor.run(job.steps[nextStep])
      } catch {
        fail("a step failed on a healthy disk: \(error)")
      }
      nextStep += 1
    }
    guard nextStep >= job.steps.count else { return nil }
    self.job = nil
    return job.id
  }
}

extension EngineOptions {
  /// Options with small limits, so that rare events such as segment rollover occur every few
  /// entries.
  package static var tiny: EngineOptions {
    var options = EngineOptions()
    options.segmentBytes = EngineOptions.segmentBytesMin
    options.initialSegmentBytes = EngineOptions.segmentBytesMin
    options.entryBytesMax = 8 << 10
    options.batchBytesMax = 8 << 10
    options.manifestPreallocationBytes = 1 << 10
    options.reserveBytes = 0
    options.compression = .none
    return options
  }
}
