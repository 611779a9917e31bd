import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

/// Tests that recovery avoids bugs found in other write-ahead logs.
///
/// Each section heading cites the source of the bug. For bugs in writing and compaction, such as a
/// retried sync, this suite covers only the part that involves recovery.
struct KnownBugTests {
  /// Creates a log of `count` single-entry batches. Each batch proves its predecessor durable.
  private func makeLog(_ count: Int, bytes: Int = 100) throws -> LogFixture {
    var log = try LogFixture()
    for i in 0..<count { try log.segment.appendEntry(bytes, durable: UInt32(i)) }
    return log
  }

  private func verdicts(_ diagnosis: Diagnosis) -> [Verdict] { diagnosis.findings.map(\.verdict) }

  /// Ensures that the findings in the other tests come from the injected damage.
  @Test func undamagedFixtureIsValid() throws {
    var log = try makeLog(4)
    #expect(try log.diagnose().findings.isEmpty)
    #expect(try log.indices == [1, 2, 3, 4])
    try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.roll(isSealed: false)
    try log.segment.appendEntry()
    try log.close()
    #expect(verdicts(try log.diagnose(.full)) == [.unsealed])
    #expect(try log.indices == [1, 2, 3, 4, 5, 6])
    try LogFixture.open(log.disk)
    #expect(try log.diagnose(.full).findings.isEmpty)
    #expect(try log.indices == [1, 2, 3, 4, 5, 6])
  }

  // MARK: End-of-file detection (etcd, ZeroToEnd)

  /// Original bug: a zero length was treated as the end of the file, and the remaining data was
  /// erased.
  @Test func zeroedFrameIsNotEndOfFile() throws {
    let log = try makeLog(5)
    let second = log.segment.frames[1]
    try log.segment.zero(second.range)
    let diagnosis = try log.diagnose()
    let finding = try #require(diagnosis.findings.first)
    #expect(finding.verdict == .corruptBatch && finding.offset == second.offset)
    #expect(finding.firstIndex == 2 && finding.lastIndex == 2)
    #expect(try log.indices == [1, 3, 4, 5])
    try log.expectOpenFails(.corrupt)
  }

  @Test func zeroedLengthFieldIsCorruption() throws {
    let log = try makeLog(5)
    let second = log.segment.frames[1]
    try log.segment.zero(second.offset + 12..<second.offset + 16)
    #expect(verdicts(try log.diagnose()) == [.corruptBatch])
    try log.expectOpenFails(.corrupt)
  }

  // MARK: Damage in earlier segments (raft-engine, Redpanda, memgraph#4528)

  /// Original bug: replay stopped at the damage in an earlier file and continued with the next
  /// file.
  @Test(arguments: [true, false])
  func zeroedTailOfEarlierSegmentIsCorruption(_ isSealed: Bool) throws {
    var log = try makeLog(3)
    let ended = try log.roll(isSealed: isSealed)
    try log.segment.appendEntry()
    try log.segment.appendMarker()
    // In the active segment, an interrupted write could leave exactly these bytes.
    try ended.zero(ended.frames[2].range)
    let diagnosis = try log.diagnose(.full)
    let finding = try #require(diagnosis.blockingFindings.first)
    #expect(finding.verdict == .corruptBatch && finding.file == ended.name)
    #expect(finding.firstIndex == 3 && finding.lastIndex == 3)
    let readable = try log.readAll()
    #expect(readable.entries.map(\.index) == [1, 2, 4] && readable.damage == 1)
    // Recovery reads the batches of an ended segment only if it has to seal that segment.
    if !isSealed { try log.expectOpenFails(.corrupt) }
  }

  @Test(arguments: [true, false])
  func truncatedEarlierSegmentFileIsCorruption(_ isSealed: Bool) throws {
    var log = try makeLog(3)
    let ended = try log.roll(isSealed: isSealed)
    try log.segment.appendEntry()
    try ended.truncateFile(to: ended.frames[2].offset)
    #expect(try log.diagnose().blockingFindings.map(\.verdict) == [.corruptBatch])
    try log.expectOpenFails(.corrupt)
  }

  // MARK: Newer formats (raft-engine, raft-wal)

