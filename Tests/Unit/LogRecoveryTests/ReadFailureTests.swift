import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import SystemPackage
import TestSupport
import Testing

/// Tests that read errors are reported with their file, byte range and cause.
///
/// A read error must never be treated as corruption, as a lost file or as a reason to rebuild the
/// log.
@Suite struct ReadFailureTests {
  private static let ioError = Errno.ioError.rawValue
  private static let denied = Errno.permissionDenied.rawValue
  private static let isDirectory = Errno.isDirectory.rawValue
  private static let isLink = Errno.tooManySymbolicLinkLevels.rawValue

  /// Creates a log with entries 1-2 in a sealed segment and entry 3 in the active segment.
  private func makeTwoSegmentLog() throws -> (log: LogFixture, sealed: SegmentFixture) {
    var log = try LogFixture()
    try log.segment.appendBatch([.filler(3000, 1)], term: 1)
    try log.segment.appendEntry()
    let sealed = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.segment.appendMarker()
    return (log, sealed)
  }

  private func unreadableSector(_ file: String, at offset: Int) -> SimulatedFault {
    .unreadable(file: file, sector: offset / Layout.sector)
  }

  private func diagnose(_ log: LogFixture, _ faults: [SimulatedFault]) throws -> Diagnosis {
    log.disk.faults = faults
    defer { log.disk.faults = [] }
    return try log.diagnose(.full)
  }

  /// Expects recovery to fail with an I/O error without modifying any file.
  private func expectOpenFails(
    _ log: LogFixture, _ faults: [SimulatedFault],
    sourceLocation: SourceLocation = #_sourceLocation
  ) throws {
    let before = try log.disk.contents()
    log.disk.faults = faults
    do {
      try LogFixture.open(log.disk)
      Issue.record("expected the log to refuse to open", sourceLocation: sourceLocation)
    } catch let error as LogError {
      #expect(error.code == .storage, sourceLocation: sourceLocation)
      #expect(error.storageError != nil, sourceLocation: sourceLocation)
      #expect(error.message.contains(error.findings[0].file), sourceLocation: sourceLocation)
    }
    log.disk.faults = []
    #expect(try log.disk.contents() == before, sourceLocation: sourceLocation)
  }

