import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SimulatedStorage
import SystemPackage
import TestSupport
import Testing

/// Models a journaling file system, which frees the space of a deleted file only when the directory
/// is synced.
private final class JournaledDisk: ForwardingDirectory, @unchecked Sendable {
  let disk: SimulatedDisk
  /// The size of the files deleted since the last directory sync.
  private(set) var pendingFreeBytes = 0

  /// Wraps `disk` and limits its remaining space to `free` bytes.
  init(_ disk: SimulatedDisk, free: Int) throws {
    self.disk = disk
    disk.capacity = try disk.usedBytes + free
  }

  var directory: any StorageDirectory { disk }

  func remove(_ name: String) throws(StorageError) {
    let size = try disk.open(name, .read).size()
    try disk.remove(name)
    pendingFreeBytes += size
    disk.capacity! -= size
  }

  func sync(_ subdirectory: String?) throws(StorageError) {
    try disk.sync(subdirectory)
    guard subdirectory == nil else { return }
    disk.capacity! += pendingFreeBytes
    pendingFreeBytes = 0
  }
}

/// A disk on which one file sync fails with `ENOSPC`. `failingSync` selects that sync, counting
/// from 1.
private final class SyncFailingDisk: ForwardingDirectory, @unchecked Sendable {
  let directory: any StorageDirectory
  private let failingSync: Int
  private(set) var syncCount = 0

  private final class File: ForwardingFile, @unchecked Sendable {
    let file: any StorageFile
    private let disk: SyncFailingDisk
    private let name: String

    init(_ file: any StorageFile, _ name: String, of disk: SyncFailingDisk) {
      self.file = file
      self.name = name
      self.disk = disk
    }

    func sync() throws(StorageError) {
      disk.syncCount += 1
      guard disk.syncCount != disk.failingSync else {
        throw StorageError(.sync, path: "\(disk.path)/\(name)", errno: .noSpace)
      }
      try file.sync()
    }
  }

  init(_ directory: any StorageDirectory, failingSync: Int) {
    self.directory = directory
    self.failingSync = failingSync
  }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    File(try directory.open(name, access), name, of: self)
  }
}

extension SimulatedDisk {
  fileprivate var usedBytes: Int { get throws { try list().reduce(0) { $0 + $1.size } } }

  fileprivate func size(of name: String) throws -> Int? {
    try list().first { $0.name == name }?.size
  }
}

/// Tests how recovery frees space on a full disk.
@Suite struct DiskFullRecoveryTests {
  private static let segmentBytes = 64 << 10

  /// Returns an unclosed log with one entry and no sync marker. Recovery must allocate a new
  /// segment to copy that entry forward.
  private func makeUnclosedLog(reserve: Int) throws -> EngineFixture {
    let fixture = try EngineFixture { $0.reserveBytes = reserve }
    _ = try fixture.append("kept")
    try fixture.runUntilIdle()
    let files = try fixture.disk.list().map(\.name)
    #expect(files.contains("reserve") == (reserve > 0))
    #expect(!files.contains { $0.hasPrefix("spare") })
    return fixture
  }

  /// On a full disk, recovery deletes the reserve and tries again.
  ///
  /// `LogOpener.releaseReserve` must sync the directory. Otherwise the disk is still full during
  /// the second recovery attempt.
  @Test func recoveryReleasesReserveAndRetries() throws {
    let fixture = try makeUnclosedLog(reserve: 2 * Self.segmentBytes)
    let disk = try JournaledDisk(fixture.disk, free: Self.segmentBytes / 2)
    let opened = try LogOpener.open(
      disk, options: fixture.engine.options, seed: 3, reporter: .silent
    )
    .opened
    #expect(opened.active.end.index == 1)
    #expect(opened.reserveBytes == nil)
    #expect(try fixture.disk.size(of: "reserve") == nil)
  }

  @Test func reserveTakesBackWhatRecoveryLeaves() throws {
    let disk = try makeUnclosedLog(reserve: 2 * Self.segmentBytes).disk
    disk.capacity = try disk.usedBytes - Self.segmentBytes
    let fixture = try EngineFixture(on: disk, seed: 3) { $0.reserveBytes = 2 * Self.segmentBytes }
    var driver = SynchronousDriver(directory: disk, onFailure: .reportToEngine)
    while try driver.runNextJob(of: &fixture.engine) {}
    #expect(try disk.size(of: "reserve") ?? 0 > Self.segmentBytes)
  }

