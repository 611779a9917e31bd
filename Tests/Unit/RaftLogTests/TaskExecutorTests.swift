import LogStorage
import NIOCore
import NIOPosix
import RaftLog
import RaftRuntime
import Synchronization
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

  enum Poll: CaseIterable { case yield, status, rejectedAppend }

  @Test(arguments: Poll.allCases) func busyTaskLetsTheLoopReadSockets(poll: Poll) async throws {
    let loop = MultiThreadedEventLoopGroup.singleton.next()
    var configuration = NodeConfiguration.forTests(directory.path)
    configuration.eventLoopGroup = loop
    let node = ReplicatedLog<Bytes>(configuration: configuration)
    let isAccepted = Atomic(false)
    let oversized = Bytes([UInt8](repeating: 0, count: 5 << 20))
    let listener = try await ServerBootstrap(group: loop).childChannelInitializer {
      isAccepted.store(true, ordering: .relaxed)
      return $0.close()
    }.bind(host: "127.0.0.1", port: 0).get()
    try await node.withRunning {
      try await withTaskExecutorPreference(node.taskExecutor) {
        try await node.append([1])
        _ = ClientBootstrap(group: loop).connect(to: listener.localAddress!)
        while !isAccepted.load(ordering: .relaxed) {
          switch poll {
          case .yield: await Task.yield()
          case .status: _ = try await node.status()
          case .rejectedAppend: #expect((try? await node.append(oversized)) == nil)
          }
        }
      }
    }
    try await listener.close()
  }

  @Test func executorThatChildTasksInheritOutlivesItsNode() {
    var node = Optional(ReplicatedLog<Bytes>(configuration: .forTests(directory.path)))
    weak let executor = node?.taskExecutor
    weak let released = node
    #expect(executor === node?.taskExecutor)
    node = nil
    #expect(executor != nil && released == nil)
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
