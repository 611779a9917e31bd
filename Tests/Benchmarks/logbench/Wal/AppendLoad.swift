import LogBuffers
import LogStorage
import RaftLogToolSupport
import Synchronization

/// Runs the appenders of one scenario against an open log.
struct AppendLoad {
  private let log: SegmentedLog
  private let scenario: AppendScenario
  private let payloads: [Bytes]

  init(log: SegmentedLog, scenario: AppendScenario) {
    self.log = log
    self.scenario = scenario
    payloads = Payloads.random(count: scenario.recordsPerCommit, bytes: scenario.recordBytes)
  }

  /// Appends about `bytes` of payload so that segments grow to their steady-state size.
  func warmUp(bytes: Int) throws {
    let payloads = Payloads.random(count: 3, bytes: 16 << 10)
    for _ in 0..<max(1, bytes / (48 << 10)) { try log.appendBlocking(contentsOf: payloads) }
  }

  func run(for nanoseconds: UInt64) throws -> Sample {
    let start = Clock.nanoseconds
    var sample =
      switch scenario.appenders {
      case .batched: try appendBlocking(payloads, until: start + nanoseconds)
      case .threads: try appendOnThreads(until: start + nanoseconds)
      case .tasks: try appendInTasks(for: nanoseconds, on: nil)
      case .executorTasks: try appendInTasks(for: nanoseconds, on: log.taskExecutor)
      case .paced(let rate):
        try Sample.paced(at: rate, for: nanoseconds) {
          let start = Clock.nanoseconds
          try log.appendBlocking(contentsOf: payloads)
          return Clock.nanoseconds - start
        }
      }
    sample.nanoseconds = Clock.nanoseconds - start
    return sample
  }

  private func appendBlocking(_ batch: [Bytes], until deadline: UInt64) throws -> Sample {
    var (sample, now) = (Sample(), Clock.nanoseconds)
    while now < deadline {
      try log.appendBlocking(contentsOf: batch)
      let after = Clock.nanoseconds
      sample.add(after - now, operations: batch.count)
      now = after
    }
    return sample
  }

  private func appendOnThreads(until deadline: UInt64) throws -> Sample {
    let results = Mutex<[Result<Sample, any Error>]>([])
    try runThreads(payloads.count) { number in
      let result = Result { try appendBlocking([payloads[number]], until: deadline) }
      results.withLock { $0.append(result) }
    }
    return try results.withLock { $0 }.reduce(into: Sample()) { $0.merge(try $1.get()) }
  }

  private func appendInTasks(for nanoseconds: UInt64, on executor: (any TaskExecutor)?) throws
    -> Sample
  {
    try blocking { [log] in
      try await Sample.ofTasks(payloads, for: nanoseconds, on: executor) { payload in
        try await log.append(payload)
        return true
      }
    }
  }
}
