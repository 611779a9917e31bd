import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft
import RaftNode
import SimulatedIO
import Testing

/// Tests how a data directory records its cluster membership, including crashes during bootstrap.
@Suite struct BootstrapStateTests {
  private var random = SplitMix64(seed: 1)
  private let options = NodeOptions()

  private func initialConfiguration(_ file: BootstrapFile) throws -> Configuration {
    try Configuration([
      Member(id: 1, incarnation: file.incarnation),
      Member(id: 2, incarnation: UID(high: 1, low: 2)),
    ])
  }

  private mutating func bootstrapFile(in disk: SimulatedDisk) throws -> BootstrapFile {
    guard case .bootstrapping(let file) = try NodeOpener.bootstrapState(of: disk, using: &random)
    else {
      throw LogError(.unexpectedIndex, "expected the directory to be bootstrapping")
    }
    return file
  }

  private func errorCode(_ body: () throws -> Void) -> LogError.Code? {
    do { try body() } catch let error as LogError { return error.code } catch {}
    return nil
  }

  @Test mutating func bootstrapFilePersistsAcrossOpens() throws {
    let disk = SimulatedDisk()
    let file = try bootstrapFile(in: disk)
    #expect(try bootstrapFile(in: disk) == file)
    let agreed = BootstrapFile(
      incarnation: file.incarnation, initialConfiguration: try initialConfiguration(file))
    try agreed.write(in: disk)
    #expect(try bootstrapFile(in: disk) == agreed)
  }

  /// Simulates a process crash or power loss at each disk operation. The node must keep its
  /// incarnation.
  @Test(arguments: [false, true])
  mutating func bootstrapResumesAfterCrashAtAnyStep(isPowerLoss: Bool) throws {
    var call = 1
    while true {
      var disk = SimulatedDisk()
      let file = try bootstrapFile(in: disk)
      let configuration = try initialConfiguration(file)
      let group = UID(initialConfiguration: configuration)
      try BootstrapFile(incarnation: file.incarnation, initialConfiguration: configuration).write(
        in: disk)
      disk.failPersistently(startingAtCall: call)
      let isDone =
        (try? NodeOpener.bootstrap(
          configuration, file, in: disk, options: options, seed: 3, reporter: .silent)) != nil
      disk.clearFaults()
      if isPowerLoss { disk = disk.afterPowerLoss() }
      switch try NodeOpener.bootstrapState(of: disk, using: &random) {
      case .bootstrapping(let found):
        #expect(!isDone && found.initialConfiguration == configuration)
        try NodeOpener.bootstrap(
          configuration, found, in: disk, options: options, seed: 4, reporter: .silent)
      case .member(let found): #expect(found == group)
      }
      let opened = try NodeOpener.open(
        1, disk, group: group, options: options, seed: 5, reporter: .silent)
      #expect(opened.incarnation == file.incarnation && opened.snapshotIndex == 0)
      let node = opened.start(applied: 0, seed: 6, at: .zero)
      let members = node.status.configuration.configuration
      #expect(members == configuration)
      if isDone { break }
      call += 1
    }
    #expect(call > 20, "the disk never failed")
  }

  /// After a crash, the node is either a member or still bootstrapping and able to join again.
  @Test(arguments: [false, true])
  mutating func joinResumesAfterCrashAtAnyStep(isPowerLoss: Bool) throws {
    let group = UID(high: 4, low: 4)
    var call = 1
    while true {
      var disk = SimulatedDisk()
      let file = try bootstrapFile(in: disk)
      disk.failPersistently(startingAtCall: call)
      let isDone =
        (try? NodeOpener.join(group, file, in: disk, options: options, seed: 3, reporter: .silent))
        != nil
      disk.clearFaults()
      if isPowerLoss { disk = disk.afterPowerLoss() }
      switch try NodeOpener.bootstrapState(of: disk, using: &random) {
      case .bootstrapping(let found):
        #expect(!isDone && found == file)
        try NodeOpener.join(group, found, in: disk, options: options, seed: 4, reporter: .silent)
      case .member(let found): #expect(found == group)
      }
      let opened = try NodeOpener.open(
        4, disk, group: group, options: options, seed: 5, reporter: .silent)
      #expect(opened.incarnation == file.incarnation && opened.snapshotIndex == 0)
      let node = opened.start(applied: 0, seed: 6, at: .zero)
      #expect(node.status.configuration.configuration.members.isEmpty)
      if isDone { break }
      call += 1
    }
    #expect(call > 10, "the disk never failed")
  }

