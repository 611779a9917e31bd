import Dispatch
import LogBuffers
import LogFormat
import LogIO
import LogStorage
import SimulatedStorage
import Synchronization
import SystemPackage
import TestSupport
import Testing

private func smallSegments() -> LogOptions {
  var options = LogOptions()
  options.engine.segmentBytes = 32 << 10
  options.engine.initialSegmentBytes = 16 << 10
  options.engine.batchBytesMax = 4 << 10
  options.engine.entryBytesMax = 16 << 10
  options.engine.reserveBytes = 0
  options.engine.tailCacheBytesMax = 0
  return options
}

/// A disk that can block one `open` call. When the test calls `resume()`, the blocked call fails
/// with `ENOENT`, as if the file had been deleted in the meantime.
private final class OpenPausingDisk: ForwardingDirectory {
  let disk = SharedDisk()
  private let fileToPause = Mutex<String?>(nil)
  private let resumeSignal = DispatchSemaphore(value: 0)
  private let pauseContinuation: AsyncStream<Void>.Continuation
  private let pauses: AsyncStream<Void>

  init() { (pauses, pauseContinuation) = AsyncStream.makeStream() }

  /// Blocks the next attempt to open `name` for reading.
  func pauseNextAccess(_ name: String) { fileToPause.withLock { $0 = name } }

  func waitUntilPaused() async {
    for await _ in pauses { return }
  }

  func resume() { resumeSignal.signal() }

  var directory: any StorageDirectory { disk }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    let shouldPause = fileToPause.withLock { pendingName in
      guard pendingName == name, case .read = access else { return false }
      pendingName = nil
      return true
    }
    guard shouldPause else { return try disk.open(name, access) }
    pauseContinuation.yield()
    resumeSignal.wait()
    throw StorageError(.open, path: name, errno: .noSuchFileOrDirectory)
  }
}

/// A disk that can block one read. The read fetches its bytes first, but does not return them until
/// the test calls `resume()`.
private final class ReadPausingDisk: ForwardingDirectory {
  let disk = SharedDisk()
  private let fileToPause = Mutex<String?>(nil)
  private let resumeSignal = DispatchSemaphore(value: 0)
  private let pauseContinuation: AsyncStream<Void>.Continuation
  private let pauses: AsyncStream<Void>

  init() { (pauses, pauseContinuation) = AsyncStream.makeStream() }

  /// Blocks the next read from `name`.
  func pauseNextAccess(_ name: String) { fileToPause.withLock { $0 = name } }

  func waitUntilPaused() async {
    for await _ in pauses { return }
  }

  func resume() { resumeSignal.signal() }

  fileprivate func pauseIfRequested(for name: String) {
    let shouldPause = fileToPause.withLock { pendingName in
      guard pendingName == name else { return false }
      pendingName = nil
      return true
    }
    guard shouldPause else { return }
    pauseContinuation.yield()
    resumeSignal.wait()
  }

  var directory: any StorageDirectory { disk }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    let file = try disk.open(name, access)
    guard case .read = access else { return file }
    return ReadPausingFile(self, name, file)
  }
}

private final class ReadPausingFile: ForwardingFile {
  private let disk: ReadPausingDisk
  private let name: String
  let file: any StorageFile

  init(_ disk: ReadPausingDisk, _ name: String, _ file: any StorageFile) {
    self.disk = disk
    self.name = name
    self.file = file
  }

  func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
    let bytes = try file.read(count, at: offset)
    disk.pauseIfRequested(for: name)
    return bytes
  }
}

/// Checks that a read concurrent with a truncation returns the replacement entries instead of the
/// truncated entries.
@Suite struct ConcurrentTruncationTests {
  /// Creates a log with `count` entries and starts a read. While the read is paused in the first
  /// segment, truncates the log and appends any replacement entries. Then lets the read finish.
  ///
  /// - Parameters:
  ///   - range: The indices to read.
  ///   - count: The number of entries before the truncation.
  ///   - size: The segment size in bytes.
  ///   - kept: The last index that the truncation keeps.
  ///   - last: The last index after the replacement entries are appended.
  /// - Returns: The result of the read, and the original last index of the first segment.
  private func readDuringTruncation(
    _ range: ClosedRange<LogIndex>, of count: LogIndex, size: Int, kept: LogIndex,
    last: LogIndex
  ) async throws -> (texts: Result<[String], any Error>, firstSegmentEnd: LogIndex) {
    let disk = ReadPausingDisk()
    var options = smallSegments()
    options.engine.segmentBytes = size
    options.engine.initialSegmentBytes = size
    let log = try SegmentedLog.open(disk, options: options, seed: 1)
    for i in 1...count { try await log.append(Bytes("entry \(i)")) }
    let names = try disk.list().map(\.name).filter { $0.hasSuffix(".wal") }
    let second = names.dropFirst().first.flatMap { SegmentName($0)?.firstIndex }
    disk.pauseNextAccess(names[0])
    async let reading = withCheckedContinuation { continuation in
      // The read blocks, so keep it off the cooperative thread pool.
      DispatchQueue.global().async {
        continuation.resume(
          returning: Result { try log.read(range, bytesMax: .max).map(\.payload.text) })
      }
    }
    await disk.waitUntilPaused()
    try await log.truncate(after: kept)
    if last > kept { for i in kept + 1...last { try await log.append(Bytes("new \(i)")) } }
    disk.resume()
    let texts = await reading
    try await log.close()
    return (texts, (second ?? count + 1) - 1)
  }

