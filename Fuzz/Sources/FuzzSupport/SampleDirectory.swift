package import LogBuffers
package import LogFormat
import LogIO
import LogStorage
package import SimulatedIO

/// The name and contents of a file in a log directory.
package struct SampleFile: Hashable, Sendable {
  package var name: String
  package var bytes: Bytes

  package init(name: String, bytes: Bytes) {
    self.name = name
    self.bytes = bytes
  }

  package var isSegment: Bool { name.hasSuffix(".wal") }
  package var isManifest: Bool { ManifestHeader.names.contains(name) }
  package var isVote: Bool { VoteFile.names.contains(name) }
}

/// An in-memory copy of a log directory written by the real engine.
///
/// Samples are generated deterministically, so a fuzz input has the same meaning in every run.
package struct SampleDirectory: Sendable {
  package let name: String
  package let files: [SampleFile]

  fileprivate init(_ name: String, copying disk: SimulatedDisk) {
    self.name = name
    files = Self.files(on: disk)
  }

  /// Returns the files on `disk`, sorted by name and excluding those in `quarantine/`.
  package static func files(on disk: SimulatedDisk) -> [SampleFile] {
    do {
      return try disk.list().map { file in
        let bytes = try disk.open(file.name, .read).read(file.size, at: 0)
        return SampleFile(name: file.name, bytes: bytes)
      }
    } catch {
      fail("failed to read the directory: \(error)")
    }
  }

  /// Returns a healthy simulated disk that contains `files`.
  package static func disk(_ files: [SampleFile]) -> SimulatedDisk {
    let disk = SimulatedDisk()
    do {
      for file in files { try disk.open(file.name, .create).write(file.bytes, at: 0) }
    } catch {
      fail("write failed on a healthy disk: \(error)")
    }
    return disk
  }

  package func file(_ name: String) -> SampleFile? { files.first { $0.name == name } }

  package static var all: [SampleDirectory] { SampleSet.shared.samples }
  /// Every entry ever appended to a sample log. Reading a sample must never return any other entry,
  /// regardless of damage.
  package static var written: Set<Entry> { SampleSet.shared.written }

  /// Returns the sample that an input byte selects.
  package static func selected(by byte: UInt8) -> SampleDirectory { all[Int(byte) % all.count] }
}

/// All samples and their entries, generated once per process.
private struct SampleSet: Sendable {
  var samples: [SampleDirectory] = []
  var written: Set<Entry> = []

  static let shared = SampleSet()

  init() {
    let plain = SampleRecorder("plain", options: .tiny, seed: 1)
    plain.runSyncedWorkload()
    var options = EngineOptions.tiny
    options.compression = .lz4
    options.syncMode = .never
    options.reserveBytes = 4096
    options.paddingBytesMax = 0
    options.segmentBytes = 2 * EngineOptions.segmentBytesMin
    let compressed = SampleRecorder("compressed", options: options, seed: 2)
    compressed.runUnsyncedWorkload()
    for recorder in [plain, compressed] {
      samples += recorder.samples
      written.formUnion(recorder.written)
    }
  }
}

/// Runs a scripted workload on one log and captures its directory at selected points.
private final class SampleRecorder {
  private(set) var samples: [SampleDirectory] = []
  private(set) var written: Set<Entry> = []
  private let name: String
  private let options: EngineOptions
  private let disk = SimulatedDisk()
  private var running: RunningLog
  private var random: SplitMix64
  private var term: Term = 1

  init(_ name: String, options: EngineOptions, seed: UInt64) {
    self.name = name
    self.options = options
    random = SplitMix64(seed: seed)
    running = Self.open(disk, options, random.next())
  }

  private static func open(
    _ disk: SimulatedDisk, _ options: EngineOptions, _ seed: UInt64
  ) -> RunningLog {
    do {
      return try RunningLog(opening: disk, options: options, seed: seed)
    } catch {
      fail("failed to open a healthy log: \(error)")
    }
  }