  /// The older manifests describe a tail that recovery has freed.
  @Test func manifestRollbackAfterRecoveryOnScarceSpaceIsRefused() throws {
    let disk = try makeUnclosedLog(reserve: 0).disk
    let old = disk.afterProcessCrash()
    disk.capacity = try 2 * disk.usedBytes
    _ = try EngineFixture(on: disk, seed: 3)
    #expect(try disk.usedBytes < old.usedBytes)
    for name in ["MANIFEST-0", "MANIFEST-1"] {
      let file = try old.open(name, .read)
      try disk.remove(name)
      try disk.open(name, .create).write(file.read(file.size(), at: 0), at: 0)
    }
    let error = #expect(throws: LogError.self) { try EngineFixture(on: disk, seed: 5) }
    #expect(error?.findings.contains { $0.verdict == .corruptManifest } == true)
  }

  @Test func readerTellsAMovedTailFromCorruption() throws {
    let disk = try makeUnclosedLog(reserve: 0).disk
    let view = try #require(LogView(try StableScan(disk)))
    disk.capacity = try 2 * disk.usedBytes
    _ = try EngineFixture(on: disk, seed: 3)
    let error = #expect(throws: LogError.self) { try view.replay { _ in true } }
    #expect(error?.storageError?.wasDeletedByWriter == true)
  }