  private enum Structure: CaseIterable {
    case header, manifest, otherManifest, vote, otherVote, unlistedSegment
  }

  /// Overwrites an integer field of `structure` and recomputes its checksum.
  private func forgeField<T: FixedWidthInteger & BitwiseCopyable>(
    _ structure: Structure, of log: inout LogFixture, at offset: Int, with value: T
  ) throws {
    let name: String
    let covered: Range<Int>
    switch structure {
    case .header: (name, covered) = (log.segment.name, 12..<Layout.segmentHeader)
    case .manifest: (name, covered) = (ManifestHeader.names[0], 12..<Layout.manifestHeader)
    case .otherManifest: (name, covered) = (ManifestHeader.names[1], 12..<Layout.manifestHeader)
    case .vote: (name, covered) = (VoteFile.names[0], 12..<Layout.voteFile)
    case .otherVote: (name, covered) = (VoteFile.names[1], 12..<Layout.voteFile)
    case .unlistedSegment:
      (name, covered) = (try log.makeNextSegment().name, 12..<Layout.segmentHeader)
    }
    let original = try log.disk.bytes(of: name)[0..<covered.upperBound]
    try log.disk.write(
      original.replacing(at: offset, with: value).updatingChecksum(at: 8, covering: covered),
      to: name,
      at: 0)
  }

  /// Original bug: data in a newer format was reported as corrupt or was discarded.
  @Test func newerMajorVersionIsUnsupported() throws {
    for structure in Structure.allCases {
      var log = try makeLog(2)
      try forgeField(structure, of: &log, at: 12, with: UInt16(3))
      #expect(try log.diagnose().findings.map(\.verdict).contains(.unsupported), "\(structure)")
      try log.expectOpenFails(.unsupported)
    }
  }

  @Test func unknownIncompatibleFeatureIsUnsupported() throws {
    for structure in Structure.allCases where structure != .vote && structure != .otherVote {
      var log = try makeLog(2)
      try forgeField(structure, of: &log, at: 24, with: UInt32(1) << 31)
      #expect(try log.diagnose().findings.map(\.verdict).contains(.unsupported), "\(structure)")
      try log.expectOpenFails(.unsupported)
    }
  }

  @Test func unknownFrameOrEditKindIsUnsupported() throws {
    var log = try makeLog(2)
    try log.segment.appendControlFrame(FrameKind(rawValue: 9))
    #expect(verdicts(try log.diagnose()) == [.unsupported])
    try log.expectOpenFails(.unsupported)

    let other = try self.makeLog(2)
    let edit = ManifestEdit(
      number: other.position.number + 1, changes: [.opened(Boot(counter: 5, random: 5))]
    ).encoded(previousChecksum: other.position.checksum).bytes
    let newer = edit.replacing(at: 24, with: UInt8(99)).updatingChecksum(
      at: 4, covering: 8..<24 + 17)
    for name in ManifestHeader.names {
      try other.disk.write(newer, to: name, at: other.position.end)
    }
    #expect(verdicts(try other.diagnose()).contains(.unsupported))
    try other.expectOpenFails(.unsupported)
  }

  @Test func newerVoteFileWithoutManifestIsNotOverwritten() throws {
    var log = try LogFixture()
    try forgeField(.vote, of: &log, at: 12, with: UInt16(3))
    for name in ManifestHeader.names { try log.disk.remove(name) }
    try log.expectOpenFails(.unsupported)
  }

  /// A segment header with a later minor version (offset 14) or an unknown compatible feature
  /// (offset 16) is accepted, provided that the manifest records its checksum.
  @Test(arguments: [14, 16])
  func compatibleHeaderChangesAreAccepted(_ offset: Int) throws {
    var log = try LogFixture()
    let newer = log.segment.header.encoded().replacing(at: offset, with: UInt16(1))
      .updatingChecksum(at: 8, covering: 12..<Layout.segmentHeader)
    let header = try SegmentHeader(decoding: newer.span)
    var state = log.state
    state.segments[0].headerChecksum = header.checksum
    try log.rewriteManifests(state)
    try log.disk.write(newer, to: log.segment.name, at: 0)
    log.segment = try SegmentFixture(
      on: log.disk, header: header, capacity: log.segment.capacity, exists: true)
    try log.segment.appendEntry()
    try log.segment.appendEntry(durable: 1)
    #expect(try log.diagnose().findings.filter { $0.verdict.severity > .recoverable } == [])
    #expect(try log.indices == [1, 2])
  }

