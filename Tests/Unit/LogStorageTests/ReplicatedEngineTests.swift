import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Testing

/// Tests the engine operations that replication uses: appending batches encoded by another node,
/// resetting to a snapshot, and saving a loss record.
@Suite struct ReplicatedEngineTests {
  private func batch(
    _ fixture: EngineFixture, _ indices: ClosedRange<LogIndex>, term: Term = 1
  ) throws -> Batch {
    var builder = BatchBuilder(group: fixture.engine.group, firstIndex: indices.lowerBound)
    for index in indices {
      let payload = Bytes("entry \(index)")
      builder.append(payload.span, kind: .data, term: term)
    }
    let framed = builder.finish(.none)
    return try Batch(framed.body)
  }

  @Test func encodedBatchIsWrittenUnchanged() throws {
    let fixture = try EngineFixture()
    let batch = try batch(fixture, 1...3)
    _ = try fixture.engine.append(batch, from: 1)
    let job = try fixture.requireWriterJob()
    guard case .write(_, let bytes, _, _)? = job.steps.first else {
      Issue.record("\(job.steps)")
      return
    }
    #expect(bytes[Layout.frameHeader..<Layout.frameHeader + batch.bytes.count] == batch.bytes)
    fixture.engine.completed(job.id, nil, now: .zero)
    #expect(fixture.engine.durableIndex == 3)
  }

  /// Batches that are queued during a sync share the next write and sync.
  ///
  /// A follower can receive many batches in one message or during one sync. Syncing each batch
  /// separately would limit its throughput.
  @Test func queuedBatchesShareOneSync() throws {
    let fixture = try EngineFixture()
    _ = try fixture.engine.append(try batch(fixture, 1...2), from: 1)
    let first = try fixture.requireWriterJob()
    for i in stride(from: 3, to: 37, by: 3) as StrideTo<LogIndex> {
      // Each batch overlaps the previous batch by one entry.
      _ = try fixture.engine.append(try batch(fixture, i - 1...i + 2, term: i), from: i)
    }
    try fixture.execute(first, .writer)
    let job = try fixture.requireWriterJob()
    #expect(job.steps.count == 2)
    try fixture.execute(job, .writer)
    #expect(fixture.engine.durableIndex == 38 && fixture.engine.lastIndex == 38)
    for index in 1...38 as ClosedRange<LogIndex> {
      let found = fixture.engine.readRequest(from: index)
      let stored = try #require(found).read(bytesMax: 1, in: fixture.disk)[0]
      #expect(
        try stored.batch.entries(in: index...index).map(\.payload) == [Bytes("entry \(index)")])
    }
    try fixture.runUntilIdle()
  }

  @Test func overlappingEntriesAreSkipped() throws {
    let fixture = try EngineFixture()
    _ = try fixture.engine.append(try batch(fixture, 1...3), from: 1)
    _ = try fixture.engine.append(try batch(fixture, 2...6), from: 4)
    try fixture.runUntilIdle()
    #expect(fixture.engine.lastIndex == 6)
    let found = fixture.engine.readRequest(from: 4)
    let request = try #require(found)
    let stored = try request.read(bytesMax: 1 << 20, in: fixture.disk)
    #expect(stored.map(\.indices) == [4...6])
    #expect(stored[0].batch.header.firstIndex == 2)
  }

  @Test func nonContiguousBatchIsRejected() throws {
    let fixture = try EngineFixture()
    let afterGap = try batch(fixture, 5...6)
    #expect(throws: LogError.self) { _ = try fixture.engine.append(afterGap, from: 5) }
    #expect(fixture.engine.lastIndex == 0)
  }

  @Test func batchFromAnotherClusterIsRejected() throws {
    let fixture = try EngineFixture()
    var builder = BatchBuilder(group: UID(high: 9, low: 9), firstIndex: 1)
    let payload = Bytes("foreign")
    builder.append(payload.span, kind: .data, term: 1)
    let framed = builder.finish(.none)
    let batch = try Batch(framed.body)
    #expect(throws: LogError.self) { _ = try fixture.engine.append(batch, from: 1) }
  }

  @Test func resetToConflictingSnapshotDiscardsAllEntries() throws {
    let fixture = try EngineFixture()
    for i in 1...5 { _ = try fixture.append("entry \(i)") }
    try fixture.runUntilIdle()
    _ = try fixture.engine.reset(after: 4, term: 7)
    #expect(throws: LogError.self) { _ = try fixture.append("too early") }
    try fixture.runUntilIdle()
    #expect(fixture.engine.firstIndex == 5)
    #expect(fixture.engine.lastIndex == 4)
    #expect(fixture.engine.lastTerm == 7)
    #expect(fixture.engine.durableIndex == 4)
  }

  @Test func resetToMatchingSnapshotKeepsLaterEntries() throws {
    let fixture = try EngineFixture()
    for i in 1...5 { _ = try fixture.append("entry \(i)") }
    try fixture.runUntilIdle()
    _ = try fixture.engine.reset(after: 4, term: fixture.engine.terms.term(at: 4)!)
    try fixture.runUntilIdle()
    #expect(fixture.engine.firstIndex == 5)
    #expect(fixture.engine.lastIndex == 5)
  }

  @Test func lossRecordAndHardStateAreUpdatedIndependently() throws {
    let fixture = try EngineFixture()
    _ = try fixture.engine.save(HardState(term: 3, vote: 1))
    let lossRecord = LossRecord(term: 3, upperBound: LogPosition(term: 3, index: 9))
    _ = try fixture.engine.save(lossRecord: lossRecord)
    _ = try fixture.engine.save(HardState(term: 4))
    try fixture.runUntilIdle()
    #expect(fixture.engine.lossRecord == lossRecord)
    #expect(fixture.engine.hardState == HardState(term: 4))
    _ = try fixture.engine.save(lossRecord: nil)
    try fixture.runUntilIdle()
    #expect(fixture.engine.lossRecord == nil)
    #expect(fixture.engine.hardState == HardState(term: 4))
  }
}
