import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import SimulatedIO
import SimulatedStorage
import TestSupport
import Testing

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// The entries and truncations that a tailer delivered in one poll.
private struct PollResult: Equatable {
  var indices: [LogIndex] = []
  var payloads: [Bytes] = []
  var truncations: [LogIndex] = []
}

extension LogTailer {
  fileprivate mutating func pollOnce() throws -> PollResult {
    var result = PollResult()
    _ = try poll(
      onTruncation: { result.truncations.append($0) },
      into: { entries in
        result.indices += entries.map(\.index)
        result.payloads += entries.map(\.payload)
        return true
      })
    return result
  }
}

private func smallSegmentOptions() -> LogOptions {
  var options = LogOptions()
  options.engine.segmentBytes = 32 << 10
  options.engine.initialSegmentBytes = 16 << 10
  options.engine.batchBytesMax = 4 << 10
  options.engine.entryBytesMax = 16 << 10
  options.engine.reserveBytes = 0
  return options
}

/// Tests that `LogTailer` delivers each entry once and in order, and reports every truncation.
@Suite struct LogTailerTests {
  private let oldPayloads = (1...8).map { Bytes.filler(60, $0) }
  /// The payloads of the replacement entries 6-10. Entries 7 and 8 have the same payloads as
  /// before.
  private let newPayloads = [6, 7, 8, 9, 10].map { Bytes.filler(60, $0 == 6 ? 66 : $0) }

  /// Creates a log with entries 1-8 in batches of `size`, and a tailer that has delivered all of
  /// them.
  private func makeTailedLog(_ size: Int) throws -> (log: LogFixture, tailer: LogTailer) {
    var log = try LogFixture()
    for start in stride(from: 0, to: oldPayloads.count, by: size) {
      try log.segment.appendBatch(Array(oldPayloads[start..<start + size]))
    }
    var tailer = LogTailer(log.disk, from: 1)
    #expect(try tailer.pollOnce().payloads == oldPayloads)
    return (log, tailer)
  }

  private let replacementResult = PollResult(
    indices: [6, 7, 8, 9, 10], payloads: [6, 7, 8, 9, 10].map { .filler(60, $0 == 6 ? 66 : $0) },
    truncations: [5])

  @Test(arguments: [1, 2, 8])
  func truncationIsReportedAfterLogGrowsPastOldEnd(batch size: Int) throws {
    var (log, tailer) = try makeTailedLog(size)
    try log.segment.appendBatch(newPayloads, truncateAfter: 5)
    #expect(try tailer.pollOnce() == replacementResult)
    #expect(try tailer.pollOnce() == PollResult())
    try log.segment.appendBatch([.filler(9)])
    #expect(try tailer.pollOnce() == PollResult(indices: [11], payloads: [.filler(9)]))
  }

  /// The tailer starts at entry 7 but must rewind to the new end of the log.
  @Test func truncationBeforeStartIndexIsReportedOnce() throws {
    var log = try LogFixture()
    for payload in oldPayloads { try log.segment.appendBatch([payload]) }
    var tailer = LogTailer(log.disk, from: 7)
    #expect(try tailer.pollOnce().indices == [7, 8])
    try log.segment.appendControlFrame(.truncation, truncateAfter: 4)
    #expect(try tailer.pollOnce() == PollResult(truncations: [4]))
    #expect(try tailer.pollOnce() == PollResult())
    try log.segment.appendBatch([.filler(9)])
    #expect(try tailer.pollOnce() == PollResult(indices: [5], payloads: [.filler(9)]))
  }

  @Test(arguments: [true, false])
  func truncationIsReportedAfterSegmentRolls(isSealed: Bool) throws {
    var (log, tailer) = try makeTailedLog(2)
    try log.segment.appendControlFrame(.truncation, truncateAfter: 5)
    try log.segment.appendBatch(Array(newPayloads[..<3]))
    try log.roll(isSealed: isSealed)
    try log.segment.appendBatch(Array(newPayloads[3...]))
    #expect(try tailer.pollOnce() == replacementResult)
    #expect(try tailer.pollOnce() == PollResult())
  }