  @Test func readOnlyManifestFeatureAllowsReadingButNotWriting() throws {
    var log = try makeLog(2)
    for structure in [Structure.manifest, .otherManifest] {
      try forgeField(structure, of: &log, at: 20, with: UInt32(1))
      // The first edit is chained to the header's checksum, so it must be encoded again.
      let name = ManifestHeader.names[structure == .manifest ? 0 : 1]
      let bytes = try log.disk.bytes(of: name)
      let header = try ManifestHeader(decoding: bytes.span)
      let edit = ManifestEdit(number: header.firstEditNumber, changes: log.state.changes)
        .encoded(previousChecksum: header.checksum)
      try log.disk.write(edit.bytes, to: name, at: Layout.manifestHeader)
    }
    #expect(try log.indices == [1, 2])
    try log.expectOpenFails(.unsupported)
  }

  // MARK: Incomplete verification (raft-wal, raft-engine)

  /// Original bug: only the last batch was verified.
  @Test(arguments: 0..<5)
  func recoveryVerifiesEveryBatchOfActiveSegment(_ position: Int) throws {
    var log = try makeLog(5)
    try log.segment.appendMarker()
    let damaged = log.segment.frames[position]
    try log.segment.flipBit(at: damaged.bodyEnd - 20)
    let index = LogIndex(position) + 1
    let finding = try #require(try log.diagnose().findings.first)
    #expect(finding.verdict == .corruptBatch && finding.offset == damaged.offset)
    #expect(finding.firstIndex == index && finding.lastIndex == index)
    #expect(try log.indices == [1, 2, 3, 4, 5].filter { $0 != index })
    try log.expectOpenFails(.corrupt)
  }

  /// Corruption in a sealed segment is detected when the batch is read. Recovery does not detect
  /// it, because it trusts the footer and skips the batches.
  @Test func sealedBatchesAreVerifiedOnRead() throws {
    var log = try makeLog(3)
    let ended = try log.roll(isSealed: true)
    try ended.flipBit(at: ended.frames[1].bodyEnd - 20)
    #expect(try log.diagnose().findings.isEmpty)
    let readable = try log.readAll()
    #expect(readable.entries.map(\.index) == [1, 3] && readable.damage == 1)
    let view = try #require(LogView(try log.diagnose(), in: log.disk))
    #expect(throws: LogError.self) { try view.replay { _ in true } }
    #expect(verdicts(try log.diagnose(.full)) == [.corruptBatch])
  }

  // MARK: Metadata that disagrees with the segments (raft-wal#31)

  /// Original bug: the metadata and the segments diverged without detection.
  @Test func unlistedContinuationPreventsOpen() throws {
    var log = try makeLog(3)
    var next = try log.makeNextSegment()
    try next.appendEntry()
    let finding = try #require(try log.diagnose().blockingFindings.first)
    #expect(finding.verdict == .unlistedContinuation && finding.file == next.name)
    #expect(finding.firstIndex == 4 && finding.lastIndex == 4)
    try log.expectOpenFails(.corrupt)
  }

  @Test func missingSegmentIsReportedWithExactRange() throws {
    var log = try makeLog(3)
    let first = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.segment.appendEntry()
    let second = try log.roll(isSealed: false)
    try log.segment.appendEntry()
    try log.disk.remove(second.name)
    let finding = try #require(try log.diagnose().blockingFindings.first)
    #expect(finding.verdict == .lostFile && finding.file == second.name)
    #expect(finding.firstIndex == 4 && finding.lastIndex == 5)
    #expect(finding.rangeDescription == "entries 4-5")
    #expect(try log.indices == [1, 2, 3, 6])
    try log.expectOpenFails(.lost)

    // A different segment with the same file name must not be accepted as the missing segment.
    try log.disk.createFile(second.name, try log.disk.bytes(of: first.name))
    #expect(try log.diagnose().blockingFindings.map(\.verdict) == [.lostFile])
    try log.expectOpenFails(.lost)
  }

