import LogBuffers
import LogIO

/// The measurements from one timed run.
struct Sample: Sendable {
  var operations = 0
  var nanoseconds: UInt64 = 0
  /// The total CPU time, or `nil` if it was not measured.
  var cpuNanoseconds: UInt64?
  var latencies = LatencyHistogram()

  /// Returns the rate per second of an event that occurred `count` times during the run.
  func rate(of count: Int) -> Double { Double(count) * 1e9 / Double(max(nanoseconds, 1)) }

  mutating func add(_ latency: UInt64, operations: Int = 1) {
    self.operations += operations
    latencies.add(latency)
  }

  /// Adds the operations and latencies of a client that ran concurrently.
  mutating func merge(_ other: Sample) {
    operations += other.operations
    latencies.merge(other.latencies)
  }

  /// Takes a sample with `body`, and adds the CPU time that `processes` used meanwhile. If there
  /// are none, adds that of this process.
  static func withCPUTime(of processes: [Int32] = [], _ body: () throws -> Sample) rethrows
    -> Sample
  {
    let before = CPUTime.nanoseconds(of: processes)
    var sample = try body()
    if let before, let after = CPUTime.nanoseconds(of: processes) {
      sample.cpuNanoseconds = after - before
    }
    return sample
  }

  /// Calls `body` at a fixed rate. It returns its latency, to which any wait for its predecessor adds.
  static func paced<Failure>(
    at rate: Int, for nanoseconds: UInt64, _ body: () throws(Failure) -> UInt64
  ) throws(Failure) -> Sample {
    var (sample, backlog) = (Sample(nanoseconds: nanoseconds), UInt64(0))
    let (start, interval, parker) = (Clock.nanoseconds, 1_000_000_000 / rate, Parker())
    for due in stride(from: start, to: start + nanoseconds, by: interval) {
      while case let now = Clock.nanoseconds, now < due {
        parker.park(timeout: .nanoseconds(due - now))
      }
      let latency = try backlog + body()
      sample.add(latency)
      backlog = latency - min(latency, UInt64(interval))
    }
    return sample
  }

  /// Runs one task per payload for the given duration. Each calls `append` in a loop, and counts
  /// the calls that return `true`.
  static func ofTasks(
    _ payloads: [Bytes], for nanoseconds: UInt64, on executor: (any TaskExecutor)? = nil,
    _ append: @escaping @Sendable (Bytes) async throws -> Bool
  ) async throws -> Sample {
    try await withThrowingTaskGroup(of: Sample.self) { tasks in
      let start = Clock.nanoseconds
      for payload in payloads {
        tasks.addTask(executorPreference: executor) {
          var (sample, now) = (Sample(), Clock.nanoseconds)
          while now < start + nanoseconds {
            let isAppended = try await append(payload)
            let after = Clock.nanoseconds
            if isAppended { sample.add(after - now) }
            now = after
          }
          return sample
        }
      }
      var total = Sample()
      for try await sample in tasks { total.merge(sample) }
      total.nanoseconds = Clock.nanoseconds - start
      return total
    }
  }
}