  @Test func truncationWithoutNewEntriesIsReportedOnce() throws {
    var (log, tailer) = try makeTailedLog(1)
    try log.segment.appendControlFrame(.truncation, truncateAfter: 5)
    #expect(try tailer.pollOnce() == PollResult(truncations: [5]))
    try log.segment.appendBatch(newPayloads)
    var expected = replacementResult
    expected.truncations = []
    #expect(try tailer.pollOnce() == expected)
  }

  @Test func markersRollsAndSealsAreNotReportedAsTruncations() throws {
    var (log, tailer) = try makeTailedLog(2)
    try log.segment.appendMarker()
    #expect(try tailer.pollOnce() == PollResult())
    try log.roll(isSealed: false)
    #expect(try tailer.pollOnce() == PollResult())
    try log.segment.appendBatch([.filler(9)])
    #expect(try tailer.pollOnce() == PollResult(indices: [9], payloads: [.filler(9)]))
    try log.roll(isSealed: true)
    #expect(try tailer.pollOnce() == PollResult())
  }

  /// When recovery copies entries to a new segment, the tailer must neither report a truncation nor
  /// deliver the entries again.
  @Test func copyForwardIsNotReportedAsTruncation() throws {
    let fixture = try makeTailedLog(2)
    var tailer = fixture.tailer
    let log = fixture.log
    let uid = log.segment.header.uid
    let opened = try LogFixture.open(log.disk).opened
    #expect(opened.active.record.uid != uid)
    #expect(try tailer.pollOnce() == PollResult())
    #expect(tailer.nextIndex == 9)
    // The tailer must still recognize the copy in later polls.
    #expect(try tailer.pollOnce() == PollResult())
  }

  @Test func truncationBeforeActiveSegmentIsReported() async throws {
    let disk = SharedDisk()
    let log = try SegmentedLog.open(disk, options: smallSegmentOptions(), seed: 1)
    for i in 1...40 { try await log.append(Bytes("entry \(i)")) }
    #expect(log.status.segmentCount > 2)
    var tailer = LogTailer(disk, from: 1)
    #expect(try tailer.pollOnce().indices == Array(1...40))
    try await log.truncate(after: 4)
    for i in 5...60 { try await log.append(Bytes("new \(i)")) }
    let result = try tailer.pollOnce()
    #expect(result.truncations == [4])
    #expect(result.indices == Array(5...60))
    #expect(result.payloads.map(\.text) == (5...60).map { "new \($0)" })
    try await log.close()
  }

  @Test(arguments: [3, 5, 9]) func divergedCopyIsReportedAsTruncation(count: Int) async throws {
    let (original, copy) = (TemporaryDirectory(), TemporaryDirectory())
    let (source, target) = (
      try POSIXDirectory(path: copy.path), try POSIXDirectory(path: original.path)
    )
    func append(_ text: String, _ count: Int, to path: String) async throws {
      try await SegmentedLog.withLog(at: path, options: smallSegmentOptions()) { log in
        _ = try await log.append(contentsOf: Array(repeating: text.utf8, count: count))
      }
    }
    func copyFiles(_ from: POSIXDirectory, _ to: POSIXDirectory) throws {
      for name in try from.list().map(\.name) {
        try Data(contentsOf: URL(filePath: "\(from.path)/\(name)"))
          .write(to: URL(filePath: "\(to.path)/\(name)"))
      }
    }
    try await append("common", 2, to: original.path)
    try copyFiles(target, source)
    try await append("original", 5, to: original.path)
    try await append("copy", count, to: copy.path)
    var tailer = LogTailer(target, from: 1)
    #expect(try tailer.pollOnce().indices == Array(1...7))
    try copyFiles(source, target)
    let result = try tailer.pollOnce()
    #expect(result.truncations == [2])
    #expect(result.payloads.map(\.text) == Array(repeating: "copy", count: count))
  }

