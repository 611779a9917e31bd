import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

/// Tests footer validation and incremental scans, which are used to read a log without opening it.
@Suite struct SegmentReadingTests {
  /// `SegmentIndex.load` ignores a valid footer whose digest differs from the manifest's. It used
  /// to trust such a footer and miss the last batch.
  @Test func footerThatDoesNotMatchSealIsIgnored() throws {
    var log = try LogFixture()
    for _ in 0..<5 { try log.segment.appendEntry() }
    try log.segment.appendMarker()
    let sealed = try log.roll(isSealed: true)
    let record = log.state.segments[0]
    let file = try log.disk.open(sealed.name, .read)
    let batches = try SegmentIndex.load(record, header: sealed.header, from: file).requireComplete()
    #expect(batches.map(\.ordinal) == [1, 2, 3, 4, 5])

    var footer = try sealed.scan(limit: record.end?.offset).footer
    footer.batches.removeLast()
    footer.digest ^= 1
    let bytes = footer.encoded(header: sealed.header)
    #expect(footer.offset + bytes.count == record.seal?.size)
    try log.disk.write(bytes, to: sealed.name, at: footer.offset)
    #expect(try SegmentIndex.load(record, header: sealed.header, from: file).batches == batches)
  }

  /// A mostly empty segment that gains one entry before each incremental scan.
  private struct PolledSegment {
    var segment: SegmentFixture
    var scan: SegmentScan
    let counting: CountingDirectory
    let file: any StorageFile

    init() throws {
      segment = try SegmentFixture(capacity: 4 << 20)
      try segment.appendEntry()
      scan = try segment.scan()
      counting = CountingDirectory(segment.disk)
      file = try counting.open(segment.name, .read)
    }

    mutating func appendAndExtendScan() throws {
      try segment.appendEntry()
      let hasNewFrames = try scan.extend(file)
      #expect(hasNewFrames)
    }
  }

  /// `SegmentScan.extend` reads a bounded amount past the last frame. It used to read all
  /// preallocated space on each call to check for nonzero bytes.
  @Test func extendDoesNotReadAllPreallocatedSpace() throws {
    var polled = try PolledSegment()
    let count = 100
    for _ in 0..<count { try polled.appendAndExtendScan() }
    let read = try #require(polled.counting.bytesRead[polled.segment.name])
    #expect(read <= count * (128 << 10), "\(read) bytes for \(count) entries")
    // A poll that finds no new frames is also cheap.
    let hasNewFrames = try polled.scan.extend(polled.file)
    #expect(!hasNewFrames)
    #expect(try polled.segment.scan().end == polled.scan.end)
    let idleBytes = try #require(polled.counting.bytesRead[polled.segment.name]) - read
    #expect(idleBytes <= 128 << 10, "\(idleBytes) bytes for an idle poll")
  }

  /// `SegmentScan.extend` must append to the batch array in place instead of copying it. The test
  /// counts changes of the array's address, which should occur only when its capacity doubles.
  @Test func extendDoesNotCopyBatchArray() throws {
    var polled = try PolledSegment()
    var reallocations = 0
    var previous = address(of: polled.scan.batches)
    for _ in 0..<500 {
      try polled.appendAndExtendScan()
      let current = address(of: polled.scan.batches)
      if current != previous { reallocations += 1 }
      previous = current
    }
    #expect(polled.scan.batches.count == 501)
    #expect(reallocations <= 20, "\(reallocations) copies")
  }

  private func address(of batches: [BatchLocation]) -> UInt {
    unsafe batches.withUnsafeBufferPointer { UInt(bitPattern: $0.baseAddress) }
  }

  @Test func tailerMissesNoEntriesAfterTransientReadError() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    var tailer = LogTailer(log.disk, from: 1)
    var seen: [LogIndex] = []
    func poll(_ tailer: inout LogTailer) throws {
      _ = try tailer.poll(
        onTruncation: { _ in Issue.record("unexpected truncation") },
        into: { entries in
          seen += entries.map(\.index)
          return true
        })
    }
    try poll(&tailer)
    let second = try log.segment.appendEntry()
    let third = try log.segment.appendEntry()
    log.disk.faults = [
      .unreadable(file: log.segment.name, sector: third.offset / Layout.sector)
    ]
    // This poll may throw, and it may or may not deliver the entry before the unreadable sector.
    try? poll(&tailer)
    log.disk.faults = []
    try poll(&tailer)
    #expect(seen == [1, 2, 3])
    #expect(second.end == third.offset)
  }
}