  @Test mutating func logThatIsPutBackOverridesALaterBootstrapFile() throws {
    let (group, disk) = (UID(high: 4, low: 4), SimulatedDisk())
    try NodeOpener.join(
      group, bootstrapFile(in: disk), in: disk, options: options, seed: 3, reporter: .silent)
    try bootstrapFile(in: SimulatedDisk()).write(in: disk)
    #expect(try NodeOpener.bootstrapState(of: disk, using: &random) == .member(of: group))
    #expect(try BootstrapFile.read(in: disk) == nil)
  }

  @Test mutating func bootstrapRejectsStandaloneLogAndUnrecognizedFiles() throws {
    let standalone = SimulatedDisk()
    _ = try LogOpener.open(standalone, options: options.engine, seed: 1, reporter: .silent)
    let standaloneCode = errorCode {
      _ = try NodeOpener.bootstrapState(of: standalone, using: &random)
    }
    #expect(standaloneCode == .foreign)
    let unrelated = SimulatedDisk()
    _ = try unrelated.open("letters.txt", .create)
    let unrelatedCode = errorCode {
      _ = try NodeOpener.bootstrapState(of: unrelated, using: &random)
    }
    #expect(unrelatedCode == .notALogDirectory)
    #expect(try unrelated.list().map(\.name) == ["letters.txt"])
  }

  /// The node syncs an existing bootstrap file before using it, because a killed process may have
  /// left the file only in the page cache.
  @Test mutating func existingBootstrapFileIsSyncedBeforeUse() throws {
    var call = 0
    var isDone = false
    while !isDone {
      call += 1
      let disk = SimulatedDisk()
      disk.failPersistently(startingAtCall: call)
      isDone = (try? bootstrapFile(in: disk)) != nil
      disk.clearFaults()
      let found = try bootstrapFile(in: disk)
      #expect(try bootstrapFile(in: disk.afterPowerLoss()) == found)
    }
    #expect(call > 4, "the disk never failed")
  }

  @Test mutating func bootstrapFileFromNewerVersionIsUnsupported() throws {
    let disk = SimulatedDisk()
    _ = try bootstrapFile(in: disk)
    let file = try disk.open("forming", .update)
    var bytes = ByteWriter(capacity: 64)
    let written = try file.read(100, at: 0)
    bytes.bytes(written.span)
    bytes.replace(at: 12, with: UInt16(99))
    bytes.u64(0x6E65_7765_7221)
    bytes.replace(at: 8, with: bytes.crc32c(12..<bytes.count))
    try file.write(bytes.finish(), at: 0)
    let found = errorCode { _ = try bootstrapFile(in: disk) }
    #expect(found == .unsupported)
  }

  /// The bootstrap file is durable once written, because peers rely on its incarnation and initial
  /// configuration as soon as the node announces them.
  @Test mutating func bootstrapFileSurvivesPowerLoss() throws {
    let disk = SimulatedDisk()
    let file = try bootstrapFile(in: disk)
    #expect(try bootstrapFile(in: disk.afterPowerLoss()) == file)
    let agreed = BootstrapFile(
      incarnation: file.incarnation, initialConfiguration: try initialConfiguration(file))
    try agreed.write(in: disk)
    #expect(try bootstrapFile(in: disk.afterPowerLoss()) == agreed)
  }