  @Test func scanThatOverlapsRecoveryMissesNoEntry() throws {
    /// Runs recovery between the measurement of the segment and the read of its frames.
    final class Racing: ForwardingDirectory, @unchecked Sendable {
      final class File: ForwardingFile {
        let (file, owner): (any StorageFile, Racing)
        init(_ file: any StorageFile, _ owner: Racing) { (self.file, self.owner) = (file, owner) }
        func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
          if offset + count > Layout.segmentHeader { owner.recover.take()?() }
          return try file.read(count, at: offset)
        }
      }
      let directory: any StorageDirectory
      var recover: (() -> Void)?
      init(_ disk: SimulatedDisk) {
        directory = disk
        recover = { #expect(throws: Never.self) { try EngineFixture(on: disk, seed: 3) } }
      }
      func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
        let file = try directory.open(name, access)
        return SegmentName(name) == nil ? file : File(file, self)
      }
    }
    let disk = try makeUnclosedLog(reserve: 0).disk
    disk.capacity = try 2 * disk.usedBytes
    let racing = Racing(disk)
    #expect(LogView(try StableScan(racing))?.lastIndex == 1)
    #expect(racing.recover == nil)
  }

  @Test(arguments: [false, true])
  func powerFailureDuringRecoveryTakesNoSpace(isAmbiguous: Bool) throws {
    let fixture = try makeUnclosedLog(reserve: 0)
    let disk = fixture.disk
    if isAmbiguous {
      let file = try disk.open(fixture.engine.manifest.segments[0].fileName, .update)
      try file.write(Bytes("K"), at: Layout.segmentHeader + Layout.frameHeader + Layout.bodyHeader)
      try file.sync()
    }
    func quarantined(_ disk: SimulatedDisk) -> Int {
      disk.state.entries.keys.count { $0.hasPrefix("quarantine/") }
    }
    var (states, random) = ([DiskState](), SplitMix64(seed: 1))
    disk.willMutate = { states.append($0) }
    _ = try EngineFixture(on: disk, seed: 3)
    #expect(quarantined(disk) == (isAmbiguous ? 1 : 0))
    for state in states {
      let images = CrashImages(
        state: state, directory: .ordered, allowsGarbage: false, exhaustiveMax: 3)
      for _ in 0..<20 {
        let crashed = SimulatedDisk(images.randomImage(using: &random).state)
        _ = try EngineFixture(on: crashed, seed: 5)
        try #require(quarantined(crashed) == quarantined(disk))
      }
    }
  }

  @Test func manifestRewriteWaitsForAReserveThatIsBeingCreated() throws {
    let fixture = try EngineFixture {
      ($0.reserveBytes, $0.manifestPreallocationBytes) = (64 << 10, 0)
    }
    let next = fixture.engine.nextJob(.background, now: .zero)
    let creation = try #require(next)
    try fixture.run(creation.steps, .background)
    fixture.disk.capacity = try fixture.disk.usedBytes
    var driver = SynchronousDriver(directory: fixture.disk, onFailure: .reportToEngine)
    var ticket = try fixture.engine.append([Bytes](repeating: [], count: 200)).ticket
    try driver.run(&fixture.engine, untilDurable: ticket)
    for index in 1...200 { ticket = try fixture.engine.compact(through: LogIndex(index)) }
    while try driver.runNextJob(of: &fixture.engine) {}
    #expect(fixture.engine.durableTicket < ticket)
    fixture.engine.completed(creation.id, nil, now: .zero)
    try driver.run(&fixture.engine, untilDurable: ticket)
  }

  @Test func recoveryWithoutReserveThrowsDiskFull() throws {
    let fixture = try makeUnclosedLog(reserve: 0)
    let disk = try JournaledDisk(fixture.disk, free: Self.segmentBytes / 2)
    let error = #expect(throws: LogError.self) {
      try LogOpener.open(disk, options: fixture.engine.options, seed: 3, reporter: .silent)
    }
    #expect(error?.code == .diskFull)
  }

  /// Recovery deletes leftover files before it allocates a segment. Here, the new segment would not
  /// fit otherwise.
  @Test(arguments: ["spare-7", "MANIFEST.tmp", "0000000009-00000000000000000002.wal"])
  func recoveryDeletesLeftoversBeforeAllocating(_ leftover: String) throws {
    let fixture = try makeUnclosedLog(reserve: 0)
    try fixture.disk.open(leftover, .create).extendWithZeros(to: Self.segmentBytes)
    // Leave enough space for a temporary manifest, but not for a segment.
    fixture.disk.capacity = try fixture.disk.usedBytes + 40 << 10
    let options = fixture.engine.options
    let opened = try LogOpener.open(fixture.disk, options: options, seed: 3, reporter: .silent)
      .opened
    #expect(opened.active.end.index == 1)
    #expect(try fixture.disk.size(of: leftover) == nil)
  }

  /// The engine recreates a reserve of the wrong size, which can result from an interrupted
  /// allocation or from changed options.
  @Test(arguments: [0, 1000, 64 << 10, 96 << 10])
  func reserveIsRecreatedOnlyIfItsSizeIsWrong(_ size: Int) throws {
    let reserve = 64 << 10
    let first = try makeUnclosedLog(reserve: reserve)
    try first.disk.open("reserve", .update).truncate(to: size)
    let fixture = try EngineFixture(on: first.disk, seed: 11) { $0.reserveBytes = reserve }
    let files = try fixture.disk.list()
    #expect(files.first { $0.name == "reserve" }?.size == size)
    var wasRecreated = false
    while let job = fixture.engine.nextJob(.background, now: .zero) {
      wasRecreated = wasRecreated || job.steps.contains(.create("reserve", zeros: reserve))
      try fixture.execute(job, .background)
    }
    #expect(wasRecreated == (size != reserve))
    #expect(try fixture.disk.size(of: "reserve") == reserve)
  }

  /// If a sync fails with `ENOSPC`, recovery throws instead of releasing the reserve and retrying.
  ///
  /// After a failed sync, the page cache may hold data that never reached the disk. A second
  /// attempt could read that data and wrongly treat it as durable.
  @Test(arguments: 1...5)
  func recoveryDoesNotRetryAfterFailedSync(_ failingSync: Int) throws {
    let fixture = try makeUnclosedLog(reserve: 64 << 10)
    let disk = SyncFailingDisk(fixture.disk, failingSync: failingSync)
    let error = #expect(throws: LogError.self) {
      try LogOpener.open(disk, options: fixture.engine.options, seed: 5, reporter: .silent)
    }
    #expect(error?.storageError?.isSyncFailure == true && disk.syncCount == failingSync)
    #expect(try fixture.disk.list().contains { $0.name == "reserve" })
  }
}