  @Test func orphanSegmentIsQuarantinedAndNotReplayed() throws {
    let log = try makeLog(3)
    // The unlisted segment overlaps existing entries.
    var orphan = try SegmentFixture(
      on: log.disk, header: SegmentFixture.header(firstIndex: 2, salt: 3, sequence: 9))
    try orphan.appendEntry()
    #expect(verdicts(try log.diagnose()) == [.orphan])
    let bytes = try log.disk.bytes(of: orphan.name)
    try LogFixture.open(log.disk)
    #expect(try log.indices == [1, 2, 3])
    #expect(try log.disk.bytes(of: "quarantine/\(orphan.name)") == bytes)
    #expect(try log.disk.list().allSatisfy { $0.name != orphan.name })
  }

  @Test func logWithoutManifestsIsNotReinitialized() throws {
    let log = try makeLog(3)
    for name in ManifestHeader.names { try log.disk.remove(name) }
    #expect(try log.diagnose().blockingFindings.map(\.verdict).contains(.manifestLost))
    try log.expectOpenFails(.lost)
  }

  // MARK: Vote integrity (cowsql, hashicorp/raft#661)

  private func encodedVote(_ generation: UInt64, _ state: HardState, _ log: LogFixture) -> Bytes {
    VoteFile(
      generation: generation, state: state, incarnation: log.state.incarnation,
      group: log.state.group
    ).encoded()
  }

  /// Original bugs: a vote had no checksum, and separate writes could pair a term with the wrong
  /// vote.
  @Test func termAndVoteAreRecoveredAtomically() throws {
    let older = HardState(term: 6, vote: 1)
    let newer = HardState(term: 7, vote: 2)
    for newerCopy in 0...1 {
      let log = try makeLog(1)
      let names = VoteFile.names
      try log.disk.write(encodedVote(3, older, log), to: names[1 - newerCopy], at: 0)
      try log.disk.write(encodedVote(4, newer, log), to: names[newerCopy], at: 0)
      #expect(try log.diagnose().findings.map(\.verdict) == [.badVoteCopy])
      for damaged in 0...1 {
        let image = try log.disk.contents()
        for offset in stride(from: 0, to: Layout.voteFile, by: 37) {
          let disk = SimulatedDisk()
          for (name, bytes) in image { try disk.createFile(name, bytes) }
          try disk.flipBit(names[damaged], at: offset, bit: offset % 8)
          let plan = try LogFixture.open(disk)
          #expect(plan.findings.map(\.verdict) == [.badVoteCopy])
          #expect(plan.opened.hardState == (damaged == newerCopy ? older : newer))
          // Recovery has made the two copies identical again.
          #expect(try LogFixture.diagnose(disk).findings.isEmpty)
        }
      }
    }
  }

  @Test func lostVoteAdvancesTerm() throws {
    var log = try LogFixture()
    try log.segment.appendBatch([.filler(10)], term: 8)
    try log.segment.appendMarker()
    for name in VoteFile.names { try log.disk.flipBit(name, at: 30) }
    #expect(verdicts(try log.diagnose()) == [.voteLost])
    let opened = try LogFixture.open(log.disk).opened
    #expect(opened.hardState == HardState(term: 9, vote: nil))
  }

  /// Recovery resets a vote file generation that has reached its limit.
  ///
  /// Found by fuzzing: recovery incremented the generation past its limit and wrote a vote file
  /// that could not be read back.
  @Test func exhaustedVoteGenerationIsReset() throws {
    let log = try makeLog(1)
    let newest = HardState(term: 7, vote: 2)
    try log.disk.write(encodedVote(Layout.indexMax, newest, log), to: VoteFile.names[0], at: 0)
    #expect(try LogFixture.open(log.disk).opened.hardState == newest)
    let opened = try LogFixture.open(log.disk).opened
    #expect(opened.hardState == newest && opened.voteGeneration < 10)
    #expect(try log.diagnose().findings.isEmpty)
  }

  // MARK: Stale data in reused space (pebble#580, HomeStore#869)