  /// A node's data directory cannot be opened as a standalone log, even during bootstrap. Appends
  /// that bypass Raft would make the log diverge from the other replicas.
  @Test mutating func memberDirectoryCannotBeOpenedAsStandaloneLog() throws {
    let (disk, _) = try makeMember()
    let code = errorCode {
      _ = try LogOpener.open(disk, options: options.engine, seed: 1, reporter: .silent)
    }
    #expect(code == .foreign)
    let bootstrapping = SimulatedDisk()
    _ = try bootstrapFile(in: bootstrapping)
    let bootstrappingCode = self.errorCode {
      _ = try LogOpener.open(bootstrapping, options: options.engine, seed: 1, reporter: .silent)
    }
    #expect(bootstrappingCode == .foreign)
  }

  private mutating func makeMember() throws -> (disk: SimulatedDisk, group: UID) {
    let disk = SimulatedDisk()
    let file = try bootstrapFile(in: disk)
    let configuration = try initialConfiguration(file)
    try NodeOpener.bootstrap(
      configuration, file, in: disk, options: options, seed: 3, reporter: .silent)
    return (disk, UID(initialConfiguration: configuration))
  }

  /// Appends one durable entry without closing the log, as if the process had crashed.
  private func append(to disk: SimulatedDisk) throws {
    let plan = try LogOpener.open(
      disk, options: options.engine, isMember: true, seed: 7, reporter: .silent)
    var engine = LogEngine(plan.opened, options: options.engine, seed: 8)
    let ticket = try engine.append([Bytes("an entry")]).ticket
    var driver = SynchronousDriver(directory: disk, onFailure: .abort)
    try driver.run(&engine, untilDurable: ticket)
  }

  /// If the only snapshot is corrupt, no file records the membership. The node starts without
  /// members and waits for a peer to supply them.
  @Test mutating func nodeWithoutValidSnapshotStartsWithoutMembers() throws {
    let (disk, group) = try makeMember()
    let file = try disk.open("snapshot-0-0", .update)
    try file.write(Bytes([0xFF]), at: 20)
    let status = try NodeOpener.open(
      1, disk, group: group, options: options, seed: 5, reporter: .silent
    ).start(applied: 0, seed: 6, at: .zero).status
    #expect(status.halt == nil && status.configuration.configuration.members.isEmpty)
    #expect((try? disk.open("quarantine/snapshot-0-0", .read)) != nil)
  }

  @Test mutating func snapshotFromNewerVersionIsUnsupported() throws {
    let (disk, group) = try makeMember()
    let file = try disk.open("snapshot-0-0", .update)
    let bytes = try file.read(try file.size(), at: 0)
    var writer = ByteWriter(capacity: bytes.count)
    writer.bytes(bytes.span)
    writer.replace(at: 12, with: UInt16(9))
    let checksum = writer.crc32c(12..<bytes.count - SnapshotFooter.bytes)
    writer.replace(at: 8, with: checksum)
    try file.write(writer.finish(), at: 0)
    let code = errorCode {
      _ = try NodeOpener.open(1, disk, group: group, options: options, seed: 5, reporter: .silent)
        .incarnation
    }
    #expect(code == .unsupported)
  }

  @Test mutating func memberWithoutManifestsRepairsItselfAndIsNotRepairedOffline() throws {
    let (disk, group) = try makeMember()
    try append(to: disk)
    for name in ["MANIFEST-0", "MANIFEST-1"] { try disk.remove(name) }
    let diagnosis = Diagnosis(try DirectoryEvidence.collect(disk))
    #expect(!diagnosis.blockingFindings.isEmpty)
    #expect(throws: LogError.self) {
      try RepairPlan.make(
        for: diagnosis, in: disk, accepting: [], acceptsStale: true, keep: .before, using: &random)
    }
    let opened = try NodeOpener.open(
      1, disk, group: group, options: options, seed: 5, reporter: .silent)
    let node = opened.start(applied: 0, seed: 6, at: .zero)
    #expect(node.lossRecord != nil)
    #expect(node.boot.counter > 1 << 40, "boot counters that peers have seen must not be reused")
  }
}
