import LogBuffers
package import LogFormat
package import LogIO
package import LogRecovery
import Synchronization

/// Saves and loads the snapshots of a `SegmentedLog`.
///
/// Invariants:
/// - The log is durable through a snapshot's index before that snapshot is published.
/// - No truncation removes an entry that a published or pending snapshot covers, and no trim
///   removes an entry after the newest snapshot.
/// - A save trims the log only through the previous snapshot, which remains as the fallback.
package final class StandaloneSnapshots: Sendable {
  private struct State {
    var newest: SnapshotName?
    /// The indices of the saves that have been accepted and have not finished.
    var pending: [LogIndex] = []
    var random: SplitMix64
  }

  private final class Cancellation: Sendable {
    let isRequested = Atomic(false)

    func check() throws(LogError) {
      if isRequested.load(ordering: .relaxed) { throw .cancelledEarly }
    }
  }

  /// Orders saves, loads and the closing of the log.
  let queue = BlockingQueue()
  private let driver: LogDriver
  private let reporter: StorageReporter
  private let group: UID
  /// A thread that needs both mutexes locks the driver's first.
  private let state: Mutex<State>

  private var directory: any StorageDirectory { get throws(LogError) { try driver.directory() } }
  var newest: SnapshotName? { state.withLock { $0.newest } }

  init(_ driver: LogDriver, newest: SnapshotName?, seed: UInt64, reporter: StorageReporter) {
    self.driver = driver
    self.reporter = reporter
    group = driver.state.withLock { $0.engine.group }
    state = Mutex(State(newest: newest, random: SplitMix64(seed: seed)))
  }

  // MARK: Recovery

  /// Describes how a log that opens handles a corrupt snapshot.
  package static let fallbackAction =
    "recovery moves the file to quarantine/, and replay starts at the previous snapshot or entry 1"

  /// Selects the snapshot from which a log continues, without modifying the directory.
  package static func select(
    for log: OpenedLog, in directory: any StorageDirectory
  ) throws(LogError) -> SnapshotSelector<SnapshotHeader> {
    let selector = try select(for: log.manifest, in: directory)
    try selector.newest?.requireSameEntries(
      as: log.manifest.epochs, from: log.manifest.firstIndex, through: log.active.end.index,
      in: directory)
    return selector
  }

  /// Selects the newest valid snapshot.
  ///
  /// - Throws: If the directory has snapshots, but no valid one reaches the start of a trimmed log.
  package static func select(
    for manifest: ManifestState, in directory: any StorageDirectory
  ) throws(LogError) -> SnapshotSelector<SnapshotHeader> {
    let selector = try SnapshotSelector(group: manifest.group, in: directory) { $0.header }
    let first = manifest.firstIndex
    let hasSnapshots = selector.newest != nil || !selector.corrupt.isEmpty
    guard hasSnapshots, selector.newest?.name.index ?? 0 < first - 1 else { return selector }
    let reasons = selector.corrupt.map { "\($0.name) is corrupt (\($0.reason)); " }.joined()
    throw LogError(
      selector.corrupt.isEmpty ? .lost : .corrupt,
      "\(directory.path): \(reasons)no valid snapshot covers the entries before \(first); put back "
        + "the original snapshot, or move all snapshot files away to open the remaining entries",
      findings: selector.findings)
  }

  /// Returns a finding if the log has trimmed entries that only a snapshot held, and has no snapshot
  /// files.
  package static func missingSnapshot(
    for manifest: ManifestState, in directory: any StorageDirectory
  )
    throws(LogError) -> Finding?
  {
    guard manifest.hasSavedSnapshot, manifest.firstIndex > 1 else { return nil }
    let files = try LogError.wrapping { try directory.list() }
    guard !files.contains(where: { $0.isRegular && SnapshotName($0.name) != nil }) else {
      return nil
    }
    var finding = Finding(
      deciding: .snapshot(isMissing: true), file: "snapshot-*", firstIndex: 1,
      lastIndex: manifest.previousIndex,
      detail: "these entries were trimmed, and the snapshot that covered them is missing")
    finding.action =
      "the log opens, but cannot load a snapshot or be trimmed until it has one again"
    return finding
  }

  /// Resets a log that a repair has left shorter than its snapshot, so that new entries never reuse
  /// covered indices.
  func recover() throws(LogError) {
    guard let newest else { return }
    try recordSnapshot(newest)
    guard newest.index > driver.state.withLock({ $0.engine.lastIndex }) else { return }
    reporter.report(resetTo: newest)
    try driver.performBlocking { engine throws(LogError) in
      try engine.reset(after: newest.index, term: newest.term)
    }
  }

  /// Records in the manifest that the log has a snapshot, so that the loss of all snapshots shows.
  private func recordSnapshot(_ name: SnapshotName) throws(LogError) {
    let bytes = try LogError.wrapping { try directory.open(name.description, .read).size() }
    driver.state.withLock { $0.snapshot = (name.index, bytes) }
    try driver.performBlocking { engine throws(LogError) in try engine.recordSnapshot() ?? 0 }
  }

  // MARK: Protecting entries

  /// Throws if a snapshot covers an entry after `index`. The caller holds the driver's mutex.
  func validateTruncation(after index: LogIndex, of manifest: ManifestState) throws(LogError) {
    try requireSnapshot(toDelete: min(index, .max - 1) + 1, of: manifest)
    let covered = state.withLock { max($0.newest?.index ?? 0, $0.pending.max() ?? 0) }
    guard index < covered else { return }
    throw LogError(
      trimmed: "cannot truncate after entry \(index): a snapshot covers entry \(covered)",
      firstIndex: covered + 1)
  }

  /// Throws if the newest snapshot has been deleted since the log was opened.
  func requireNewestFile() throws(LogError) {
    guard let name = newest else { return }
    let directory = try directory
    do throws(StorageError) {
      _ = try directory.open(name.description, .read)
    } catch {
      guard error.isNotFound else { throw LogError(error) }
      guard name == newest else { return try requireNewestFile() }
      throw LogError(
        .lost,
        "cannot delete entries: \(name) is missing; put back the file, or save a new snapshot")
    }
  }

  /// Throws if a trim would leave a gap after the snapshot. The caller holds the driver's mutex.
  func validateTrim(through index: LogIndex, of manifest: ManifestState) throws(LogError) {
    try requireSnapshot(toDelete: index, of: manifest)
    guard let covered = state.withLock({ $0.newest?.index ?? $0.pending.min() }), index > covered
    else { return }
    throw LogError(
      .outOfRange,
      "cannot delete entry \(index): the snapshot ends at \(covered); save a newer snapshot first")
  }

  /// Without the snapshot, it is unknown which entries may be deleted at either end.
  private func requireSnapshot(toDelete index: LogIndex, of manifest: ManifestState)
    throws(LogError)
  {
    guard manifest.hasSavedSnapshot, newest == nil, index >= manifest.firstIndex else { return }
    throw LogError(
      .lost,
      "cannot delete entry \(index): the log's snapshot is missing; put back the snapshot file, "
        + "or save a new snapshot")
  }

  // MARK: Saving

  func save(through index: LogIndex, _ capture: @escaping StateCapture) async throws(LogError) {
    try driver.request { engine throws(LogError) in
      let last = min(engine.writtenIndex, engine.lastIndex)
      guard index <= last else {
        throw LogError(
          .outOfRange, "cannot save a snapshot through entry \(index): the log ends at \(last)")
      }
      let first = max(engine.firstIndex, engine.compactingThrough + 1)
      guard index + 1 >= first || newest != nil else {
        throw LogError(
          trimmed: "cannot save a snapshot through entry \(index): the log begins at \(first)",
          firstIndex: first)
      }
      state.withLock { $0.pending.append(index) }
    }
    defer { state.withLock { _ = $0.pending.remove(at: $0.pending.firstIndex(of: index)!) } }
    try await run { [self] cancellation throws(LogError) in
      try driver.performBlocking { engine throws(LogError) in try engine.sync() }
      guard index >= newest?.index ?? 0 else { return }
      guard let term = driver.state.withLock({ $0.engine.terms.term(at: index) }) else {
        throw LogError(.outOfRange, "cannot save a snapshot: entry \(index) failed to be written")
      }
      let name = SnapshotName(index: index, term: term)
      do {
        try stage(name, capture, cancellation)
        // Until the file is published, recovery can have its space.
        try driver.performBlocking { [freeBytes = driver.freeBytes] engine throws(LogError) in
          try engine.keepRecoverable(freeBytes: freeBytes) ?? 0
        }
        try publish(name)
      } catch {
        remove(SnapshotWriter.temporaryFileName)
        throw classify(error, "save", name)
      }
      do throws(LogError) {
        try recordSnapshot(name)
        try compact(behind: name)
      } catch {
        throw error.withUnknownOutcome
      }
    }
  }

  /// Returns the time of an entry, or a later one if the entry cannot be read. An earlier one would
  /// make an archive expire the restore points before the snapshot too soon.
  private func time(of index: LogIndex) -> LogTime {
    let (request, latest) = driver.state.withLock {
      ($0.engine.readRequest(from: index), $0.engine.time)
    }
    let entries = try? request?.read(bytesMax: 1, in: directory).first?.batch.entries()
    return entries?.first { $0.index == index }?.time
      ?? (latest > .epoch || index == 0 ? latest : LogTime(milliseconds: wallClockNow()))
  }

  /// Writes and syncs the temporary file, then verifies it on the device.
  private func stage(
    _ name: SnapshotName, _ capture: StateCapture, _ cancellation: Cancellation
  ) throws {
    var header = SnapshotHeader(
      group: group, uid: state.withLock { UID(using: &$0.random) }, name: name,
      configurationIndex: 0, configuration: Bytes(), time: time(of: name.index))
    header.epochs = driver.state.withLock { $0.engine.epochs }.prefix(through: name.index)
    _ = try SnapshotWriter.write(capture, header: header, in: directory) {
      try cancellation.check()
    }
    try directory.open(SnapshotWriter.temporaryFileName, .read).dropPageCache()
    let content = try SnapshotContent(SnapshotWriter.temporaryFileName, in: directory)
    guard content.header == header else {
      throw FormatError(.inconsistent, "the file contains another snapshot")
    }
    try content.verify()
  }

  private func publish(_ name: SnapshotName) throws(LogError) {
    // The log may have been poisoned by a failed directory sync, which must not be retried.
    if let poison = driver.state.withLock({ $0.engine.poison }) { throw poison }
    let directory = try directory
    do throws(StorageError) {
      try directory.rename(SnapshotWriter.temporaryFileName, to: name.description)
      try directory.sync(nil)
      state.withLock { $0.newest = name }
    } catch {
      // If the outcome is unknown, neither a trim nor a truncation is safe.
      let failure = error.hadNoEffect ? LogError(error) : LogError(writing: error)
      if failure.code == .poisoned { try driver.request { $0.poison(failure) } }
      throw error.hadNoEffect ? failure : failure.withUnknownOutcome
    }
  }

  /// Trims the log through the snapshot before `name`, and removes those that cannot be replayed.
  private func compact(behind name: SnapshotName) throws(LogError) {
    guard let fallback = try names(before: name).max() else { return }
    try driver.performBlocking { engine throws(LogError) in
      try engine.compact(through: fallback.index)
    }
    removeObsolete()
  }

  /// Removes the older snapshots that cannot be replayed. This blocks.
  func removeObsolete() {
    guard let newest, let older = try? names(before: newest) else { return }
    let first = driver.state.withLock { $0.engine.firstIndex }
    for name in older where name.index + 1 < first { remove(name.description) }
  }

  private func names(before name: SnapshotName) throws(LogError) -> [SnapshotName] {
    let files = try LogError.wrapping { try directory.list() }
    return files.filter(\.isRegular).compactMap { SnapshotName($0.name) }.filter { $0 < name }
  }

  /// Removes an unneeded file. If that fails, the next save tries again.
  private func remove(_ name: String) {
    guard let directory = try? directory else { return }
    do throws(StorageError) {
      try directory.remove(name)
    } catch {
      if !error.isNotFound { reporter.report(warning: error) }
    }
  }

  // MARK: Loading

  func load<Value: Sendable>(
    _ restore: @escaping @Sendable (inout StateReader, LogIndex) throws -> Value
  ) async throws(LogError) -> Value? {
    try await run { [self] cancellation throws(LogError) -> Value? in
      guard let name = newest else {
        let first = driver.state.withLock { $0.engine.firstIndex }
        if first == 1 {
          driver.state.withLock { $0.snapshot = (0, 0) }
          driver.checkActiveSegment()
          return nil
        }
        throw LogError(
          .lost,
          "\(driver.path) has no snapshot, but the entries before \(first) were trimmed; put "
            + "back the snapshot file, or save a new snapshot")
      }
      do {
        let content = try SnapshotContent(name.description, group: group, in: directory)
        guard content.header.name == name else {
          throw FormatError(.inconsistent, "the file contains another snapshot")
        }
        var reader = StateReader(content.state) { try cancellation.check() }
        return try restore(&reader, name.index)
      } catch {
        throw classify(error, "load", name)
      }
    }
  }

  // MARK: Running operations

  /// Runs `body` on the queue, unless the log has closed or the task is cancelled by then.
  private func run<Value: Sendable>(
    _ body: @escaping @Sendable (Cancellation) throws(LogError) -> Value
  ) async throws(LogError) -> Value {
    let cancellation = Cancellation()
    do {
      return try await withTaskCancellationHandler {
        try await queue.run { [driver] () throws(LogError) in
          if driver.state.withLock({ $0.isStopping }) {
            throw LogError(.closed, "the log is closed")
          }
          try cancellation.check()
          return try body(cancellation)
        }
      } onCancel: {
        cancellation.isRequested.store(true, ordering: .relaxed)
      }
    } catch {
      // `withTaskCancellationHandler` erases the type of the error.
      throw error as! LogError
    }
  }

  private func classify(_ error: any Error, _ verb: String, _ name: SnapshotName) -> LogError {
    let message = "cannot \(verb) \(driver.path)/\(name)"
    return switch error {
    case let error as LogError: error
    case let error as StorageError: LogError(error)
    case let error as FormatError:
      LogError(.corrupt, "\(message): \(error.message); check the device, then reopen the log")
    default: LogError(codec: error, message, index: name.index)
    }
  }
}

extension SnapshotHeader {
  /// Throws if the epochs of a standalone log show that this snapshot was made from other entries
  /// than the log's. It then predates a truncation, or comes from a copy of the directory.
  package func requireSameEntries(
    as log: EpochHistory, from first: LogIndex, through last: LogIndex,
    in directory: any StorageDirectory
  ) throws(LogError) {
    let index = min(name.index, last)
    guard index + 1 >= first, let own = epochs.epoch(at: index), own != log.epoch(at: index) ?? own
    else { return }
    throw LogError(
      .foreign,
      "\(directory.path)/\(name) was made from another entry \(index) than the log's, before a "
        + "truncation or in a copy of the directory; move it out of the data directory")
  }
}
