import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SystemPackage
import Testing

/// Tests the watermark file of a standalone log.
@Suite struct WatermarkTests {
  /// Returns a log with three batches whose watermark has not been written yet.
  private func makeLog(_ mode: SyncMode = .always) throws -> EngineFixture {
    let fixture = try EngineFixture { $0.syncMode = mode }
    for text in ["a", "b", "c"] {
      _ = try fixture.append(text)
      try fixture.runUntilIdle()
    }
    return fixture
  }

  private func durableRecord(_ fixture: EngineFixture) throws -> WatermarkRecord? {
    try WatermarkEvidence.read(in: fixture.disk.afterPowerLoss()).record
  }

  /// Zeroes the active segment from a page onward, and returns the resulting verdicts.
  private func verdictsAfterZeroing(_ fixture: EngineFixture, from page: Int) throws -> [Verdict] {
    let disk = fixture.disk.afterPowerLoss()
    let file = try disk.open(fixture.engine.active.record.fileName, .update)
    try file.write(
      Bytes([UInt8](repeating: 0, count: file.size() - page * Layout.page)), at: page * Layout.page)
    return Diagnosis(try DirectoryEvidence.collect(disk)).blockingFindings.map(\.verdict)
  }

  @Test(arguments: 0...3) func zeroedTailPreventsOpening(page: Int) throws {
    let fixture = try makeLog()
    try fixture.runUntilIdle(at: .milliseconds(100))
    #expect(try verdictsAfterZeroing(fixture, from: page) == [.corruptBatch])
  }

  @Test(arguments: 0...1) func lostSlotCastsDoubtOnTheEndOfTheLog(slot: Int) throws {
    let fixture = try makeLog()
    try fixture.runUntilIdle(at: .milliseconds(100))
    let disk = fixture.disk.afterPowerLoss()
    #expect(try Diagnosis(.collect(disk)).doubts(in: disk) == [])
    try disk.open(WatermarkRecord.fileName, .update).write(Bytes("x"), at: slot * Layout.page + 60)
    #expect(try Diagnosis(.collect(disk)).doubts(in: disk).map(\.entries.isOpenEnded) == [true])
  }

  @Test func watermarkAloneShowsThatALogExisted() throws {
    let fixture = try makeLog()
    try fixture.runUntilIdle(at: .milliseconds(100))
    let disk = fixture.disk.afterPowerLoss()
    for file in try disk.list() where file.name != WatermarkRecord.fileName {
      try disk.remove(file.name)
    }
    #expect(try Diagnosis(.collect(disk)).findings.map(\.verdict).contains(.manifestLost))
  }

  @Test func truncationAcrossSegmentsIsRecordedOutsideTheManifest() throws {
    let fixture = try makeLog()
    while fixture.engine.manifest.segments.count < 2 {
      _ = try fixture.append("entry")
      try fixture.runUntilIdle()
    }
    try fixture.runUntilIdle(at: .seconds(1))
    let edit = fixture.engine.manifestEdit
    _ = try fixture.engine.truncate(after: 1)
    _ = try fixture.engine.close()
    try fixture.runUntilIdle(at: .seconds(1))
    #expect(try #require(try durableRecord(fixture)).manifestEdit > edit)
  }

  @Test func zeroedSyncMarkerIsNotALoss() throws {
    let fixture = try makeLog()
    try fixture.runUntilIdle(at: .milliseconds(100))
    #expect(try verdictsAfterZeroing(fixture, from: 4) == [])
  }

  @Test func sustainedLoadDoesNotPostponeWatermark() throws {
    let fixture = try EngineFixture()
    for time in 0...350 {
      let index = try fixture.append("entry")
      try fixture.runUntilIdle(at: .milliseconds(time))
      let record = try #require(try WatermarkEvidence.read(in: fixture.disk).record)
      #expect(index - record.last.index <= 100 && record.generation <= 3)
    }
  }

  @Test func failedWriteIsRetriedOnIdleLog() throws {
    let fixture = try makeLog()
    let next = fixture.engine.nextJob(.background, now: .milliseconds(100))
    let job = try #require(next)
    let error = StorageError(.write, path: WatermarkRecord.fileName, errno: .noSpace)
    fixture.engine.completed(
      job.id, StepFailure(step: job.steps[0], error: error), now: .milliseconds(100))
    try fixture.runUntilIdle(at: .milliseconds(200))
    #expect(try durableRecord(fixture)?.last.index == 3)
  }

  @Test func watermarkExcludesUnsyncedEntries() throws {
    let fixture = try makeLog(.never)
    _ = try fixture.engine.sync()
    _ = try fixture.append("not synced")
    try fixture.runUntilIdle()
    try fixture.runUntilIdle(at: .seconds(1))
    #expect(try durableRecord(fixture)?.last.index == 3)
  }

  /// The process is killed after the sync marker but before the watermark is written, and the next
  /// boot appends nothing.
  @Test func recoveryProtectsEntriesThatWatermarkMissed() throws {
    let killed = try makeLog()
    try killed.runUntilIdle(at: .milliseconds(5))
    #expect(try durableRecord(killed)?.last.index == 0)
    let reopened = try EngineFixture(on: killed.disk.afterProcessCrash(), seed: 9)
    #expect(try verdictsAfterZeroing(reopened, from: 3) == [.corruptBatch])
  }

  @Test(arguments: [nil, 60, 3000, 4156, 8192] as [Int?])
  func damagedWatermarkIsReportedAndRewritten(offset: Int?) throws {
    let fixture = try makeLog()
    _ = try fixture.engine.close()
    try fixture.runUntilIdle()
    let disk = fixture.disk
    if let offset {
      try disk.open(WatermarkRecord.fileName, .update).write(Bytes("x"), at: offset)
    } else {
      try disk.remove(WatermarkRecord.fileName)
    }
    #expect(
      Diagnosis(try DirectoryEvidence.collect(disk)).findings.map(\.verdict) == [.badWatermark])
    let lastIndex = try EngineFixture(on: disk, seed: 9).engine.lastIndex
    #expect(lastIndex == 3)
    #expect(Diagnosis(try DirectoryEvidence.collect(disk.afterPowerLoss())).findings == [])
  }
}
