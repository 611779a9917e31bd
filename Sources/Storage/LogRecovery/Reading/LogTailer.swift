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
  private var group: UID?
  private var isFirstPoll = true
  private var history = DeliveryHistory()
  /// The epochs of the log to which `nextIndex` refers, if they are known.
  private var epochs: EpochHistory?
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
    nextIndex = max(from, 1)
  }

  /// Creates a tailer that starts at an index of `view`, or at its end if that is earlier.
  package init(
    _ directory: any StorageDirectory, from: LogIndex, of view: LogView,
    pause: @escaping () -> Void
  ) {
    self.init(directory, from: min(from, view.lastIndex + 1), pause: pause)
    (group, epochs, history.firstIndex) = (view.state.group, view.epochs, view.firstIndex)
    nextIndex = min(nextIndex - 1, (try? lastIndexWithKnownEpoch(in: view)) ?? .max) + 1
  }

  /// Delivers the entries that have become readable since the last call.
  ///
  /// If delivered entries were replaced, this method calls `onTruncation` and then delivers the
  /// replacements. If the exact index of a truncation is unknown, it reports an earlier one.
  ///
  /// - Parameters:
  ///   - onTruncation: Called with the last index that is still valid if delivered entries were
  ///     truncated.
  ///   - visit: Called with each batch of entries, in order. Return `false` to stop.
  /// - Returns: `true` if entries were delivered, or if the log changed but has no entries to
  ///   deliver. If the writer deletes a segment during the read, the result is `false` even if some
  ///   entries were delivered, and the next poll continues from `nextIndex`.
  /// - Throws: `LogError` if the next entries are corrupt, missing or unreadable, if the directory no
  ///   longer holds the log, or if a truncation can no longer be ruled out. `StorageError` for other
  ///   I/O errors, or any error that `visit` throws.
  public mutating func poll(
    onTruncation: (LogIndex) -> Void, into visit: ([Entry]) throws -> Bool
  ) throws -> Bool {
    let didChange = try refresh()
    guard let view else { return false }
    do {
      if didChange { try rewindIfTruncated(with: view, onTruncation) }
      nextIndex = max(nextIndex, view.firstIndex)
      if didChange, history.isEmpty { try history.recordStart(at: nextIndex, of: view) }
      guard view.lastIndex >= nextIndex || view.endsInDamage || !view.isManifestCurrent else {
        return didChange
      }
      var didDeliver = false
      try view.replay(from: nextIndex, to: lastIndexWithKnownEpoch(in: view)) { entries in
        let shouldContinue = try visit(entries)
        didDeliver = true
        history.record(entries)
        nextIndex = entries.last!.index + 1
        return shouldContinue
      }
      return didDeliver
    } catch {
      // The next poll starts over. A file is missing if the writer deleted it during the read.
      self.view = nil
      let cause = (error as? LogError)?.storageError ?? error as? StorageError
      guard cause?.isNotFound == true, try manifest()?.lastEditNumber != manifestNumber else {
        throw error
      }
      return false
    }
  }

  /// Reports a truncation and rewinds `nextIndex` if the log has diverged from the delivered
  /// entries.
  private mutating func rewindIfTruncated(with view: LogView, _ onTruncation: (LogIndex) -> Void)
    throws
  {
    // Without epochs, as on a member, there are only the fingerprints.
    var (unchanged, isTrusted) = (nextIndex - 1, isFirstPoll)
    if let epochs, let current = view.epochs, let oldest = current.epochs.first {
      // Without a common epoch, all current ones are new, and older ones may have been forgotten.
      let common = epochs.lastCommonIndex(with: current)
      unchanged = min(unchanged, common ?? oldest.firstIndex - 1)
      isTrusted = common != nil
    }
    guard
      var lastValid = try history.reconcile(with: view, through: unchanged, isTrusted: isTrusted)
    else {
      throw LogError(
        trimmed:
          "\(directory.path): the log has changed too much to tell whether the entries before "
          + "\(nextIndex) were replaced; start a new reader", firstIndex: view.firstIndex)
    }
    if !view.endsInDamage { lastValid = min(lastValid, view.lastIndex) }
    (epochs, isFirstPoll) = (view.epochs, false)
    guard lastValid + 1 < nextIndex else { return }
    onTruncation(lastValid)
    nextIndex = lastValid + 1
  }

  /// A writer that opened the log during the scan may have added entries to `view`, whose manifest
  /// lacks their epoch. They must wait for the next scan, or that epoch would seem to replace them.
  private func lastIndexWithKnownEpoch(in view: LogView) throws -> LogIndex {
    guard let state = try manifest()?.state, state.boots.last != view.state.boots.last else {
      return .max
    }
    return view.state.epochs.lastCommonIndex(with: state.epochs) ?? view.firstIndex - 1
  }

  private func manifest() throws -> ManifestScan? {
    try ManifestHeader.names.compactMap { try ManifestCopy.read($0, in: directory).scan }
      .max { $0.lastEditNumber < $1.lastEditNumber }
  }

  /// Updates the view and returns whether it changed.
  private mutating func refresh() throws -> Bool {
    let manifest = try manifest()
    // A copy of the directory can reach the same edit number, but only in another boot.
    if view != nil, manifest?.lastEditNumber == manifestNumber,
      manifest?.state.boots.last == view?.state.boots.last
    {
      // Read the watermark first, so that the frames that it covers are already complete.
      let watermark = try WatermarkEvidence.read(in: directory)
      if try extend() { return true }
      if view?.reaches(watermark) == true { return false }
    }
    let scan = try StableScan(directory, pause: pause)
    if let lost = scan.findings.first(where: {
      $0.verdict == .lostFile && affectsNeededEntries($0)
    }) {
      throw LogError(.lost, "\(directory.path): \(lost)", findings: [lost])
    }
    let scanned = LogView(scan)
    if scanned == nil, !scan.confirmed.blockingFindings.isEmpty {
      throw LogError(blockedBy: scan.confirmed.blockingFindings, path: directory.path)
    }
    if let group, group != scanned?.state.group {
      throw LogError(
        .lost,
        "\(directory.path): the log was deleted or replaced by another before entry \(nextIndex) "
          + "was read; start a new reader")
    }
    (view, group) = (scanned, scanned?.state.group)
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

  /// Returns whether `finding` affects the last delivered entry or a later one.
  private func affectsNeededEntries(_ finding: Finding) -> Bool {
    finding.lastIndex ?? .max >= nextIndex - (history.isEmpty ? 0 : 1)
  }
}