  /// Original bug: stale records in reused space were replayed.
  @Test func framesWithAnotherSaltAreNotReplayed() throws {
    let log = try makeLog(2)
    // Build a longer segment with the same frame layout but a different salt.
    var earlier = try SegmentFixture(
      header: SegmentFixture.header(salt: log.segment.header.salt ^ 1, group: log.state.group))
    for _ in 0..<4 { try earlier.appendEntry() }
    for stale in earlier.frames[2...3] {
      try log.disk.write(stale.bytes, to: log.segment.name, at: stale.offset)
    }
    #expect(earlier.frames[2].offset == log.segment.end)
    let scan = try log.segment.scan()
    #expect(scan.end.ordinal == 2 && scan.batchesAfterBreak.isEmpty)
    #expect(scan.breaks.map(\.shape) == [.frameCorrupt])
    #expect(scan.breaks[0].resumesAt == nil)
    // raftlog never reuses files, so recovery treats the stale frames as damage and quarantines
    // them.
    #expect(verdicts(try log.diagnose()) == [.ambiguousTail])
    #expect(try log.indices == [1, 2])
    let stale = try log.disk.bytes(of: log.segment.name)
    try LogFixture.open(log.disk)
    #expect(try log.indices == [1, 2])
    let saved = "quarantine/\(log.segment.name).from-\(log.segment.end).boot-2"
    #expect(try log.disk.bytes(of: saved) == stale[log.segment.end..<stale.count])
  }

  // MARK: Zero checksums (redpanda#4113)

  /// A payload whose CRC32C is 0.
  private static let zeroChecksumPayload: Bytes = [0xAB, 0x9B, 0xE0, 0x9B]

  /// Original bug: a checksum of 0 meant "no checksum" and disabled verification.
  @Test func payloadWithZeroChecksumIsVerified() throws {
    #expect(Self.zeroChecksumPayload.checksum == 0)
    var log = try LogFixture()
    let frame = try log.segment.appendBatch([Self.zeroChecksumPayload, Bytes(), .filler(9)])
    try log.segment.appendMarker()
    #expect(try log.indices == [1, 2, 3])
    #expect(try log.readAll().entries[0].checksum == 0)
    // A bit flip in that payload must still be detected.
    try log.segment.flipBit(at: frame.offset + Layout.frameHeader + Layout.bodyHeader)
    #expect(verdicts(try log.diagnose()) == [.corruptBatch])
  }

  @Test func zeroedChecksumFieldFailsVerification() throws {
    let log = try makeLog(3)
    let second = log.segment.frames[1]
    // The offsets of the frame, batch header, payload and entry table checksums.
    for offset in [4, 64, 64 + 52, 64 + 56] {
      try log.segment.zero(second.offset + offset..<second.offset + offset + 4)
      #expect(verdicts(try log.diagnose()) == [.corruptBatch], "byte \(offset)")
      try log.segment.restore(second)
    }
    #expect(try log.diagnose().findings.isEmpty)
    try log.segment.zero(8..<12)
    #expect(verdicts(try log.diagnose()) == [.badHeader])
  }

  // MARK: Failed syncs (USENIX ATC '20)