  /// Expects repair planning to throw while `faults` are active.
  private func expectRepairFails(_ log: LogFixture, _ faults: [SimulatedFault]) throws {
    let diagnosis = try diagnose(log, faults)
    log.disk.faults = faults
    defer { log.disk.faults = [] }
    var generator = SeededGenerator(seed: 1)
    #expect(throws: LogError.self) {
      try RepairPlan.make(
        for: diagnosis, in: log.disk, accepting: [], keep: .before, using: &generator)
    }
  }

  // MARK: Manifests and votes

  @Test(arguments: [0, 1])
  func oneUnreadableManifestIsReportedAndRewritten(copy: Int) throws {
    for sector in 0..<4 {
      let log = try makeTwoSegmentLog().log
      let name = ManifestHeader.names[copy]
      let faults = [SimulatedFault.unreadable(file: name, sector: sector)]
      let diagnosis = try diagnose(log, faults)
      let finding = try #require(diagnosis.findings.first)
      #expect(diagnosis.findings.count == 1)
      #expect(finding.verdict == .badManifestCopy && finding.severity == .inputOutput)
      #expect(finding.file == name && finding.offset == sector * Layout.sector)
      #expect(finding.unreadable == [sector * Layout.sector..<(sector + 1) * Layout.sector])
      #expect("\(finding)".contains("bytes \(sector * 512)-\(sector * 512 + 511)"))
      #expect(diagnosis.severity == .inputOutput && diagnosis.blockingFindings.isEmpty)
      log.disk.faults = faults
      try LogFixture.open(log.disk)
      // Replacing the file clears its simulated fault.
      #expect(log.disk.faults.isEmpty)
      #expect(try log.indices == [1, 2, 3])
    }
  }

  @Test func twoUnreadableManifestsAreNotReportedAsLost() throws {
    let log = try makeTwoSegmentLog().log
    let faults = ManifestHeader.names.map { unreadableSector($0, at: 0) }
    let diagnosis = try diagnose(log, faults)
    #expect(diagnosis.findings.map(\.verdict) == [.inputOutput, .inputOutput])
    #expect(diagnosis.findings.map(\.file) == ManifestHeader.names)
    #expect(diagnosis.findings.map(\.unreadable) == [[0..<512], [0..<512]])
    #expect(LogView(diagnosis, in: log.disk) == nil)
    try expectOpenFails(log, faults)
    try expectRepairFails(log, faults)
  }

  /// The log refuses to open if the last edit is unreadable in both manifest copies.
  ///
  /// Using only the readable edits would roll the log back to an earlier state.
  @Test func unreadableLastEditPreventsOpen() throws {
    let log = try makeTwoSegmentLog().log
    let last = (log.position.end - 1) / Layout.sector
    let faults = ManifestHeader.names.map { SimulatedFault.unreadable(file: $0, sector: last) }
    let diagnosis = try diagnose(log, faults)
    #expect(diagnosis.findings.allSatisfy { $0.verdict == .inputOutput })
    #expect(diagnosis.isManifestUnreadable)
    #expect(LogView(diagnosis, in: log.disk) == nil)
    try expectOpenFails(log, faults)
    try expectRepairFails(log, faults)
  }

  @Test func unreadableSoleManifestIsNotReportedAsLost() throws {
    let log = try makeTwoSegmentLog().log
    try log.disk.remove(ManifestHeader.names[0])
    let faults = [unreadableSector(ManifestHeader.names[1], at: 0)]
    let finding = try #require(try diagnose(log, faults).findings.first)
    #expect(finding.verdict == .inputOutput && finding.file == ManifestHeader.names[1])
    try expectOpenFails(log, faults)
    try expectRepairFails(log, faults)
  }

  @Test func unreadableVotesAreNotReportedAsLost() throws {
    let log = try makeTwoSegmentLog().log
    let one = try diagnose(log, [unreadableSector(VoteFile.names[0], at: 0)])
    #expect(one.findings.map(\.verdict) == [.badVoteCopy])
    #expect(one.severity == .inputOutput && one.findings[0].unreadable == [0..<512])
    let faults = VoteFile.names.map { unreadableSector($0, at: 0) }
    let both = try diagnose(log, faults)
    #expect(both.findings.map(\.verdict) == [.inputOutput, .inputOutput])
    #expect(both.findings.map(\.file) == VoteFile.names)
    try expectOpenFails(log, faults)
    try expectRepairFails(log, faults)
  }

  // MARK: Segments

  @Test func unreadableHeaderAndFooterAreReportedAsIOErrors() throws {
    let (log, sealed) = try makeTwoSegmentLog()
    let header = try diagnose(log, [unreadableSector(sealed.name, at: 1024)])
    #expect(header.findings.map(\.verdict) == [.badHeader])
    #expect(header.findings[0].evidence == .header(.unreadable))
    #expect(header.findings[0].unreadable == [1024..<1536])
    #expect(header.severity == .inputOutput)
    let footer = try diagnose(log, [unreadableSector(sealed.name, at: sealed.end)])
    #expect(footer.findings.map(\.verdict) == [.badFooter])
    #expect(footer.findings[0].evidence == .footer(.unreadable))
    #expect(footer.findings[0].unreadable.first?.lowerBound == sealed.end)
    #expect(footer.severity == .inputOutput)
    // Corruption of the same bytes has a lower severity than a read error.
    try sealed.flipBit(at: 1024)
    #expect(try log.diagnose(.full).severity == .recoverable)
  }

  @Test func unreadableBatchInSealedSegmentIsAnIOError() throws {
    let (log, sealed) = try makeTwoSegmentLog()
    let first = sealed.frames[0]
    let faults = [unreadableSector(sealed.name, at: first.offset + Layout.sector)]
    let diagnosis = try diagnose(log, faults)
    let finding = try #require(diagnosis.findings.first)
    #expect(finding.verdict == .corruptBatch && finding.severity == .inputOutput)
    #expect(finding.firstIndex == 1 && finding.lastIndex == 1)
    let start = first.offset + Layout.sector
    #expect(finding.unreadable == [start..<start + Layout.sector])
    // A recovery scan does not read the batch, so replay must report the unreadable bytes.
    log.disk.faults = faults
    defer { log.disk.faults = [] }
    let view = try #require(LogView(try log.diagnose(), in: log.disk))
    do {
      try view.replay { _ in true }
      Issue.record("expected replay to fail with a read error")
    } catch let error as LogError {
      #expect(error.code == .storage && error.storageError != nil)
      #expect(error.message.contains("bytes \(start)-\(start + 511)"))
    }
  }

  /// The log refuses to open if its last batch is unreadable, because that batch may have been
  /// acknowledged.
  @Test func unreadableTailIsNotDiscarded() throws {
    var log = try LogFixture()
    try log.segment.appendBatch([.filler(10)], term: 1)
    let last = try log.segment.appendEntry(2000)
    for offset in [last.offset, last.offset + Layout.sector] {
      let faults = [unreadableSector(log.segment.name, at: offset)]
      let finding = try #require(try diagnose(log, faults).findings.first)
      #expect(finding.verdict == .inputOutput && finding.firstIndex == 2)
      try expectOpenFails(log, faults)
    }
    #expect(try log.indices == [1, 2])
  }

  @Test func unreadablePaddingIsReportedButDoesNotPreventOpen() throws {
    let (log, sealed) = try makeTwoSegmentLog()
    let frame = sealed.frames[0]
    #expect(frame.bodyEnd <= frame.end - Layout.sector)
    let faults = [unreadableSector(sealed.name, at: frame.end - 1)]
    let diagnosis = try diagnose(log, faults)
    #expect(diagnosis.findings.map(\.verdict) == [.unusedSpace])
    #expect(diagnosis.severity == .inputOutput && diagnosis.blockingFindings.isEmpty)
    log.disk.faults = faults
    try LogFixture.open(log.disk)
    log.disk.faults = []
    #expect(try log.indices == [1, 2, 3])
  }

  /// The digest of a partly unreadable file is unknown, so recovery must continue in a new segment
  /// whose digest later scans can verify.
  @Test func recoveryReplacesActiveSegmentWithUnreadableSector() throws {
    for isPadding in [true, false] {
      var log = try LogFixture()
      let entry = try log.segment.appendEntry(100)
      let marker = try log.segment.appendMarker()
      let faults = [
        unreadableSector(log.segment.name, at: isPadding ? entry.end - 1 : marker.end + Layout.page)
      ]
      let diagnosis = try diagnose(log, faults)
      #expect(diagnosis.findings.map(\.verdict) == [.unusedSpace])
      log.disk.faults = faults
      let plan = try LogFixture.open(log.disk)
      log.disk.faults = []
      #expect(plan.opened.active.record.fileName != log.segment.name)
      #expect(try log.indices == [1])
      let active = plan.opened.active
      let file = try log.disk.open(active.record.fileName, .read)
      let scan = try SegmentScan.scan(file, header: active.record.header(group: log.state.group))
      #expect(scan.digest == active.digest && scan.failure == nil)
    }
  }

  /// The log refuses to open if a page after a damaged tail is unreadable. That page may contain a
  /// frame that proves the tail durable.
  @Test func damagedTailBeforeUnreadableSectorIsNotDiscarded() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    let last = try log.segment.appendEntry(2000, durable: 1)
    let faults = [unreadableSector(log.segment.name, at: last.end + Layout.page)]
    for offset in [last.bodyEnd - 40, last.offset + 17] {
      try log.segment.flipBit(at: offset)
      #expect(try log.diagnose().findings.map(\.verdict) == [.ambiguousTail])
      #expect(try diagnose(log, faults).blockingFindings.map(\.verdict) == [.inputOutput])
      try expectOpenFails(log, faults)
      try log.segment.flipBit(at: offset)
    }
    try log.segment.zero(last.offset..<last.offset + Layout.sector)
    #expect(try log.diagnose().findings.map(\.verdict) == [.tornFrame])
    #expect(try diagnose(log, faults).blockingFindings.map(\.verdict) == [.inputOutput])
    try expectOpenFails(log, faults)
  }

  /// Recovery reads each batch a second time to copy it. If a failing device returns different
  /// bytes than it did during the scan, those bytes must not enter the log.
  @Test func copyForwardRevalidatesBatches() throws {
    enum Change: CaseIterable { case bitFlip, unreadablePayload, unreadableTable, otherBatch }
    for change in Change.allCases {
      var log = try LogFixture()
      let first = try log.segment.appendEntry(5000)
      let second = try log.segment.appendEntry(5000)
      let diagnosis = try log.diagnose()
      #expect(diagnosis.blockingFindings.isEmpty)
      switch change {
      case .bitFlip: try log.segment.flipBit(at: second.offset + 3000)
      case .unreadablePayload:
        log.disk.faults = [unreadableSector(log.segment.name, at: second.offset + 3000)]
      case .unreadableTable:
        log.disk.faults = [unreadableSector(log.segment.name, at: second.bodyEnd - 1)]
      case .otherBatch: try log.disk.write(first.bytes, to: log.segment.name, at: second.offset)
      }
      var generator = SeededGenerator(seed: 2)
      let error = #expect(throws: LogError.self, "\(change)") {
        try RecoveryPlan.make(
          for: diagnosis, in: log.disk, options: RecoveryOptions(), using: &generator)
      }
      #expect(error?.code == .storage && error?.message.contains("byte \(second.offset)") == true)
    }
  }

  /// The log refuses to open if an unreadable sector follows a corrupt frame. The sector may belong
  /// to the frame's body, and a later read may succeed.
  @Test(arguments: [1, 3, 9])
  func corruptFrameWithUnreadableBodyIsNotDiscarded(sector: Int) throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    let last = try log.segment.appendEntry(8000, durable: 1)
    try log.segment.flipBit(at: last.offset + 17)
    #expect(try log.diagnose().findings.map(\.verdict) == [.ambiguousTail])
    let faults = [unreadableSector(log.segment.name, at: last.offset + sector * Layout.sector)]
    #expect(try diagnose(log, faults).blockingFindings.map(\.verdict) == [.inputOutput])
    try expectOpenFails(log, faults)
  }

  // MARK: Files that cannot be opened

  @Test(arguments: [
    (denied, UnopenableFile.denied), (isDirectory, .notAFile), (isLink, .symbolicLink),
    (ioError, .failed),
  ])
  func unopenableSegmentIsReportedOnceAsIOError(
    errno: Int32, reason: UnopenableFile
  ) throws {
    let (log, sealed) = try makeTwoSegmentLog()
    let faults = [SimulatedFault.unopenable(file: sealed.name, errno: errno)]
    let diagnosis = try diagnose(log, faults)
    let finding = try #require(diagnosis.findings.first)
    #expect(diagnosis.findings.count == 1)
    #expect(finding.verdict == .inputOutput && finding.evidence == .unopenable(reason))
    #expect(finding.file == sealed.name && finding.firstIndex == 1 && finding.lastIndex == 2)
    #expect(finding.failure?.error.errorNumber == Int(errno) && finding.unreadable.isEmpty)
    // The remaining segments are still scanned.
    #expect(diagnosis.evidence.segments[1].scan?.end.index == 3)
    try expectOpenFails(log, faults)
    try expectRepairFails(log, faults)
  }

  /// The end of the log is unknown without the active segment, so replay must report an error.
  @Test func unopenableActiveSegmentIsNotTreatedAsEmpty() throws {
    let log = try makeTwoSegmentLog().log
    let faults = [SimulatedFault.unopenable(file: log.segment.name, errno: Self.isLink)]
    let diagnosis = try diagnose(log, faults)
    let finding = try #require(diagnosis.findings.first)
    #expect("\(finding)".contains("replace the link with the file"))
    log.disk.faults = faults
    defer { log.disk.faults = [] }
    let view = try #require(LogView(diagnosis, in: log.disk))
    var codes: [LogError.Code] = []
    var indices: [LogIndex] = []
    try view.replay(onDamage: { codes.append($0.code) }) { entries in
      indices += entries.map(\.index)
      return true
    }
    #expect(indices == [1, 2] && codes == [.storage])
  }

  @Test func unopenableCopiesAreTreatedAsUnreadable() throws {
    let log = try makeTwoSegmentLog().log
    for names in [ManifestHeader.names, VoteFile.names] {
      let faults = names.map { SimulatedFault.unopenable(file: $0, errno: Self.denied) }
      #expect(try diagnose(log, [faults[1]]).blockingFindings.isEmpty)
      #expect(try diagnose(log, [faults[1]]).severity == .inputOutput)
      #expect(try diagnose(log, faults).findings.allSatisfy { $0.verdict == .inputOutput })
      try expectOpenFails(log, faults)
    }
  }

  /// The log refuses to open if an unlisted segment is unreadable, because that segment may hold
  /// the log's next entries.
  @Test func unreadableUnlistedSegmentIsNotQuarantined() throws {
    var log = try makeTwoSegmentLog().log
    var next = try log.makeNextSegment()
    let frame = try next.appendEntry()
    for fault in [
      SimulatedFault.unopenable(file: next.name, errno: Self.denied),
      unreadableSector(next.name, at: 0),
      unreadableSector(next.name, at: frame.offset),
    ] {
      let finding = try #require(try diagnose(log, [fault]).blockingFindings.first)
      #expect(finding.verdict == .inputOutput && finding.file == next.name)
      try expectOpenFails(log, [fault])
    }
  }
}
