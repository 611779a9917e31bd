import RaftLogToolSupport

/// A combination of record size and concurrency to benchmark.
struct AppendScenario {
  enum Appenders {
    /// One thread that commits a batch of `records` records per call.
    case batched(records: Int)
    /// Threads that each append one record per blocking call.
    case threads(Int)
    /// Tasks that each append one record per async call.
    case tasks(Int)
    /// The same on `SegmentedLog.taskExecutor`.
    case executorTasks(Int)
    /// One thread that pauses between appends.
    case paced(perSecond: Int)
  }

  let recordBytes: Int
  let appenders: Appenders

  static let all =
    closedLoops + [AppendScenario(recordBytes: 16 << 10, appenders: .paced(perSecond: 200))]
  private static let closedLoops: [AppendScenario] =
    [128, 1 << 10, 16 << 10].flatMap { bytes in
      [1, 64].map { AppendScenario(recordBytes: bytes, appenders: .batched(records: $0)) }
    } + [1, 16, 64].map { AppendScenario(recordBytes: 1 << 10, appenders: .threads($0)) }
    + [1, 16, 64].map { AppendScenario(recordBytes: 1 << 10, appenders: .tasks($0)) }
    + [1, 64].map { AppendScenario(recordBytes: 1 << 10, appenders: .executorTasks($0)) }

  var name: String {
    let size = TextFormat.bytes(recordBytes)
    return switch appenders {
    case .batched(let records): "\(size) x \(records)"
    case .threads(let count): "\(size), \(count) thread\(count == 1 ? "" : "s")"
    case .paced(let rate): "\(size) at \(rate)/s"
    case .executorTasks(let count): "\(size), \(count) inline"
    case .tasks(let count): "\(size), \(count) task\(count == 1 ? "" : "s")"
    }
  }

  /// The number of records per commit, assuming that every commit includes all appenders.
  var recordsPerCommit: Int {
    switch appenders {
    case .batched(let count): count
    default: appenderCount
    }
  }

  var appenderCount: Int {
    switch appenders {
    case .batched, .paced: 1
    case .threads(let count), .tasks(let count), .executorTasks(let count): count
    }
  }

  /// The values of the placeholders in an external benchmark's command.
  var substitutions: [String: String] {
    let batch = recordsPerCommit / appenderCount
    return [
      "{bytes}": "\(recordBytes)", "{batch}": "\(batch)", "{threads}": "\(appenderCount)",
    ]
  }

  /// The size of each probe write: the payload of one commit, rounded up to a multiple of 4 KiB.
  ///
  /// The size excludes the log's headers, so the cost of writing them lowers the log's ratio.
  var probeBytes: Int { (recordBytes * recordsPerCommit + 4095) / 4096 * 4096 }
}
