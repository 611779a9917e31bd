import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SystemPackage
import TestSupport
import Testing

#if canImport(Darwin)
  import Darwin
#else
  import Glibc
#endif

/// A directory wrapper that simulates non-regular files, such as symbolic links and subdirectories.
private final class NonRegularFileDirectory: ForwardingDirectory {
  let directory: any StorageDirectory
  private let nonRegularFiles: [FileInfo]

  init(_ directory: any StorageDirectory, _ files: [FileInfo]) {
    self.directory = directory
    self.nonRegularFiles = files
  }

  func list() throws(StorageError) -> [FileInfo] {
    let names = Set(nonRegularFiles.map(\.name))
    return (try directory.list().filter { !names.contains($0.name) } + nonRegularFiles)
      .sorted { $0.name < $1.name }
  }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    if let file = nonRegularFiles.first(where: { $0.name == name }) {
      throw StorageError(opening: file, in: path)
    }
    return try directory.open(name, access)
  }
}

/// Tests recovery with unrecognized files, and with non-regular files that use the log's file
/// names.
@Suite struct UnexpectedFileTests {
  private static let segmentName = "0000000014-00000000000000003001.wal"

  private func diagnose(
    _ directory: any StorageDirectory, _ nonRegularFiles: [FileInfo]
  ) throws -> (directory: any StorageDirectory, diagnosis: Diagnosis) {
    let directory = NonRegularFileDirectory(directory, nonRegularFiles)
    return (directory, Diagnosis(try DirectoryEvidence.collect(directory)))
  }

