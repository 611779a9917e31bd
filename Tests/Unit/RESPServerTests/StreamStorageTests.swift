import LogBuffers
import LogFormat
import LogIO
import LogStorage
import RESPKeyspace
import RESPServer
import Raft
import RaftLog
import RaftLogTesting
import RaftNode
import SimulatedIO
import Testing

/// Tests the storage of stream records in the logs of a simulated cluster.
@Suite struct StreamStorageTests {
  private let cluster: TestCluster<ReplicatedStateMachine<KeyspaceMachine>>
  private static let entryBytesMax = 32 << 10

  init() throws {
    cluster = try TestCluster {
      var configuration = $0
      configuration.requestTimeout = .seconds(1)
      configuration.options.engine.compression = .none
      configuration.options.engine.entryBytesMax = Self.entryBytesMax
      configuration.options.raft.tailBytesKept = 0
      configuration.options.scrubCycle = nil
      return ReplicatedStateMachine(configuration: configuration, extentBytes: 8 << 10)
    }
    _ = try cluster.leader()
  }

  private func startServices(stepBytes: Int = 1 << 20) {
    var policy = CleaningPolicy()
    (policy.slackBytes, policy.stepBytes) = (64 << 10, stepBytes)
    for id in cluster.nodes {
      _ = KeyspaceServices(cluster[id], on: cluster.host(of: id), cleaning: policy)
    }
  }

  private func entry(_ command: [String]) -> Bytes {
    Transaction(requests: [.command(command.map { Array($0.utf8) })]).encoded
  }

  @discardableResult
  private func send(_ command: String..., on node: NodeID? = nil) throws -> LogIndex {
    try cluster.perform(entry(command), on: node).index
  }

  /// Appends about 400 KiB of log, and returns the index of the deletion that makes it garbage.
  @discardableResult
  private func appendGarbage() throws -> LogIndex {
    for _ in 0..<20 { try send("XADD", "junk", "*", "f", String(repeating: "j", count: 16_000)) }
    return try send("DEL", "junk")
  }

  private func runtime(_ node: NodeID) -> NodeHandle { cluster[node].preparedRuntime }

  /// Calls `body` on a node's event loop, and waits for the value that it passes on.
  private func onLoop<Value: Sendable>(
    of node: NodeID,
    _ body: @escaping @Sendable (NodeHandle, @escaping @Sendable (Value) -> Void) -> Void
  ) throws -> Value {
    let (runtime, promise) = (runtime(node), Promise<Value, Never>())
    runtime.host.execute { body(runtime) { promise.complete(.success($0)) } }
    for _ in 0..<2000 where promise.currentResult == nil { cluster.advance(by: .milliseconds(10)) }
    return try #require(promise.currentResult).get()
  }

  private func read(_ index: LogIndex, on node: NodeID) throws -> Bytes? {
    let deadline = cluster.now + .seconds(10)
    while true {
      let result = try onLoop(of: node) { $0.readEntries(from: index, through: index, $1) }
      guard case .failure(let error) = result, error.code == .notLeader, cluster.now < deadline
      else { return try result.get().entries.first?.payload }
      cluster.advance(by: .milliseconds(100))
    }
  }

