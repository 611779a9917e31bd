import LogBuffers
import LogFormat
import LogRecovery
import LogStorage
import SimulatedIO

/// How a log was stopped before faults were injected.
package enum StopKind: String, Sendable, CaseIterable {
  case clean, crash
}

/// A small log on a simulated disk, used as a fixture for fault injection.
///
/// Every entry was acknowledged, so any loss must be reported.
struct StoppedLog {
  let stop: StopKind
  let image: DiskImage
  /// The acknowledged entries.
  let model: LogModel
  let hardState: HardState
  let options: EngineOptions

  /// Creates a small log with several segments.
  init(small stop: StopKind, seed: UInt64) throws {
    try self.init(
      stop, seed: seed, segmentBytes: EngineOptions.segmentBytesMin,
      operations: [.append, .hardState, .large, .append])
  }

  /// Creates a log with several batches per segment and a suffix that was truncated and rewritten.
  init(manyBatches stop: StopKind, seed: UInt64) throws {
    try self.init(
      stop, seed: seed, segmentBytes: 2 * EngineOptions.segmentBytesMin,
      operations: [
        .append, .large, .append, .truncate, .append, .append, .hardState, .append, .large, .append,
        .append, .append, .append, .append,
      ])
  }

  /// Creates a log that crashed after a single write of `batches` batches.
  init(lastWriteOf batches: Int, seed: UInt64) throws {
    try self.init(
      .crash, seed: seed, segmentBytes: 2 * EngineOptions.segmentBytesMin, operations: [.append],
      received: batches)
  }

  private init(
    _ stop: StopKind, seed: UInt64, segmentBytes: Int, operations: [StorageOperation],
    received: Int = 0
  ) throws {
    var random = SplitMix64(seed: seed)
    var options = StorageExplorer.tinyOptions(&random)
    options.segmentBytes = segmentBytes
    options.initialSegmentBytes = segmentBytes
    options.syncMode = .always
    options.batchBytesMax = max(options.batchBytesMax, received * Layout.page)
    options.reserveBytes = 0
    self.options = options
    self.stop = stop
    let disk = SimulatedDisk()
    let driver = StorageDriver(disk: disk, options: options, seed: random.next())
    // Complete each request before the next, so that all requests are acknowledged.
    driver.runsSerially = true
    for operation in operations { try driver.perform(operation) }
    try driver.receive(batches: received)
    switch stop {
    case .clean: try driver.perform(.close)
    case .crash: driver.crash()
    }
    model = driver.expectation.logs[0]
    hardState = driver.expectation.hardStates[0]
    image = disk.state.image
  }
}

extension DiskState {
  /// The current files, including unsynced changes.
  var image: DiskImage {
    let files = entries.sorted { $0.key < $1.key }.map {
      (name: $0.key, content: inodes[$0.value].content)
    }
    return DiskImage(files: files)
  }
}

extension SimulatedDisk {
  /// Checks every byte of the directory.
  func diagnose() throws(SimulationFailure) -> Diagnosis {
    do {
      return Diagnosis(try DirectoryEvidence.collect(self, depth: .full))
    } catch {
      throw SimulationFailure(description: "the directory cannot be read: \(error)")
    }
  }
}

extension Finding {
  /// Returns whether this finding reports that the entry may be unreadable or lost.
  func covers(_ index: LogIndex) -> Bool {
    guard verdict.severity >= .corrupt else { return false }
    guard let firstIndex else { return true }
    return index >= firstIndex && index <= lastIndex ?? .max
  }
}

extension LogModel {
  var indices: Range<LogIndex> { firstIndex..<lastIndex + 1 }

  /// Returns whether the model has an entry with the same index, term and payload.
  func contains(_ entry: Entry) -> Bool {
    self.entry(entry.index)
      == Self.entry(index: entry.index, term: entry.term, payload: entry.payload)
  }

  func entry(_ index: LogIndex) -> ModelEntry? {
    indices.contains(index) ? entries[Int(index - firstIndex)] : nil
  }

  /// Checks that `view` returns only entries of the model, and that a finding reports each entry
  /// that it omits.
  func checkReplay(
    of view: LogView, _ diagnosis: Diagnosis, onDamage: @escaping (LogError) -> Void = { _ in }
  ) throws {
    var replayed: Set<LogIndex> = []
    try view.replay(onDamage: onDamage) { entries in
      for entry in entries {
        guard contains(entry) else {
          throw SimulationFailure(description: "entry \(entry.index) does not match the model")
        }
        replayed.insert(entry.index)
      }
      return true
    }
    let missing = indices.filter { !replayed.contains($0) }
    for index in missing where !diagnosis.findings.contains(where: { $0.covers(index) }) {
      throw SimulationFailure(
        description: "entry \(index) is missing, but no finding reports it: \(diagnosis.findings)")
    }
  }
}
