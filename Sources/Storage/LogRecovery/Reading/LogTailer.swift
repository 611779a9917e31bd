public import LogFormat
public import LogIO

/// Reads new entries from a log while another process writes it.
///
/// The tailer delivers entries in order, skipping any that are compacted before it reads them. If
/// delivered entries are truncated, it reports the truncation and delivers their replacements, even
/// if the log has since grown past its old end.
///
/// While the manifest is unchanged, a poll scans only newly appended frames. Such a poll treats an
/// invalid frame as a write in progress, until the watermark file shows that it was synced.
public struct LogTailer {
  private let directory: any StorageDirectory
  private let pause: () -> Void
  private var view: LogView?
  private var manifestNumber: UInt64 = 0
  private var history = DeliveryHistory()
  /// The epochs of the log to which `nextIndex` refers.
  private var epochs = EpochHistory()
  /// The index of the next entry to deliver.
  public private(set) var nextIndex: LogIndex

  /// Creates a tailer. Nothing is read until the first poll.
  ///
  /// - Parameters:
  ///   - directory: The log directory.
  ///   - from: The index of the first entry to deliver. If the log ends before `from - 1`, the
  ///     first poll reports a truncation, and delivery starts after the log's last entry.
  ///   - pause: Called before rescanning files that the writer may be changing. Does nothing by
  ///     default.
  public init(
    _ directory: any StorageDirectory, from: LogIndex, pause: @escaping () -> Void = {}
  ) {
    self.directory = directory
    self.pause = pause
    nextIndex = from
  }

  /// Creates a tailer that starts at an index of `view`, or at its end if that is earlier.
  package init(
    _ directory: any StorageDirectory, from: LogIndex, of view: LogView,
    pause: @escaping () -> Void
  ) {
    self.init(directory, from: min(from, view.lastIndex + 1), pause: pause)
    epochs = view.epochs
  }

  /// Delivers the entries that have become readable since the last call.
  ///
  /// If delivered entries were replaced, this method calls `onTruncation` and then delivers the
  /// replacements. Entries that were both replaced and compacted between two calls are not
  /// reported.
  ///
  /// - Parameters:
  ///   - onTruncation: Called with the last index that is still valid if delivered entries were
  ///     truncated.
  ///   - visit: Called with each batch of entries, in order. Return `false` to stop.
  /// - Returns: `true` if entries were delivered, or if the log changed but has no entries to
  ///   deliver. If the writer deletes a segment during the read, the result is `false` even if some
  ///   entries were delivered, and the next poll continues from `nextIndex`.
  /// - Throws: `LogError` if the next entries are corrupt, missing or unreadable,
  ///   `StorageError` for other I/O errors, or any error that `visit` throws.
  public mutating func poll(
    onTruncation: (LogIndex) -> Void, into visit: ([Entry]) throws -> Bool
  ) throws -> Bool {
    let didChange = try refresh()
    guard let view else { return false }
    do {
      if didChange { try rewindIfTruncated(with: view, onTruncation) }
      guard view.lastIndex >= nextIndex || view.endsInDamage else { return didChange }
      var didDeliver = false
      try view.replay(from: nextIndex) { entries in
        let shouldContinue = try visit(entries)
        didDeliver = true
        history.record(entries, in: view)
        nextIndex = entries.last!.index + 1
        return shouldContinue
      }
      return didDeliver
    } catch let error as LogError where error.storageError?.isNotFound == true {
      // The writer deleted a segment during the read. The next poll loads the new manifest.
      self.view = nil
    } catch let error as StorageError where error.isNotFound {
      self.view = nil
    }
    return false
  }

  /// Reports a truncation and rewinds `nextIndex` if the log has diverged from the delivered
  /// entries.
  private mutating func rewindIfTruncated(with view: LogView, _ onTruncation: (LogIndex) -> Void)
    throws
  {
    let current = view.epochs
    let common = epochs.lastCommonIndex(with: current)
    let lastMatch = try history.reconcile(with: view, sameEpochIndex: common ?? 0, in: directory)
    var lastValid = min(lastMatch ?? nextIndex - 1, view.lastIndex)
    // Only the epochs show a truncation before the first delivered entry.
    if history.isEmpty, !epochs.epochs.isEmpty, let oldest = current.epochs.first {
      // Without a common epoch, all current ones are new. If they start too late to explain a
      // truncation, any entry may have been replaced.
      let isUnexplained = lastValid + 1 < min(nextIndex, oldest.firstIndex)
      let unchanged = common ?? (isUnexplained ? 0 : oldest.firstIndex - 1)
      lastValid = min(lastValid, max(unchanged, view.firstIndex - 1))
    }
    epochs = current
    guard lastValid + 1 < nextIndex else { return }
    onTruncation(lastValid)
    nextIndex = lastValid + 1
  }

  /// Updates the view and returns whether it changed.
  private mutating func refresh() throws -> Bool {
    let number = try ManifestHeader.names.compactMap { name in
      try ManifestCopy.read(name, in: directory).scan?.lastEditNumber
    }.max()
    if view != nil, number == manifestNumber {
      // Read the watermark first, so that the frames that it covers are already complete.
      let watermark = try WatermarkEvidence.read(in: directory)
      if try extend() { return true }
      if view?.reaches(watermark) == true { return false }
    }
    let scan = try StableScan(directory, pause: pause)
    if let lost = scan.findings.first(where: {
      $0.verdict == .lostFile && affectsUndeliveredEntries($0)
    }) {
      throw LogError(.lost, "\(directory.path): \(lost)", findings: [lost])
    }
    view = LogView(scan)
    if view == nil, let readError = scan.findings.first(where: { $0.verdict == .inputOutput }) {
      throw LogError(blockedBy: [readError], path: directory.path)
    }
    manifestNumber = scan.diagnosis.evidence.manifest?.lastEditNumber ?? 0
    return true
  }

  /// Adds new frames to the view. On failure, discards the view, which forces a new scan.
  private mutating func extend() throws(StorageError) -> Bool {
    do {
      return try view!.extend()
    } catch {
      view = nil
      // The writer may have deleted the segment since the manifest was read.
      guard error.isNotFound else { throw error }
      return false
    }
  }

  /// Returns whether `finding` affects entries that have not been delivered yet.
  private func affectsUndeliveredEntries(_ finding: Finding) -> Bool {
    finding.lastIndex ?? .max >= nextIndex
  }
}