  func runSyncedWorkload() {
    flushAndCapture("new")
    append(3, bytes: 40)
    flushAndCapture("few")
    idleAndCapture("sync-marker")
    vote(for: 2)
    append(6, bytes: 2000)
    flushAndCapture("rolled")
    truncate(after: running.engine.lastIndex - 1)
    append(1, bytes: 100)
    flushAndCapture("truncated")
    truncate(after: 2)
    append(2, bytes: 300)
    flushAndCapture("truncated-across-segments")
    append(7, bytes: 3000)
    compact(through: running.engine.lastIndex - 3)
    flushAndCapture("compacted")
    // Move the first index past every entry in the active segment.
    compact(through: running.engine.lastIndex)
    flushAndCapture("emptied")
    append(2, bytes: 3500, flushingEach: false)
    running.pump(steps: 2)
    capture("killed")
    reopenAndCapture("reopened")
    vote(for: 3)
    append(2, bytes: 10)
    closeAndCapture("closed")
  }

  func runUnsyncedWorkload() {
    append(5, bytes: 3000)
    flushAndCapture("unsynced")
    request { (engine) throws(LogError) in _ = try engine.sync() }
    idleAndCapture("synced")
    append(12, bytes: 4000)
    vote(for: 1)
    flushAndCapture("rolled")
    truncate(after: running.engine.lastIndex - 2)
    flushAndCapture("truncated")
    reopenAndCapture("reopened")
    append(1, bytes: 0)
    closeAndCapture("closed")
  }

  // MARK: Log operations

  private func request(_ body: (inout LogEngine) throws(LogError) -> Void) {
    do {
      try body(&running.engine)
    } catch {
      fail("valid request was rejected: \(error)")
    }
  }

  /// Appends `count` entries. If `flushingEach` is set, each entry is written as a separate batch.
  private func append(_ count: Int, bytes: Int, flushingEach: Bool = true) {
    for _ in 0..<count {
      if random.next() % 4 == 0 { term += 1 }
      var payload = ByteWriter(capacity: bytes)
      // Fill half of the payload with random bytes and the rest with one repeated byte. The
      // repeated half ensures that batches shrink, and are stored compressed, if compression is
      // enabled.
      while payload.count < bytes / 2 { payload.u8(UInt8(truncatingIfNeeded: random.next())) }
      payload.fill(UInt8(truncatingIfNeeded: random.next()), count: bytes - payload.count)
      let content = payload.finish()
      let term = term
      var index: LogIndex = 0
      request { (engine) throws(LogError) in
        index = try engine.append(content.span, term: term).index
      }
      written.insert(Entry(index: index, term: term, payload: content))
      if flushingEach { running.pump() }
    }
  }

  private func truncate(after index: LogIndex) {
    request { (engine) throws(LogError) in _ = try engine.truncate(after: index) }
    term = max(term, running.engine.lastTerm) + 1
  }

  private func compact(through index: LogIndex) {
    request { (engine) throws(LogError) in _ = try engine.compact(through: index) }
    running.pump()
  }

  private func vote(for node: NodeID) {
    term += 1
    let state = HardState(term: term, vote: node)
    request { (engine) throws(LogError) in _ = try engine.save(state) }
    running.pump()
  }

  // MARK: Capturing samples

  private func capture(_ label: String) {
    samples.append(SampleDirectory("\(name)-\(label)", copying: disk))
  }

  private func flushAndCapture(_ label: String) {
    running.pump()
    capture(label)
  }

  private func idleAndCapture(_ label: String) {
    running.now += .milliseconds(50)
    flushAndCapture(label)
  }

  private func reopenAndCapture(_ label: String) {
    running = Self.open(disk, options, random.next())
    flushAndCapture(label)
  }

  private func closeAndCapture(_ label: String) {
    running.close()
    capture(label)
  }
}