  private func expectOpenError(_ directory: any StorageDirectory, _ diagnosis: Diagnosis)
    -> LogError?
  {
    var generator = SeededGenerator(seed: 3)
    return #expect(throws: LogError.self) {
      try RecoveryPlan.make(
        for: diagnosis, in: directory, options: RecoveryOptions(), using: &generator)
    }
  }

  // MARK: Names that resemble log files

  @Test(arguments: ["thesis.tmp", "manifest.tmp", "spare-", "spare-wheel", "spare-01", "spare--1"])
  func similarlyNamedFileIsUnrecognizedAndPreserved(_ name: String) throws {
    let disk = SimulatedDisk()
    try disk.createFile(name, Bytes("years of work"))
    let (directory, diagnosis) = try diagnose(disk, [])
    #expect(diagnosis.evidence.unrecognizedFiles.map(\.name) == [name])
    #expect(diagnosis.evidence.unlistedFiles.isEmpty)
    #expect(expectOpenError(directory, diagnosis)?.code == .notALogDirectory)
    // In an existing log directory, recovery ignores the file.
    let log = try LogFixture()
    try log.disk.createFile(name, Bytes("years of work"))
    try LogFixture.open(log.disk)
    #expect(try log.disk.bytes(of: name).text == "years of work")
  }

  @Test(arguments: ["MANIFEST.tmp", "spare-1", "spare-18446744073709551615", segmentName + ".tmp"])
  func recoveryRemovesLeftoverFiles(_ name: String) throws {
    let log = try LogFixture()
    try log.disk.createFile(name, .zeros(10))
    try LogFixture.open(log.disk)
    #expect(try log.disk.list().allSatisfy { $0.name != name })
  }

  // MARK: Non-regular files with reserved names

  /// The log refuses to open if a non-regular file is named like a segment, the lock file or the
  /// temporary manifest. This includes unlisted segment names, because the path may lead to a
  /// segment that is missing from the manifest.
  @Test(
    arguments: [segmentName, "LOCK", "MANIFEST.tmp"],
    [
      FileInfo.Kind.directory, .symbolicLink, .other,
    ])
  func nonRegularFileWithRequiredNameIsAnIOError(name: String, kind: FileInfo.Kind) throws {
    let log = try LogFixture()
    let file = FileInfo(name: name, size: 0, kind: kind)
    let (directory, diagnosis) = try diagnose(log.disk, [file])
    #expect(diagnosis.findings.map(\.verdict) == [.inputOutput])
    #expect(diagnosis.findings.first?.file == name)
    let error = try #require(diagnosis.findings.first?.failure?.error)
    #expect(error.errno == StorageError(opening: file, in: log.disk.path).errno)
    #expect(error.isInvalidLockFile == (name == "LOCK"))
    let openError = expectOpenError(directory, diagnosis)?.storageError
    #expect(openError?.isNotRegularFile == true || openError?.isInvalidLockFile == true)
  }

  @Test(
    arguments: ["reserve", "spare-1", segmentName + ".tmp"],
    [
      FileInfo.Kind.directory, .symbolicLink, .other,
    ])
  func nonRegularFileWithOptionalNameIsIgnored(name: String, kind: FileInfo.Kind) throws {
    let log = try LogFixture()
    let file = FileInfo(name: name, size: 0, kind: kind)
    let (directory, diagnosis) = try diagnose(log.disk, [file])
    #expect(diagnosis.blockingFindings.isEmpty && diagnosis.evidence.unrecognizedFiles == [file])
    var generator = SeededGenerator(seed: 3)
    let plan = try RecoveryPlan.make(
      for: diagnosis, in: directory, options: RecoveryOptions(), using: &generator)
    #expect(!plan.steps.contains(.remove(name)) && plan.opened.reserveBytes == nil)
  }

  /// Recovery does not delete a directory that is named like a dropped segment. The name stays in
  /// the manifest's dropped list, so that later recoveries also recognize it.
  @Test func directoryNamedLikeDroppedSegmentIsPreserved() throws {
    let temporary = TemporaryDirectory()
    let disk = try POSIXDirectory(path: temporary.path)
    var options = EngineOptions()
    options.segmentBytes = 64 << 10
    let opened = try LogOpener.open(disk, options: options, seed: 1, reporter: .silent).opened
    var state = opened.manifest
    let name = SegmentName(sequence: 9, firstIndex: 1)
    state.dropped = [name]
    let image = ManifestImage(
      state: state, number: opened.manifestPosition.number + 1, preallocation: 0)
    var executor = DiskExecutor(directory: disk)
    try executor.run(RecoveryPlan.replaceManifests(image))
    try disk.makeDirectory(name.description)
    for _ in 1...2 {
      let plan = try LogOpener.open(disk, options: options, seed: 2, reporter: .silent)
      #expect(plan.opened.manifest.dropped == [name] && plan.opened.removed.isEmpty)
      #expect(try disk.list().contains { $0.name == name.description })
    }
  }

  @Test(
    arguments: ManifestHeader.names + VoteFile.names, [S_IFDIR, S_IFLNK, S_IFIFO])
  func nonRegularManifestOrVoteCopyIsQuarantinedAndRecreated(name: String, kind: mode_t) throws {
    let temporary = TemporaryDirectory()
    let disk = try POSIXDirectory(path: temporary.path)
    let options = EngineOptions()
    _ = try LogOpener.open(disk, options: options, seed: 1, reporter: .silent)
    for isRepair in [false, true] {
      try disk.remove(name)
      let path = "\(temporary.path)/\(name)"
      switch kind {
      case S_IFDIR: #expect(unsafe mkdir(path, 0o700) == 0)
      case S_IFLNK: #expect(unsafe symlink("elsewhere", path) == 0)
      default: #expect(unsafe mkfifo(path, 0o600) == 0)
      }
      let diagnosis = Diagnosis(try DirectoryEvidence.collect(disk))
      #expect(diagnosis.blockingFindings.isEmpty && diagnosis.severity == .inputOutput)
      if isRepair {
        var generator = SeededGenerator(seed: 3)
        let plan = try RepairPlan.make(
          for: diagnosis, in: disk, accepting: [], keep: .before, using: &generator)
        var executor = DiskExecutor(directory: disk)
        try executor.run(plan.steps)
      } else {
        _ = try LogOpener.open(disk, options: options, seed: 2, reporter: .silent)
      }
      #expect(Diagnosis(try DirectoryEvidence.collect(disk)).findings.isEmpty)
    }
    let quarantined = try POSIXDirectory(path: "\(temporary.path)/quarantine").list()
    let copies = quarantined.filter { [name, "\(name).2"].contains($0.name) }
    #expect(copies.count == 2 && copies.allSatisfy { !$0.isRegular })
  }

  /// Repair does not rebuild the manifest if a symbolic link is named like a segment. The link may
  /// point to entries that would be missing from the rebuilt log.
  @Test func nonRegularSegmentPreventsManifestRebuild() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    for name in ManifestHeader.names { try log.disk.remove(name) }
    let file = FileInfo(name: Self.segmentName, size: 0, kind: .symbolicLink)
    let (directory, diagnosis) = try diagnose(log.disk, [file])
    #expect(Set(diagnosis.findings.map(\.verdict)) == [.manifestLost, .inputOutput])
    var generator = SeededGenerator(seed: 1)
    let error = #expect(throws: LogError.self) {
      try RepairPlan.make(
        for: diagnosis, in: directory, accepting: [], keep: .before, using: &generator)
    }
    #expect(error?.message.contains(Self.segmentName) == true)
  }

  // MARK: Directories without a log

  @Test(arguments: [FileInfo.Kind.directory, .symbolicLink, .other])
  func logIsNotCreatedInNonEmptyDirectory(_ kind: FileInfo.Kind) throws {
    let file = FileInfo(name: "photos", size: 0, kind: kind)
    let (directory, diagnosis) = try diagnose(SimulatedDisk(), [file])
    #expect(expectOpenError(directory, diagnosis)?.code == .notALogDirectory)
  }

  /// A log can be created in a directory that contains only `lost+found` and `quarantine`.
  ///
  /// The root of a new file system contains `lost+found`, and the log itself creates `quarantine`.
  @Test func lostAndFoundAndQuarantineDoNotPreventCreation() throws {
    let names = ["lost+found", "quarantine"]
    let directories = names.map { FileInfo(name: $0, size: 0, kind: .directory) }
    let (directory, diagnosis) = try diagnose(SimulatedDisk(), directories)
    #expect(diagnosis.evidence.unrecognizedFiles.isEmpty && diagnosis.isUninitialized)
    var generator = SeededGenerator(seed: 3)
    #expect(throws: Never.self) {
      try RecoveryPlan.make(
        for: diagnosis, in: directory, options: RecoveryOptions(), using: &generator)
    }
  }
}
