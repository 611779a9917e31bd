import LogIO
import RaftLog
import RaftNode
import TestSupport
import Testing

/// Tests that an embedded node never starts on the directory of an interrupted quorum recovery.
@Suite struct StagedDirectoryTests {
  private struct Interruption: Error {}

  private let scratch = TemporaryDirectory()
  private var target: String { "\(scratch.path)/new" }

  /// Returns the recovery of a stopped node whose sum is 7, partly in a snapshot.
  private func makeRecovery() async throws -> QuorumRecovery {
    let path = "\(scratch.path)/old"
    let node = Sum.node(.forTests(path))
    try await node.withRunning {
      try await node.perform(3)
      _ = try await node.takeSnapshot()
      try await node.perform(4)
    }
    return try QuorumRecovery(from: POSIXDirectory(path: path))
  }

  /// Recovers into `path`, and passes the names of the staged files to `beforeMoving`.
  private func run(
    _ recovery: QuorumRecovery, into path: String,
    beforeMoving: ([String]) throws -> Void = { _ in }
  ) throws {
    try StagedDirectory(path: path).publish { staging in
      _ = try recovery.createCluster(
        1, at: "", in: staging, options: NodeOptions(), seed: 1, reporter: StorageReporter(nil))
      try beforeMoving(staging.list().map(\.name))
    }
  }

  private func expectRefusalUntilRepeated(_ recovery: QuorumRecovery, at path: String) async throws
  {
    let error = await #expect(throws: LogError.self) {
      try await Sum.node(.forTests(path)).withRunning {}
    }
    #expect(error?.code == .notALogDirectory)
    #expect(error?.message.contains("`raftlog recover-quorum` again") == true)
    try run(recovery, into: path)
    let node = Sum.node(.forTests(path))
    #expect(try await node.withRunning { try await node.read { $0.value } } == 7)
  }

  @Test func nodeRefusesRecoveryThatFailedWhileWriting() async throws {
    let recovery = try await makeRecovery()
    #expect(throws: Interruption.self) {
      try run(recovery, into: target) { _ in throw Interruption() }
    }
    try await expectRefusalUntilRepeated(recovery, at: target)
  }

  @Test func nodeRefusesRecoveryThatFailedAtAnyMove() async throws {
    let recovery = try await makeRecovery()
    var names: [String] = []
    try run(recovery, into: target) { names = $0.filter { $0 != "LOCK" } }
    try #require(names.count >= 6)
    for name in names {
      let directory = try POSIXDirectory(path: "\(target)-\(name)", create: true)
      // A file cannot replace a directory, so the recovery ends at this file.
      let error = #expect(throws: StorageError.self) {
        try run(recovery, into: directory.path) { _ in try directory.makeDirectory(name) }
      }
      #expect(error?.operation == .rename)
      try directory.removeDirectory(name)
      try await expectRefusalUntilRepeated(recovery, at: directory.path)
    }
  }

  @Test func nodeRefusesRecoveryThatADevelopmentBuildLeftUnfinished() async throws {
    _ = try POSIXDirectory(path: "\(target).unfinished", create: true)
    try await expectRefusalUntilRepeated(makeRecovery(), at: target)
  }
}
