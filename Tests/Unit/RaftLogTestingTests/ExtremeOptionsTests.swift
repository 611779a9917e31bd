import LogStorage
import Raft
import RaftLog
import RaftLogTesting
import Testing

/// Each extreme value of an option must be rejected at startup, or leave a cluster working.
@Suite struct ExtremeOptionsTests {
  private func check<Value>(_ options: [WritableKeyPath<NodeOptions, Value>], _ values: [Value]) {
    for (number, option) in options.enumerated() {
      for value in values {
        do {
          try run { $0[keyPath: option] = value }
        } catch {
          #expect((error as? NodeError)?.code == .invalidOptions, "\(number), \(value): \(error)")
        }
      }
    }
  }

  /// Elects a leader, and has a follower catch up from its snapshot.
  private func run(_ change: @escaping (inout NodeOptions) -> Void) throws {
    let cluster = try SumCluster {
      var configuration = $0
      change(&configuration.options)
      return Sum.node(configuration)
    }
    let leader = try cluster.leader()
    let follower = leader % 3 + 1
    cluster.kill(follower)
    for _ in 0..<3 {
      _ = try cluster.wait { [node = cluster[leader]] in
        try await node.perform(1)
        try await node.takeSnapshot()
      }
    }
    try cluster.restart(follower)
    let sum = try cluster.wait { [node = cluster[follower]] in try await node.perform(1) }
    #expect(sum == 4)
  }

  @Test func sizes() {
    check(
      [
        \.raft.messageBytesMax, \.raft.inflightMessagesMax, \.raft.inflightBytesMax,
        \.raft.uncommittedBytesMax, \.raft.tailBytesMax, \.raft.tailBytesKept,
        \.raft.waitingReadsMax, \.raft.segmentBytesMax, \.raft.chunkBytes, \.raft.chunksMax,
        \.engine.segmentBytes, \.engine.initialSegmentBytes, \.engine.zeroFillBytes,
        \.engine.bulkWriteBytes, \.engine.entryBytesMax, \.engine.batchBytesMax,
        \.engine.pendingBytesMax, \.engine.tailCacheBytesMax, \.engine.paddingBytesMax,
        \.engine.manifestPreallocationBytes, \.engine.reserveBytes, \.snapshots!.bytesKept,
        \.segmentTransferBytesMin,
      ], [Int.min, 0, .max])
    check([\.raft.clockDriftMax, \.engine.bytesMax, \.snapshots!.logBytes], [Int.min, 0, .max])
    check([\.snapshots!.entries], [0, UInt64.max])
  }

  @Test func durations() {
    let values = [Duration.seconds(Int64.min), .zero, .nanoseconds(1), .seconds(Int64.max)]
    check(
      [
        \.raft.electionTimeout, \.raft.electionTimeoutMax, \.raft.heartbeatInterval,
        \.raft.commitDelay, \.engine.syncMarkerDelay, \.engine.watermarkInterval,
        \.snapshots!.retryInterval,
      ], values)
    check([\.scrubCycle], values.map(Optional.some))
  }
}