  /// Original bug: a failed `fsync` marked the pages clean, so the next `fsync` succeeded without
  /// writing them. Recovery must therefore copy every entry that is not proven durable to a new
  /// file.
  @Test func recoveryCopiesUnsyncedEntriesToNewSegment() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    try log.segment.appendEntry(durable: 1)
    try log.segment.appendEntry(durable: 1)
    let plan = try LogFixture.open(log.disk)
    let active = plan.opened.active
    #expect(active.record.uid != log.segment.header.uid)
    #expect(active.record.durableThrough == active.end.ordinal && active.end.index == 3)
    let name = DirectoryEvidence.FileNames.temporary(active.record.fileName)
    let writes = plan.steps.indices.filter { i in
      if case .write(name, _, at: _, trailingZeros: _) = plan.steps[i] { true } else { false }
    }
    let sync = try #require(plan.steps.lastIndex(of: .sync(name)))
    #expect(writes.count >= 3 && writes.allSatisfy { $0 < sync })
    #expect(try #require(plan.steps.firstIndex(where: isManifestRename)) > sync)
    // The plan must not rely on syncing the old file.
    #expect(!plan.steps.contains(.sync(log.segment.name)))
    #expect(try log.indices == [1, 2, 3])
  }

  @Test func recoveryDoesNotCopySyncedEntries() throws {
    var log = try makeLog(3)
    try log.close()
    let plan = try LogFixture.open(log.disk)
    #expect(plan.opened.active.record.uid == log.segment.header.uid)
    #expect(plan.opened.active.durableOrdinal == 3)
  }

  // MARK: Missing directory syncs (etcd#6368)

  private func isManifestRename(_ step: DiskStep) -> Bool {
    if case .rename(_, let to) = step { ManifestHeader.names.contains(to) } else { false }
  }

  /// Original bug: a required file disappeared in a crash because its directory was not synced.
  @Test func directoriesAreSyncedBeforeManifestRename() throws {
    var plans = [try LogFixture.open(SimulatedDisk())]
    var log = try LogFixture()
    for _ in 0..<3 { try log.segment.appendEntry() }
    try log.segment.flipBit(at: log.segment.frames[2].bodyEnd - 20)
    plans.append(try LogFixture.open(log.disk))
    #expect(plans[1].findings.map(\.verdict) == [.ambiguousTail])
    for plan in plans {
      var pending: [String] = []
      var renames = 0
      for step in plan.steps {
        switch step {
        case .create(let name, zeros: _): pending.append(name)
        case .copy(_, from: _, to: let name): pending.append(name)
        case .syncDirectory(nil): pending.removeAll { !$0.contains("/") }
        case .syncDirectory(let directory?):
          pending.removeAll { $0.hasPrefix("\(directory)/") }
        case .rename(let from, let to) where isManifestRename(step):
          renames += 1
          pending.removeAll { $0 == from }
          #expect(pending.isEmpty, "unsynced names at the rename to \(to): \(pending)")
          pending.append(to)
        default: break
        }
      }
      #expect(renames == 2 && pending.isEmpty)
    }
  }

  // MARK: Unchecked lengths (etcd#14098)

  /// Original bug: an unchecked length field caused an attempt to allocate 13,563 TB.
  @Test func oversizedBodyLengthIsRejected() throws {
    var salt = ByteWriter(capacity: 8)
    let log = try makeLog(2)
    salt.u64(log.segment.header.salt)
    let seed = salt.finish().checksum
    let last = log.segment.frames[1]
    // Try two lengths above the limit and the limit itself, each with a valid checksum.
    for bytes in [UInt32.max, UInt32(Layout.bodyBytesMax) + 1, UInt32(Layout.bodyBytesMax)] {
      let hostile = last.bytes.replacing(at: 12, with: bytes)
        .updatingChecksum(at: 4, covering: 8..<Layout.frameHeader, seed: seed)
      try log.disk.write(hostile, to: log.segment.name, at: last.offset)
      let scan = try log.segment.scan()
      #expect(scan.end.ordinal == 1, "\(bytes) bytes")
      #expect(scan.breaks.count == 1)
      #expect(scan.breaks.first?.verdict(durableOrdinal: .atOrBelow) == .corruptBatch)
    }
  }

  @Test func oversizedManifestEditLengthIsRejected() throws {
    let log = try makeLog(2)
    for count in [UInt32.max, UInt32(Layout.editBytesMax)] {
      var hostile = ByteWriter(capacity: Layout.sector)
      hostile.u32(0x3145_4C52)
      hostile.u32(0)
      hostile.u32(count)
      hostile.u32(log.position.checksum)
      hostile.u64(log.position.number + 1)
      let bytes = hostile.finish()
      try log.disk.write(bytes, to: ManifestHeader.names[0], at: log.position.end)
      // The second copy is intact.
      #expect(verdicts(try log.diagnose()) == [.tornEdit])
      #expect(try log.indices == [1, 2])
    }
  }

  // MARK: Non-atomic truncation (cowsql)

  /// Original bug: a crash during a multi-step truncation left a log state that had never existed.
  /// raftlog writes the truncation and the new entries in one frame, so any subset of its sectors
  /// must yield either the old log or the new log.
  @Test func suffixReplacementIsAtomic() throws {
    var log = try LogFixture()
    for _ in 0..<4 { try log.segment.appendEntry(durable: log.segment.ordinal) }
    let replacing = try log.segment.appendBatch(
      [.filler(2000, 77), .filler(3000, 78)], durable: 4, truncateAfter: 2)
    #expect(try log.indices == [1, 2, 3, 4])
    #expect(try log.readAll().entries[2].payload == .filler(2000, 77))
    var generator = SeededGenerator(seed: 13)
    var seen: Set<[Int]> = []
    for _ in 0..<80 {
      try log.segment.restore(replacing)
      // Zero each sector with a probability between 0 and 7/16.
      let odds = generator.below(8)
      let sectors = replacing.bytes.count / Layout.sector
      for sector in 0..<sectors where generator.below(16) < odds {
        try log.segment.zeroSector(sector, of: replacing)
      }
      let entries = try log.readAll().entries
      seen.insert(entries.map(\.payload.count))
    }
    #expect(seen == [[100, 100, 100, 100], [100, 100, 2000, 3000]])
  }

  // MARK: Validation of compacted logs (etcd#11918)

  /// Original bug: a validator that was never tested on a compacted log rejected every node at
  /// once.
  @Test func compactedLogIsValid() throws {
    var log = try makeLog(3)
    let first = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.segment.appendEntry()
    let second = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    // Compact the first segment and half of the second.
    try log.appendEdit([.logStart(5, previousTerm: 0), .dropped(first.header.uid)])
    try log.close()
    // The log is valid both before and after the dropped file is deleted.
    #expect(verdicts(try log.diagnose(.full)) == [.leftover])
    #expect(try log.indices == [5, 6])
    try log.disk.remove(first.name)
    #expect(try log.diagnose(.full).findings.isEmpty)
    let opened = try LogFixture.open(log.disk).opened
    #expect(opened.manifest.firstIndex == 5 && opened.manifest.segments[0].uid == second.header.uid)
    #expect(try log.diagnose(.full).findings.isEmpty)
    #expect(try log.indices == [5, 6])
  }

  @Test func fullyCompactedLogIsValid() throws {
    var log = try makeLog(3)
    let ended = try log.roll(isSealed: true)
    try log.appendEdit([.logStart(4, previousTerm: 0), .dropped(ended.header.uid)])
    try log.close()
    try log.disk.remove(ended.name)
    #expect(try log.diagnose(.full).findings.isEmpty)
    #expect(try log.indices == [])
    let opened = try LogFixture.open(log.disk).opened
    #expect(opened.active.end.index == 3)
  }

  /// If the log was compacted past its last entry, recovery starts a new segment at the log's first
  /// index.
  ///
  /// Found by fuzzing: recovery kept the fully synced active segment. The next append took its
  /// index from the manifest and left a gap in that segment.
  @Test func logCompactedPastLastEntryResumesAtFirstIndex() throws {
    var log = try makeLog(3)
    try log.appendEdit([.logStart(5, previousTerm: 0)])
    try log.close()
    let opened = try LogFixture.open(log.disk).opened
    #expect(opened.active.end.index == 4 && opened.active.record.firstIndex == 5)
    #expect(try log.diagnose(.full).blockingFindings.isEmpty)
    let written = try EngineFixture(log.disk)
    try written.append(2)
    try written.close()
    #expect(try log.diagnose(.full).findings.isEmpty)
    #expect(try log.indices == [5, 6])
  }

  // MARK: Multiple torn writes (tigerbeetle#2345)

  /// Original bug: recovery handled only one torn write, although several writes could be in
  /// flight.
  @Test func recoveryDiscardsFromFirstOfSeveralTornWrites() throws {
    var log = try LogFixture()
    for _ in 0..<6 { try log.segment.appendEntry(5000, durable: min(log.segment.ordinal, 1)) }
    // Tear the bodies of batches 2 and 4 and the frame of batch 5.
    try log.segment.zeroSector(3, of: log.segment.frames[1])
    try log.segment.zeroSector(9, of: log.segment.frames[3])
    try log.segment.zeroSector(0, of: log.segment.frames[4])
    let scan = try log.segment.scan()
    #expect(scan.breaks.map(\.ordinal).starts(with: [2, 4]))
    #expect(scan.breaks.allSatisfy { $0.later != .proveDurable })
    let diagnosis = try log.diagnose()
    #expect(verdicts(diagnosis) == [.tornMultiple])
    #expect(diagnosis.findings[0].offset == log.segment.frames[1].offset)
    let opened = try LogFixture.open(log.disk).opened
    #expect(opened.active.end.index == 1)
    #expect(try log.indices == [1])
    #expect(try log.diagnose().findings.isEmpty)
  }

  // MARK: Single-bit errors (Jepsen, NATS 2.12.1)

  /// Original bug: one flipped bit on one node lost half of all acknowledged writes. After any
  /// flip, the log must either be intact or refuse to open.
  @Test func bitFlipNeverCausesSilentLoss() throws {
    var log = try LogFixture()
    for i in 0..<3 {
      try log.segment.appendBatch([.filler(300, i), .filler(40, i)], durable: UInt32(i))
    }
    try log.close()
    let entries = try log.readAll().entries
    #expect(entries.count == 6)
    var seenVerdicts: Set<Verdict> = []
    for frame in log.segment.frames {
      let data = frame.offset..<frame.bodyEnd
      let padding = stride(from: frame.bodyEnd, to: frame.end, by: 97)
      for offset in Array(data) + Array(padding) {
        try log.segment.flipBit(at: offset, bit: offset % 8)
        let diagnosis = try log.diagnose()
        seenVerdicts.formUnion(verdicts(diagnosis))
        let readable = try log.readAll()
        let isIntact = readable.entries == entries && readable.damage == 0
        #expect(isIntact || !diagnosis.blockingFindings.isEmpty, "byte \(offset)")
        #expect(isIntact == !data.contains(offset), "byte \(offset)")
        // Every entry that is still readable must be unchanged.
        #expect(readable.entries.allSatisfy { entries.contains($0) }, "byte \(offset)")
        try log.segment.flipBit(at: offset, bit: offset % 8)
      }
    }
    #expect(seenVerdicts == [.corruptBatch])
    #expect(try log.readAll().entries == entries)
  }

  @Test func corruptLastBatchIsReportedToReaders() throws {
    var log = try makeLog(5)
    try log.segment.appendMarker()
    try log.segment.flipBit(at: log.segment.frames[4].bodyEnd - 20)
    let readable = try log.readAll()
    #expect(readable.entries.map(\.index) == [1, 2, 3, 4] && readable.damage == 1)
  }

  /// A reader that skips a corrupt batch must not return entries that a later frame replaced.
  @Test func replayAppliesTruncationsAfterCorruptBatch() throws {
    var log = try makeLog(2)
    try log.segment.appendBatch([.filler(10, 3), .filler(10, 4), .filler(10, 5)], durable: 2)
    try log.segment.appendBatch([.filler(20, 4), .filler(20, 5)], durable: 3, truncateAfter: 3)
    try log.segment.appendMarker()
    let intact = try log.readAll()
    #expect(intact.entries.map(\.payload.count) == [100, 100, 10, 20, 20] && intact.damage == 0)
    try log.segment.flipBit(at: log.segment.frames[1].bodyEnd - 20)
    let readable = try log.readAll()
    #expect(readable.entries == intact.entries.filter { $0.index != 2 })
    #expect(readable.damage == 1)
  }

  @Test func bitFlipInFreeSpaceOfClosedLogIsRecoverable() throws {
    var log = try makeLog(3)
    try log.close()
    for offset in [log.segment.end, log.segment.end + 600, log.segment.capacity - 1] {
      try log.segment.flipBit(at: offset)
      #expect(verdicts(try log.diagnose()) == [.dataAfterClose])
      #expect(try log.indices == [1, 2, 3])
      try log.segment.flipBit(at: offset)
    }
    try log.segment.flipBit(at: log.segment.end)
    try LogFixture.open(log.disk)
    #expect(try log.indices == [1, 2, 3])
    #expect(try log.diagnose().findings.isEmpty)
  }
}
