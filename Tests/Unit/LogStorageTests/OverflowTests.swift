import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SimulatedStorage
import TestSupport
import Testing

/// Checks that extreme values never trap, wrap around, or produce files that cannot be read back.
@Suite struct OverflowTests {
  /// Returns an engine whose next entry has index `next`.
  private func makeEngine(next: LogIndex, term: Term = 0) throws -> LogEngine {
    let fixture = try EngineFixture()
    let plan = try LogOpener.open(
      fixture.disk, options: fixture.engine.options, seed: 3, reporter: .silent)
    var opened = plan.opened
    let header = SegmentHeader(
      purpose: .roll, group: opened.manifest.group, uid: UID(high: 1, low: 2), salt: 3,
      sequence: 9, firstIndex: next, previousTerm: term)
    let record = SegmentRecord(header: header, capacity: opened.active.record.capacity)
    opened.manifest.segments = [record]
    opened.manifest.firstIndex = next
    opened.manifest.previousTerm = term
    opened.active = ActiveSegment(
      record: record,
      end: SegmentEnd(
        ordinal: 0, offset: Layout.segmentHeader, index: next - 1, term: term,
        checksum: header.checksum, termRuns: []),
      durableOrdinal: 0, batches: [], digest: CRC32C.checksum(header.encoded().span))
    return LogEngine(opened, options: fixture.engine.options, seed: 2)
  }

  private func errorCode<T>(_ body: () throws -> T) -> LogError.Code? {
    do {
      _ = try body()
      return nil
    } catch {
      return (error as? LogError)?.code
    }
  }

  /// The highest valid index is `Layout.indexMax - 1`.
  @Test func appendBeyondMaximumIndexIsRejected() throws {
    var engine = try makeEngine(next: Layout.indexMax - 2)
    let payload = Bytes("last")
    let tooMany = errorCode { try engine.append([payload, payload, payload]) }
    #expect(tooMany == .outOfRange)
    let untouched = engine.lastIndex
    #expect(untouched == Layout.indexMax - 3)
    let two = try engine.append([payload, payload])
    #expect(two.indices == Layout.indexMax - 2...Layout.indexMax - 1)
    let one = errorCode { try engine.append(payload.span, term: 0) }
    let several = errorCode { try engine.append([payload]) }
    #expect(one == .outOfRange && several == .outOfRange)
    let last = engine.lastIndex
    #expect(last == Layout.indexMax - 1)
  }

  /// The engine rejects a term above `Layout.indexMax`, because such a term could not be read back.
  @Test func termAboveMaximumIsRejected() throws {
    var engine = try makeEngine(next: 10, term: Layout.indexMax - 1)
    let payload = Bytes("term")
    let above = errorCode { try engine.append(payload.span, term: Layout.indexMax + 1) }
    #expect(above == .outOfRange)
    let highest = errorCode { try engine.append(payload.span, term: Layout.indexMax) }
    #expect(highest == nil)
    let vote = errorCode { try engine.save(HardState(term: Layout.indexMax + 1, vote: 1)) }
    #expect(vote == .outOfRange)
    let highestVote = errorCode { try engine.save(HardState(term: Layout.indexMax, vote: 1)) }
    #expect(highestVote == nil)
  }

  /// Recovery resets the generation counter of the vote files if the counter is near its limit.
  ///
  /// Regression test: saving votes after recovery pushed the counter past the limit. The resulting
  /// vote files could not be decoded, so the vote was lost.
  @Test(arguments: [Layout.indexMax, Layout.indexMax - 1, Layout.indexMax - 2])
  func voteGenerationRestartsBeforeReachingLimit(_ generation: UInt64) throws {
    let fixture = try EngineFixture()
    _ = try fixture.engine.save(HardState(term: 6, vote: 1))
    try fixture.runUntilIdle()
    _ = try fixture.engine.close()
    try fixture.runUntilIdle()
    let vote = VoteFile(
      generation: generation, state: HardState(term: 7, vote: 2),
      incarnation: fixture.engine.manifest.incarnation, group: fixture.engine.group)
    for name in VoteFile.names {
      try fixture.disk.open(name, .update).write(vote.encoded(), at: 0)
    }
    let reopened = try EngineFixture(on: fixture.disk, seed: 11)
    let recovered = reopened.engine.hardState
    #expect(recovered == HardState(term: 7, vote: 2))
    for term in Term(8)...11 {
      _ = try reopened.engine.save(HardState(term: term, vote: 3))
      try reopened.runUntilIdle()
      let evidence = try DirectoryEvidence.collect(fixture.disk)
      let saved = HardState(term: term, vote: 3)
      #expect(evidence.votes.map(\.file?.state) == [saved, saved])
    }
  }

