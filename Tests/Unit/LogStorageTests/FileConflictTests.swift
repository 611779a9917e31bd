import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import TestSupport
import Testing

/// An engine on a real file system. Tests cause conflicts by creating a directory with a name that
/// the log needs for a file.
private final class POSIXEngineFixture {
  let temporary = TemporaryDirectory()
  let disk: POSIXDirectory
  var engine: LogEngine
  private var writer: DiskExecutor
  private var background: DiskExecutor

  init(reserve: Int = 0) throws {
    var options = EngineOptions()
    options.segmentBytes = 64 << 10
    options.initialSegmentBytes = 64 << 10
    options.reserveBytes = reserve
    disk = try POSIXDirectory(path: temporary.path)
    let plan = try LogOpener.open(disk, options: options, seed: 1, reporter: .silent)
    engine = LogEngine(plan.opened, options: options, seed: 2)
    writer = DiskExecutor(directory: disk)
    background = DiskExecutor(directory: disk)
  }

  /// Executes the jobs of `lanes` until none remain, and reports each result to the engine.
  func runUntilIdle(_ lanes: [Lane] = [.writer, .background]) {
    var isDone = false
    while !isDone {
      isDone = true
      for lane in lanes {
        guard let job = engine.nextJob(lane, now: .zero) else { continue }
        isDone = false
        let failure = lane == .writer ? writer.execute(job.steps) : background.execute(job.steps)
        engine.completed(job.id, failure, now: .zero)
      }
    }
  }

  /// Appends an entry and returns the error if the write fails.
  func append(_ text: String, _ lanes: [Lane] = [.writer, .background]) throws -> LogError? {
    _ = try engine.append([Bytes(text)])
    runUntilIdle(lanes)
    return engine.drainFailures().first?.error
  }

  var isClosed: Bool { engine.isClosed }
  var isPoisoned: Bool { engine.poison != nil }
  var segmentCount: Int { engine.manifest.segments.count }
  var activeSegment: SegmentRecord { engine.active.record }
  var lastIndices: (durable: LogIndex, accepted: LogIndex) {
    (engine.durableIndex, engine.lastIndex)
  }
  func drainWarnings() -> [StorageError] { engine.drainWarnings() }
}

/// Tests failures to create, rename or delete a file that holds no live entries.
///
/// These failures cannot affect acknowledged data, so they must not poison the log.
@Suite struct FileConflictTests {
  @Test func logContinuesIfReserveCannotBeCreated() throws {
    let log = try POSIXEngineFixture(reserve: 64 << 10)
    try log.disk.makeDirectory("reserve")
    #expect(try log.append("kept") == nil)
    let warnings = log.drainWarnings()
    #expect(warnings.count == 1)
    #expect(warnings.first?.path == "\(log.temporary.path)/reserve")
    #expect(!log.isPoisoned && log.lastIndices == (1, 1))
    // The conflicting directory is untouched.
    #expect(try log.disk.list().contains(FileInfo(name: "reserve", size: 0, kind: .directory)))
  }

  @Test func failedPreallocationRetriesWithNextName() throws {
    let log = try POSIXEngineFixture()
    try log.disk.makeDirectory("spare-1")
    for i in 1...40 { #expect(try log.append("entry \(i)") == nil) }
    #expect(!log.isPoisoned && log.segmentCount > 1 && log.lastIndices == (40, 40))
    #expect(log.drainWarnings().map(\.path) == ["\(log.temporary.path)/spare-1"])
    #expect(try log.disk.list().contains(FileInfo(name: "spare-1", size: 0, kind: .directory)))
  }

  /// An append fails if the name of the new segment is taken. The next append succeeds because it
  /// uses the next sequence number.
  @Test func segmentNameConflictFailsOneAppend() throws {
    let log = try POSIXEngineFixture()
    let sequence = log.activeSegment.sequence + 1
    let names = (2...40).map { SegmentName(sequence: sequence, firstIndex: $0).description }
    for name in names { try log.disk.makeDirectory(name) }
    var failure: LogError?
    var appended: LogIndex = 0
    while failure == nil {
      try #require(appended < 40)
      failure = try log.append("entry \(appended + 1)")
      if failure == nil { appended += 1 }
    }
    let error = try #require(failure)
    let name = SegmentName(sequence: sequence, firstIndex: appended + 1).description
    #expect(error.code == .storage)
    #expect(error.message.contains("\(log.temporary.path)/\(name)"))
    #expect(!log.isPoisoned && log.segmentCount == 1)
    #expect(log.lastIndices == (appended, appended))
    #expect(try log.append("resumed") == nil)
    #expect(!log.isPoisoned && log.segmentCount == 2)
    #expect(log.activeSegment.sequence == sequence + 1)
    #expect(log.lastIndices == (appended + 1, appended + 1))
    // The failed attempt did not leak a preallocated segment.
    #expect(try log.disk.list().filter { $0.name.hasPrefix("spare") }.count <= 1)
  }

  @Test func closeSucceedsIfPreallocatedSegmentCannotBeDeleted() throws {
    let log = try POSIXEngineFixture()
    var preallocated: String?
    while preallocated == nil {
      #expect(try log.append("entry") == nil)
      preallocated = try log.disk.list().map(\.name).first { $0.hasPrefix("spare-") }
    }
    try log.disk.remove(preallocated!)
    try log.disk.makeDirectory(preallocated!)
    _ = try log.engine.close()
    log.runUntilIdle()
    #expect(log.isClosed && !log.isPoisoned)
    #expect(log.drainWarnings().map(\.path) == ["\(log.temporary.path)/\(preallocated!)"])
    let reopened = try LogOpener.open(
      log.disk, options: log.engine.options, seed: 9, reporter: .silent)
    #expect(
      reopened.findings.isEmpty && reopened.opened.active.end.index == log.lastIndices.accepted)
  }

  @Test func compactionContinuesIfDroppedSegmentCannotBeDeleted() throws {
    let log = try POSIXEngineFixture()
    let name = log.activeSegment.fileName
    while log.segmentCount < 4 { #expect(try log.append("entry") == nil) }
    let others = log.engine.manifest.segments.dropFirst().dropLast().map(\.fileName)
    let last = log.lastIndices.durable
    _ = try log.engine.compact(through: last)
    log.runUntilIdle([.writer])
    try log.disk.remove(name)
    try log.disk.makeDirectory(name)
    log.runUntilIdle()
    #expect(log.drainWarnings().map(\.path) == ["\(log.temporary.path)/\(name)"])
    // The other dropped segments were still deleted.
    #expect(others.count == 2)
    #expect(try log.disk.list().allSatisfy { !others.contains($0.name) })
    let dropped = log.engine.manifest.dropped.map(\.description)
    #expect(dropped == [name])
    #expect(try log.append("resumed") == nil)
    #expect(!log.isPoisoned && log.lastIndices == (last + 1, last + 1))
  }
}