  @Test func multiSegmentReadNeverMixesTruncatedAndNewEntries() async throws {
    let (texts, firstSegmentEnd) = try await readDuringTruncation(
      1...60, of: 60, size: 64 << 10, kept: 4, last: 60)
    // The first segment must contain some, but not all, of the truncated entries.
    try #require(firstSegmentEnd > 4 && firstSegmentEnd < 60)
    let expected = (1...4).map { "entry \($0)" } + (5...60).map { "new \($0)" }
    #expect(try texts.get() == expected)
  }

  @Test func entriesTruncatedDuringReadAreNotReturned() async throws {
    let (texts, firstSegmentEnd) = try await readDuringTruncation(
      1...40, of: 40, size: 4 << 20, kept: 20, last: 25)
    try #require(firstSegmentEnd == 40)
    #expect(
      try texts.get() == (1...20).map { "entry \($0)" } + (21...25).map { "new \($0)" })
  }

  @Test func readOfConcurrentlyTruncatedEntryThrowsOutOfRange() async throws {
    let (texts, firstSegmentEnd) = try await readDuringTruncation(
      30...30, of: 40, size: 4 << 20, kept: 20, last: 20)
    try #require(firstSegmentEnd == 40)
    let error = #expect(throws: LogError.self) { try texts.get() }
    #expect(error?.code == .outOfRange)
  }

  /// A read retries if a truncation deletes the segment after the reader locates the entry but
  /// before it opens the file.
  @Test func readRetriesIfTruncationDeletesItsSegment() async throws {
    let disk = OpenPausingDisk()
    let log = try SegmentedLog.open(disk, options: smallSegments(), seed: 1)
    for i in 1...40 { try await log.append(Bytes("entry \(i)")) }
    let names = try disk.list().map(\.name).filter { $0.hasSuffix(".wal") }
    let firstIndices = names.compactMap { name in
      name.split(whereSeparator: { "-.".contains($0) }).dropFirst().first.flatMap { LogIndex($0) }
    }
    // Find the first segment that starts after entry 4.
    let position = try #require(firstIndices.firstIndex { $0 > 4 })
    let index = firstIndices[position]
    try #require(position < firstIndices.count - 1)
    disk.pauseNextAccess(names[position])
    async let reading = withCheckedContinuation { continuation in
      // The read blocks, so keep it off the cooperative thread pool.
      DispatchQueue.global().async {
        continuation.resume(returning: Result { try log.read(index) })
      }
    }
    await disk.waitUntilPaused()
    try await log.truncate(after: 4)
    for i in 5...40 { try await log.append(Bytes("new \(i)")) }
    disk.resume()
    let entry = try await reading.get()
    #expect(entry.index == index)
    #expect(entry.payload.text == "new \(index)")
    try await log.close()
  }

  /// A read returns all requested entries even if they span more than 1024 batches of one segment.
  /// The reader fetches at most 1024 batch locations at a time, so this read takes several rounds.
  @Test func segmentWithManyBatchesIsReadCompletely() async throws {
    var options = smallSegments()
    options.engine.segmentBytes = 16 << 20
    options.engine.initialSegmentBytes = 16 << 20
    options.engine.syncMode = .never
    let directory = TemporaryDirectory()
    let log = try SegmentedLog.open(directory.path, options: options)
    for i in 1...2_500 { try await log.append(Bytes("entry \(i)")) }
    #expect(log.status.segmentCount == 1)
    let texts = try log.read(1...2_500, bytesMax: .max).map(\.payload.text)
    #expect(texts == (1...2_500).map { "entry \($0)" })
    #expect(try log.read(1_020...1_030, bytesMax: .max).map(\.index) == Array(1_020...1_030))
    try await log.close()
  }

  @Test func entryStreamDiscardsTruncatedReadAhead() async throws {
    let log = try SegmentedLog.open(SharedDisk(), options: smallSegments(), seed: 1)
    for i in 1...10 { try await log.append(Bytes("entry \(i)")) }
    var entries = log.follow(from: .index(1)).makeAsyncIterator()
    var texts: [String] = []
    for _ in 1...2 { texts.append(try #require(try await entries.next()).payload.text) }
    try await log.truncate(after: 5)
    for i in 6...12 { try await log.append(Bytes("new \(i)")) }
    for _ in 3...12 { texts.append(try #require(try await entries.next()).payload.text) }
    #expect(texts == (1...5).map { "entry \($0)" } + (6...12).map { "new \($0)" })
    try await log.close()
  }

  @Test(arguments: [LogIndex(1), 8])
  func entryStreamRewindsAfterTruncation(from first: LogIndex) async throws {
    let log = try SegmentedLog.open(SharedDisk(), options: smallSegments(), seed: 1)
    for i in 1...10 { try await log.append(Bytes("entry \(i)")) }
    let (delivered, continuation) = AsyncStream<Void>.makeStream()
    // The reader may or may not be waiting for entry 11 when the truncation happens.
    let reading = Task {
      var seen: [LogEntry<Bytes>] = []
      for try await entry in log.follow(from: .index(first)) {
        seen.append(entry)
        if entry.payload.text == "entry 10" { continuation.yield() }
        if entry.payload.text == "new 9" { break }
      }
      return seen
    }
    for await _ in delivered { break }
    try await log.truncate(after: 5)
    for i in 6...9 { try await log.append(Bytes("new \(i)")) }
    let seen = try await reading.value
    // The reader never rewinds to before its starting index.
    let rewindIndex = max(first, 6)
    #expect(seen.map(\.index) == Array(first...10) + Array(rewindIndex...9))
    #expect(seen.suffix(2).map(\.payload.text) == ["new 8", "new 9"])
    try await log.close()
  }
}