  // MARK: Options

  @Test func invalidOptionsAreRejected() throws {
    let changes: [(inout EngineOptions) -> Void] = [
      { $0.segmentBytes = .max }, { $0.segmentBytes = 0 }, { $0.initialSegmentBytes = .max },
      { $0.initialSegmentBytes = .min }, { $0.manifestPreallocationBytes = .max },
      { $0.manifestPreallocationBytes = 512 << 20 },
      { $0.manifestPreallocationBytes = -1 }, { $0.reserveBytes = .max }, { $0.reserveBytes = -1 },
      { $0.entryBytesMax = .max }, { $0.entryBytesMax = 0 }, { $0.batchBytesMax = 0 },
      { $0.pendingBytesMax = 0 }, { $0.tailCacheBytesMax = -1 }, { $0.bytesMax = 0 },
      { $0.bytesMax = .min }, { $0.zeroFillBytes = -1 },
      { $0.zeroFillBytes = EngineOptions.zeroFillBytesMax + 1 },
      { $0.syncMarkerDelay = .zero }, { $0.syncMode = .interval(.zero) },
    ]
    for (i, change) in changes.enumerated() {
      var options = EngineOptions()
      change(&options)
      #expect(errorCode { try options.validate() } == .invalidOptions, "change \(i)")
    }
    // A small quota is valid with small segments. The minimum quota is computed from
    // `segmentBytes`, so the larger default value of `initialSegmentBytes` does not raise it.
    var options = EngineOptions()
    options.segmentBytes = 64 << 10
    options.bytesMax = 4 << 20
    try options.validate()
  }

  @Test(.enabled(if: isReleaseBuild, "needs -c release"))
  func logWithMaximumManifestPreallocationReopens() throws {
    let fixture = try EngineFixture {
      $0.manifestPreallocationBytes = EngineOptions.manifestPreallocationBytesMax
    }
    _ = try fixture.append("kept")
    try fixture.runUntilIdle()
    let plan = try LogOpener.open(
      fixture.disk, options: fixture.engine.options, seed: 3, reporter: .silent)
    #expect(plan.opened.active.end.index == 1)
  }

  /// The log still works if the sync interval and the sync marker delay are extremely long. The
  /// writer thread derives its timeout from these values, and must clamp the timeout to avoid an
  /// overflow.
  @Test func hugeSyncIntervalAndMarkerDelayDoNotOverflow() async throws {
    for longest in [Duration.seconds(Int64.max), .seconds(Int64.max / 2)] {
      var options = LogOptions()
      options.engine.syncMode = .interval(longest)
      options.engine.syncMarkerDelay = longest
      let log = try SegmentedLog.open(SharedDisk(), options: options, seed: 1)
      for i in 1...3 { try await log.append(Bytes("entry \(i)")) }
      #expect(log.appendedIndex == 3 && log.durableIndex == 0)
      try await log.sync()
      #expect(log.durableIndex == 3)
      try await log.close()
    }
  }

  @Test func openWithInvalidOptionsCreatesNoDirectory() throws {
    let temporary = TemporaryDirectory()
    var options = LogOptions()
    options.engine.entryBytesMax = 0
    #expect(
      errorCode { try SegmentedLog.open("\(temporary.path)/new", options: options) }
        == .invalidOptions)
    #expect(try POSIXDirectory(path: temporary.path).list().isEmpty)
  }

  @Test func segmentedLogRejectsIndexZeroAndTermAboveMaximum() async throws {
    let log = try SegmentedLog.open(SharedDisk(), options: LogOptions(), seed: 1)
    try await log.append(Bytes("one"))
    #expect(errorCode { try log.read(0) } == .outOfRange)
    let error = await #expect(throws: LogError.self) {
      try await log.append(Bytes("two"), term: Layout.indexMax + 1)
    }
    #expect(error?.message.contains("term") == true)
    try await log.close()
  }
}