  private func expectError(
    _ code: ReplicatedLogError.Code, reading index: LogIndex, on node: NodeID,
    sourceLocation: SourceLocation = #_sourceLocation
  ) {
    let error = #expect(throws: ReplicatedLogError.self, sourceLocation: sourceLocation) {
      try read(index, on: node)
    }
    #expect(error?.code == code, sourceLocation: sourceLocation)
  }

  /// Returns the entry that holds the oldest record, as a node reads it from its own log.
  private func oldestRecord(on node: NodeID) throws -> (index: LogIndex, text: String) {
    let plan = try cluster.read(on: node) { $0.keyspace.planRelocation(bytesMax: 1) }
    let index = try #require(plan?.records.first).location.index
    return (index, String(decoding: try #require(try read(index, on: node)).array, as: UTF8.self))
  }

  private func appliedIndex() throws -> LogIndex { try cluster.read { $0.keyspace.appliedIndex } }

  private func corrupt(_ text: String, on node: NodeID) throws {
    cluster.advance(by: .seconds(1))
    let disk = cluster[diskOf: node]
    for file in try disk.list() where SegmentName(file.name) != nil {
      let handle = try disk.open(file.name, .update)
      let bytes = try handle.read(file.size, at: 0).array
      guard let range = bytes.firstRange(of: Array(text.utf8)) else { continue }
      return try handle.write(Bytes("?"), at: range.lowerBound)
    }
    Issue.record("node \(node) does not store \(text)")
  }

  @Test func logIsPackedFromTheEndOfARoundUntilTheNextCommand() throws {
    func packedAfter() throws -> LogIndex? { try cluster.read { $0.liveData.packedAfter } }
    try send("XADD", "old", "*", "f", "kept")
    let deletion = try appendGarbage()
    #expect(try packedAfter() == nil)
    startServices()
    cluster.advance(by: .seconds(5))
    #expect(try packedAfter() ?? 0 > deletion)
    try send("DEL", "missing")
    #expect(try packedAfter() == nil)
  }

  // MARK: Reads and pins

  @Test func readOfMissingEntryFails() throws { expectError(.notLeader, reading: 100, on: 1) }

  @Test(arguments: [true, false]) func pinDelaysCompaction(isReleased: Bool) throws {
    let index = try send("XADD", "junk", "*", "f", "v")
    let pin: LogPin = try onLoop(of: 1) { $1($0.pinEntries(from: index)) }
    try appendGarbage()
    cluster.advance(by: .seconds(50))
    expectError(.trimmed, reading: index, on: 2)
    #expect(try read(index, on: 1) != nil)
    if isReleased { pin.release() }
    cluster.advance(by: .seconds(isReleased ? 3 : 13))
    expectError(.trimmed, reading: index, on: 1)
  }

  // MARK: Cleaning

  @Test func oldRecordIsRelocatedOnEveryReplica() throws {
    startServices()
    let index = try send("XADD", "old", "*", "f", "the old record")
    let end = try appendGarbage()
    cluster.advance(by: .seconds(10))
    for node in cluster.nodes {
      let record = try oldestRecord(on: node)
      #expect(record.index > end && record.text.hasSuffix("the old record"))
      expectError(.trimmed, reading: index, on: node)
    }
  }

  @Test func recordThatFillsAnEntryIsRelocated() throws {
    startServices()
    let size = Self.entryBytesMax - entry(["XADD", "old", "*", "f", ""]).count
    try send("XADD", "old", "*", "f", "a small record")
    let index = try send("XADD", "old", "*", "f", String(repeating: "v", count: size))
    try appendGarbage()
    cluster.advance(by: .seconds(10))
    expectError(.trimmed, reading: index, on: 1)
  }

  /// With one record per step, the relocated records are as sparse as they were before.
  @Test func cleaningEndsOnAnIdleCluster() throws {
    for _ in 0..<100 { try send("XADD", "old", "*", "f", "v") }
    let end = try appliedIndex()
    startServices(stepBytes: 1)
    cluster.advance(by: .seconds(30))
    let steps = try appliedIndex() - end
    #expect(steps >= 50)
    cluster.advance(by: .seconds(30))
    #expect(try appliedIndex() == end + steps)
  }

  @Test func newLeaderContinuesCleaning() throws {
    let index = try send("XADD", "old", "*", "f", "the old record")
    try appendGarbage()
    startServices()
    cluster.kill(try cluster.leader())
    cluster.advance(by: .seconds(10))
    let leader = try cluster.leader()
    let record = try oldestRecord(on: leader)
    #expect(record.index > index && record.text.hasSuffix("the old record"))
  }

  @Test func cleanerWaitsForTheRepairOfACorruptRecord() throws {
    let index = try send("XADD", "old", "*", "f", "the old record")
    try appendGarbage()
    try corrupt("the old record", on: try cluster.leader())
    startServices()
    cluster.advance(by: .seconds(10))
    for node in cluster.nodes {
      let record = try oldestRecord(on: node)
      #expect(record.index > index && record.text.hasSuffix("the old record"))
    }
  }

  @Test func unrepairableRecordBlocksCleaningUntilItIsDeleted() throws {
    try send("XADD", "old", "1", "f", "the lost record")
    let index = try send("XADD", "old", "2", "f", "the intact record")
    let end = try appendGarbage()
    for node in cluster.nodes { try corrupt("the lost record", on: node) }
    startServices()
    cluster.advance(by: .seconds(60))
    #expect(try appliedIndex() == end)
    try send("XDEL", "old", "1")
    cluster.advance(by: .seconds(40))
    let record = try oldestRecord(on: try cluster.leader())
    #expect(record.index > index && record.text.hasSuffix("the intact record"))
  }
}
