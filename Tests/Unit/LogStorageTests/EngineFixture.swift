import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import Testing

/// A `LogEngine` on a simulated disk. Disk jobs run only when the test executes them.
final class EngineFixture {
  let disk: SimulatedDisk
  var engine: LogEngine
  var driver: SynchronousDriver

  /// Recovers the log on `disk`, or creates a log if the disk is empty.
  ///
  /// `seed` determines UIDs and salts. Use a different seed each time the same log is opened.
  init(
    on disk: SimulatedDisk = SimulatedDisk(), seed: UInt64 = 1,
    _ configure: (inout EngineOptions) -> Void = { _ in }
  ) throws {
    self.disk = disk
    var options = EngineOptions()
    options.segmentBytes = 64 << 10
    options.initialSegmentBytes = 64 << 10
    options.reserveBytes = 0
    configure(&options)
    let plan = try LogOpener.open(disk, options: options, seed: seed, reporter: .silent)
    engine = LogEngine(plan.opened, options: options, seed: seed + 1)
    driver = SynchronousDriver(directory: disk, onFailure: .abort)
  }

  func append(_ text: String) throws -> LogIndex {
    let payload = Bytes(text)
    return try engine.append(payload.span, term: 0).index
  }

  func nextWriterSteps(at now: Duration = .zero) -> [DiskStep]? {
    engine.nextJob(.writer, now: now)?.steps
  }

  /// Dequeues the next writer job, and fails the test if there is none.
  func requireWriterJob() throws -> DiskJob {
    let job = engine.nextJob(.writer, now: .zero)
    return try #require(job)
  }

  /// Executes a job and reports its completion to the engine.
  func execute(_ job: DiskJob, _ lane: Lane, at now: Duration = .zero) throws {
    try run(job.steps, lane)
    engine.completed(job.id, nil, now: now)
  }

  /// Executes steps without notifying the engine.
  func run(_ steps: [DiskStep], _ lane: Lane) throws {
    if let failure = driver.execute(steps, on: lane) { throw failure.error }
  }

  /// Executes jobs until both lanes are idle.
  func runUntilIdle(at now: Duration = .zero) throws {
    while try driver.runNextJob(of: &engine, now: now) {}
  }
}