  @Test func truncationIsReportedAfterItsEntriesAreTrimmed() async throws {
    let disk = SharedDisk()
    let log = try SegmentedLog.open(disk, options: smallSegmentOptions(), seed: 1)
    for i in 1...10 { try await log.append(Bytes("entry \(i)")) }
    var tailer = LogTailer(disk, from: 1)
    #expect(try tailer.pollOnce().indices == Array(1...10))
    try await log.truncate(after: 4)
    for i in 5...11 { try await log.append(Bytes("new \(i)")) }
    try await log.trim(before: 11)
    try await log.close()
    let result = try tailer.pollOnce()
    #expect(result.truncations == [4] && result.indices == [11])
  }

  @Test(arguments: [false, true], [1, 100] as [LogIndex])
  func forgottenEpochHidesNoTruncation(trims: Bool, from: LogIndex) async throws {
    let disk = SharedDisk()
    let log = try SegmentedLog.open(disk, options: smallSegmentOptions(), seed: 1)
    _ = try await log.append(contentsOf: Array(repeating: Bytes("old"), count: 100))
    var tailer = LogTailer(disk, from: from)
    #expect(try tailer.pollOnce().indices.last == 100)
    for index: LogIndex in 10..<90 {
      try await log.truncate(after: index)
      _ = try await log.append(contentsOf: [Bytes("new"), Bytes("new")])
    }
    if trims { try await log.trim(before: 27) }
    try await log.close()
    if trims, from == 1 {
      #expect(throws: LogError.self) { try tailer.pollOnce() }
    } else {
      #expect(try tailer.pollOnce().truncations == [from == 1 ? 10 : 0])
    }
  }

  @Test func changeIsAnErrorIfNothingCanBeCompared() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    try log.disk.remove(log.roll(isSealed: true).name)
    var tailer = LogTailer(log.disk, from: 2)
    #expect(try tailer.pollOnce() == PollResult())
    try log.segment.appendEntry()
    #expect(throws: LogError.self) { try tailer.pollOnce() }
  }

  @Test func lostReplacementOfADeliveredEntryIsAnError() throws {
    var (log, tailer) = try makeTailedLog(1)
    let replacement = try log.segment.appendBatch([.filler(9)], truncateAfter: 7)
    for _ in 1...2 { try log.segment.appendEntry() }
    try log.close()
    try log.segment.zero(replacement.range)
    #expect(throws: LogError.self) { try tailer.pollOnce() }
  }

  @Test func missingSegmentThatTheComparisonNeedsIsAnError() throws {
    var (log, tailer) = try makeTailedLog(2)
    let first = try log.roll(isSealed: true)
    try log.segment.appendBatch([.filler(9)])
    #expect(try tailer.pollOnce().indices == [9])
    try log.disk.remove(first.name)
    try log.segment.appendBatch([.filler(10)], truncateAfter: 8)
    #expect(throws: LogError.self) { try tailer.pollOnce() }
  }

  @Test(arguments: [true, false]) func pollThrowsIfTheLogIsGone(keepsSegments: Bool) throws {
    var (log, tailer) = try makeTailedLog(2)
    try log.segment.appendMarker()
    for name in try keepsSegments ? ManifestHeader.names : log.disk.list().map(\.name) {
      try log.disk.remove(name)
    }
    for _ in 1...2 { #expect(throws: LogError.self) { try tailer.pollOnce() } }
  }

  @Test func pollThrowsIfRequiredSegmentIsMissing() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    let first = try log.roll(isSealed: true)
    try log.segment.appendEntry()
    try log.disk.remove(first.name)
    var tailer = LogTailer(log.disk, from: 1)
    let error = #expect(throws: LogError.self) { try tailer.pollOnce() }
    #expect(error?.code == .lost)
    // A tailer that starts after the missing segment is unaffected.
    var later = LogTailer(log.disk, from: 2)
    #expect(try later.pollOnce().indices == [2])
  }
}
