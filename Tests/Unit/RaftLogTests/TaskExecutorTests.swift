import LogStorage
import RaftLog
import RaftRuntime
import TestSupport
import Testing

@Suite struct TaskExecutorTests {
  let directory = TemporaryDirectory()

  @Test(arguments: [true, false]) func taskOnTheWriterThreadCanEndItsLog(closes: Bool) async throws
  {
    var log = Optional(try await SegmentedLog.open(at: directory.path))
    try await withTaskExecutorPreference(log!.taskExecutor) {
      for index in LogIndex(1)...50 { #expect(try await log!.append("entry".utf8) == index) }
      if closes { try await log!.close() }
      log = nil
      await Task.yield()
    }
  }

  @Test func taskOnTheEventLoopOutlivesItsNode() async throws {
    let node = ReplicatedLog<Bytes>(configuration: .forTests(directory.path))
    try await withTaskExecutorPreference(node.taskExecutor) {
      try await node.withRunning {
        var countOnLoop = 0
        for _ in 0..<50 {
          try await node.append([1])
          if node.preparedRuntime.host.isOnLoop { countOnLoop += 1 }
        }
        #expect(countOnLoop > 0)
      }
      await Task.yield()
    }
  }
}
