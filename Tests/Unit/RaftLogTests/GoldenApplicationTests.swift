import LogFormat
import LogIO
import LogRecovery
import LogStorage
import RaftClusterTools
import RaftLog
import TestSupport
import Testing

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// Opens the directories that applications of format version 2 wrote. See the README of the golden
/// files in `LogStorageTests`.
@Suite struct GoldenApplicationTests {
  private static let root = URL(filePath: #filePath).deletingLastPathComponent()
    .appending(path: "Golden").path
  private static let outputPath = ProcessInfo.processInfo.environment["RAFTLOG_WRITE_GOLDEN"]

  private let scratch = TemporaryDirectory()

  private static var options: EngineOptions {
    var options = EngineOptions()
    (options.segmentBytes, options.initialSegmentBytes) = (64 << 10, 32 << 10)
    (options.reserveBytes, options.manifestPreallocationBytes) = (0, 1 << 10)
    options.paddingBytesMax = 0
    return options
  }

  private func copy(_ name: String, of version: String = "version-2") throws -> String {
    let path = "\(scratch.path)/\(name)"
    try FileManager.default.copyItem(atPath: "\(Self.root)/\(version)/\(name)", toPath: path)
    return path
  }

  private func node(at path: String) -> ReplicatedStateMachine<Sum> {
    var configuration = NodeConfiguration.forTests(path)
    configuration.options.engine = Self.options
    return Sum.node(configuration)
  }

  private func host(at path: String, snapshotEntries: UInt64? = nil) async throws
    -> GroupHost<ReplicatedStateMachine<Sum>>
  {
    let (node, port) = (NodeConfiguration.forTests(path), try await LocalCluster.reservePorts(1)[0])
    var configuration = HostConfiguration(id: 1, directory: path, hosts: [1: "127.0.0.1:\(port)"])
    (configuration.logger, configuration.requestTimeout) = (node.logger, node.requestTimeout)
    (configuration.options.engine, configuration.reserveBytes) = (Self.options, 0)
    var snapshots = SnapshotPolicy()
    snapshots.entries = snapshotEntries
    configuration.options.snapshots = snapshots
    return GroupHost(configuration) { Sum.node($0) }
  }

  private func withLog(at path: String, _ body: (TypedLog<Int>) async throws -> Void) async throws {
    var options = LogOptions()
    options.engine = Self.options
    let log = TypedLog(try SegmentedLog.open(path, options: options), codec: .json(Int.self))
    try await body(log)
    try await log.base.close()
  }

  private func newestSnapshot(in path: String) throws -> SnapshotHeader {
    let directory = try POSIXDirectory(path: path)
    let name = try #require(try directory.list().compactMap { SnapshotName($0.name) }.max())
    return try SnapshotContent(name.description, in: directory).header
  }

  @Test func standaloneLogLoadsItsSnapshotAndRepackedEntries() async throws {
    let path = try copy("standalone")
    let evidence = try DirectoryEvidence.collect(POSIXDirectory(path: path), depth: .full)
    #expect(evidence.segments.contains { $0.record.purpose == .repacked })
    #expect(evidence.epochs.epochs.map(\.firstIndex) == [1, 21, 39])
    #expect(try newestSnapshot(in: path).epochs == evidence.epochs.prefix(through: 30))
    try await withLog(at: path) { log in
      #expect(try await log.loadSnapshot(as: [Int].self) == Array(1...30))
      try await log.append(61)
      let values = try await log.entries(from: .afterSnapshot).reduce(into: []) {
        $0.append($1.value)
      }
      #expect(values == Array(31...61))
    }
  }

  @Test func embeddedNodeKeepsItsStateKeysAndEpochs() async throws {
    let path = try copy("embedded")
    let old = try newestSnapshot(in: path).epochs
    let node = node(at: path)
    try await node.withRunning {
      #expect(try await node.read(\.value) == 111)
      #expect(try await node.perform(1, idempotencyKey: "in the snapshot") == 1)
      #expect(try await node.perform(100, idempotencyKey: "after the snapshot") == 111)
      #expect(try await node.perform(1000) == 1111)
      _ = try await node.takeSnapshot()
    }
    let new = try newestSnapshot(in: path).epochs.epochs
    #expect(old.epochs.count == 2 && new.starts(with: old.epochs))
    #expect(Set(new.map(\.id)).count == 3)
  }

  @Test(arguments: ["version-2", "0.1.0"]) func hostKeepsItsGroups(version: String) async throws {
    let path = try copy("host", of: version)
    _ = try newestSnapshot(in: "\(path)/directory")
    let host = try await host(at: path)
    try await host.withRunning {
      let names = try await host.groups().map(\.group.name)
      #expect(names == ["old", "new"])
      #expect(try await host.group("old")?.perform(1000) == 1011)
      #expect(try await host.group("new")?.perform(1000) == 1100)
      #expect(try await host.create("deleted", members: [1]).perform(1000) == 1000)
    }
  }

  @Test func groupIsImportedOnlyOnceItsHostHasStopped() async throws {
    let (old, new) = try await (host(at: copy("host")), host(at: "\(scratch.path)/new"))
    try await new.withRunning {
      let path = try await old.withRunning {
        let path = try await old.group("old")!.configuration.directory
        await #expect(throws: GroupError.self) {
          try await new.importGroup("old", from: path, members: [1])
        }
        return path
      }
      try FileManager.default.createSymbolicLink(atPath: path + "-link", withDestinationPath: path)
      for unmovable in [path + "-link", path + "-link/", path + "/."] {
        let error = await #expect(throws: GroupError.self) {
          try await new.importGroup("old", from: unmovable, members: [1])
        }
        #expect(error?.code == .invalidRequest)
      }
      try await new.importGroup("old", from: path, members: [1])
      #expect(try await new.group("old")?.perform(1000) == 1011)
    }
  }

  #if os(Linux)
    @Test(arguments: [false, true]) func runningGroupExcludesWriters(isLinked: Bool) async throws {
      let (files, path) = (FileManager.default, try copy("host"))
      let name = try #require(
        files.contentsOfDirectory(atPath: path).first { $0.hasPrefix("old@") })
      if isLinked {
        try files.moveItem(atPath: "\(path)/\(name)", toPath: "\(scratch.path)/moved")
        try files.createSymbolicLink(
          atPath: "\(path)/\(name)", withDestinationPath: "\(scratch.path)/moved")
      }
      let (host, group) = try await (host(at: path), POSIXDirectory(path: "\(path)/\(name)"))
      try await host.withRunning {
        #expect(try await host.group("old")?.perform(1000) == 1011)
        for lock in isLinked ? [] : ["LOCK", "\(name)/LOCK"] {
          try FileManager.default.removeItem(atPath: "\(path)/\(lock)")
        }
        let writer = #expect(throws: StorageError.self) { try group.lock() }
        let tool = #expect(throws: StorageError.self) { try group.lockOutWriters() }
        #expect(writer?.isLocked == true && tool?.isLocked == true)
      }
      try group.lock().release()
    }
  #endif

  @Test(.enabled(if: outputPath != nil)) func writeGoldenHost() async throws {
    let path = "\(scratch.path)/host"
    let first = try await host(at: path, snapshotEntries: 1)
    try await first.withRunning {
      try await first.create("tombstone", members: [1]).perform(1)
      try await first.delete("tombstone")
      try await first.create("old", members: [1]).perform(1)
      try await first.create("deleted", members: [1]).perform(1)
    }
    let second = try await host(at: path)
    try await second.withRunning {
      try await second.group("old")?.perform(10)
      try await second.create("new", members: [1]).perform(100)
      try await second.delete("deleted")
      try await second.setMembers(of: "new", to: [1])
      // The log keeps these commands although they fail.
      await #expect(throws: GroupError.self) { try await second.move("new", from: 1, to: 2) }
      await #expect(throws: GroupError.self) { try await second.drainHost(1) }
    }
    for name in try FileManager.default.subpathsOfDirectory(atPath: path)
    where name.hasSuffix("LOCK") {
      try FileManager.default.removeItem(atPath: "\(path)/\(name)")
    }
    try FileManager.default.copyItem(atPath: path, toPath: "\(Self.outputPath!)/host")
  }

  @Test(.enabled(if: outputPath != nil)) func writeGoldenApplications() async throws {
    let (standalone, embedded) = ("\(scratch.path)/standalone", "\(scratch.path)/embedded")
    try await withLog(at: standalone) { for value in 1...20 { try await $0.append(value) } }
    try await withLog(at: standalone) { log in
      for value in 21...40 { try await log.append(value) }
      try await log.base.truncate(after: 38)
      for value in 39...60 { try await log.append(value) }
      try await log.saveSnapshot(Array(1...30), through: 30)
      try await log.trim(before: 31)
    }
    let (first, second) = (node(at: embedded), node(at: embedded))
    try await first.withRunning {
      _ = try await first.perform(1, idempotencyKey: "in the snapshot")
    }
    try await second.withRunning {
      try await second.perform(10)
      _ = try await second.takeSnapshot()
      try await second.perform(100, idempotencyKey: "after the snapshot")
    }
    for name in ["standalone", "embedded"] {
      try FileManager.default.removeItem(atPath: "\(scratch.path)/\(name)/LOCK")
      try FileManager.default.copyItem(
        atPath: "\(scratch.path)/\(name)", toPath: "\(Self.outputPath!)/\(name)")
    }
  }
}
