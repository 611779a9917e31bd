import LogBuffers
import LogFormat
import LogStorage
import Raft
import RaftLog
import RaftLogTesting
import SimulatedIO
import Testing

/// The state has 640 KB. The follower receives 320 KB/s while clients write 160 KB/s, so the leader
/// takes several snapshots during each transfer.
@Suite struct SlowCatchUpTests {
  private static let keys = 80

  private func makeCluster(quota: Int?) throws -> BlobCluster {
    try Blobs.cluster {
      $0.engine.bytesMax = quota
      // Under this quota, segments keep their initial size. The smallest would be half overhead.
      $0.engine.initialSegmentBytes = 40 << 10
      $0.snapshots?.entries = quota == nil ? 10 : nil
      $0.raft.chunkBytes = 12_000
      $0.raft.messageBytesMax = 20_000
    }
  }

  private func write(_ count: Int, to cluster: BlobCluster, on leader: NodeID) throws {
    for i in 0..<count {
      try cluster.perform(Blobs.set(i % Self.keys, bytes: 8000), on: leader)
      cluster.advance(by: .milliseconds(50))
    }
  }

  /// Returns a follower that needs a snapshot and is behind a slow link.
  private func makeLaggingFollower(in cluster: BlobCluster, joins: Bool = false) async throws
    -> NodeID
  {
    let (leader, follower) = (try cluster.leader(), joins ? 4 : try cluster.follower())
    if !joins { cluster.kill(follower) }
    try write(Self.keys + 10, to: cluster, on: leader)
    try joins ? cluster.join(follower) : cluster.restart(follower)
    cluster.host(of: follower).limitBandwidth(bytesPerSecond: 320_000)
    if joins {
      cluster.start { try await cluster[leader].addLearner(4, at: cluster.address(of: 4)) }
    }
    return follower
  }

  @Test(arguments: [nil, 900 << 10], [false, true])
  func followerCatchesUpWhileSnapshotsAreTaken(quota: Int?, joins: Bool) async throws {
    let cluster = try makeCluster(quota: quota)
    let leader = try cluster.leader()
    let follower = try await makeLaggingFollower(in: cluster, joins: joins)
    try write(130, to: cluster, on: leader)
    let commit = try await cluster.status(of: leader).commit
    #expect(try await cluster.status(of: follower).applied + 3 >= commit)
    #expect(try cluster.snapshotFileCount(of: leader) <= 2)
  }

  @Test func deadFollowerReleasesItsSnapshotAndEntries() async throws {
    let cluster = try makeCluster(quota: nil)
    let leader = try cluster.leader()
    let follower = try await makeLaggingFollower(in: cluster)
    try write(30, to: cluster, on: leader)
    cluster.kill(follower)
    let held = try await cluster.status(of: leader).compacted
    #expect(try cluster.snapshotFileCount(of: leader) == 3)
    cluster.advance(by: .seconds(11))
    #expect(try await cluster.status(of: leader).compacted > held)
    #expect(try cluster.snapshotFileCount(of: leader) == 2)
  }

  @Test func followerThatIsTooSlowDoesNotStopWrites() async throws {
    let cluster = try makeCluster(quota: 900 << 10)
    let leader = try cluster.leader()
    let follower = try await makeLaggingFollower(in: cluster)
    cluster.host(of: follower).limitBandwidth(bytesPerSecond: 140_000)
    try write(180, to: cluster, on: leader)
    #expect(try await cluster.status(of: follower).snapshot != nil, "the transfer must finish")
  }
}
