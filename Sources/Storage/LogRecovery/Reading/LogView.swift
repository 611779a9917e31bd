public import LogFormat
package import LogIO

/// A read-only view of a log that requires neither a lock nor recovery.
///
/// The view delivers verified entries in order, each index once. It reports the range and cause of
/// any entries that it cannot read, and skips them only at the caller's request. Each batch is also
/// checked against its expected position, because a misdirected write can have valid checksums.
public struct LogView: Sendable {
  /// The part of the log that one segment stores.
  struct SegmentView: Sendable {
    var record: SegmentRecord
    var header: SegmentHeader
    var lastIndex: LogIndex
    /// The batch locations, or `nil` if the segment was not scanned and they must be loaded from
    /// the file.
    var batches: [BatchLocation]?
    /// Whether an unknown number of entries after `lastIndex` are damaged or missing.
    var endsInDamage = false
    /// Whether the file is missing or contains a different segment.
    var isMissing = false
    var failure: ReadFailure?
    /// Whether damage may hide a truncation from the scan that produced `batches`.
    var mayListReplacedEntries = false

    /// Returns the batch locations, loading them if necessary. Adds any read errors to `failure`.
    fileprivate mutating func loadBatches(
      in file: any StorageFile, of directory: any StorageDirectory, _ diagnosis: Diagnosis
    ) throws(StorageError) -> [BatchLocation] {
      if let batches { return batches }
      let index = try diagnosis.loadIndex(of: record, header: header, from: file, in: directory)
      failure = ReadFailure.merging(failure, index.failure)
      return index.batches
    }
  }

  package let state: ManifestState
  /// The index of the first entry that has not been compacted.
  public let firstIndex: LogIndex
  /// The index of the last known entry, or `firstIndex - 1` if the log is empty. Entries in a tail
  /// that recovery would discard are not counted. Other damaged entries are, so the entry at this
  /// index may be unreadable.
  public private(set) var lastIndex: LogIndex
  /// Whether the log ends in damage of unknown extent.
  package var endsInDamage: Bool { segments.last?.endsInDamage == true }
  var isManifestCurrent: Bool { confirmed.isManifestCurrent }
  private(set) var segments: [SegmentView]
  /// The scan of the active segment.
  private var active: SegmentScan?
  /// Whether the last element of `segments` takes its batch list from `active.batches`, which
  /// covers the valid prefix. False if the active segment has damage that prevents opening, because
  /// the list then also reflects the frames after the break.
  private var isActiveIntact = true
  private let diagnosis: Diagnosis
  /// The diagnosis without the findings that a running writer may have caused.
  private let confirmed: Diagnosis
  private let directory: any StorageDirectory

  /// Creates a view from a diagnosis.
  ///
  /// Returns `nil` if there is no usable manifest or if read errors may conceal newer manifest
  /// edits.
  package init?(_ diagnosis: Diagnosis, in directory: any StorageDirectory) {
    self.init(diagnosis, confirmed: diagnosis, in: directory)
  }

  /// Creates a view from a scan, treating only its confirmed findings as damage.
  ///
  /// Returns `nil` if there is no usable manifest or if read errors may conceal newer manifest
  /// edits.
  public init?(_ scan: StableScan) {
    self.init(scan.diagnosis, confirmed: scan.confirmed, in: scan.retainingDirectory)
  }

  private init?(_ diagnosis: Diagnosis, confirmed: Diagnosis, in directory: any StorageDirectory) {
    guard !diagnosis.isManifestUnreadable, let state = diagnosis.evidence.manifest?.state else {
      return nil
    }
    self.state = state
    self.diagnosis = diagnosis
    self.directory = directory
    firstIndex = state.firstIndex
    self.confirmed = confirmed
    let blockingFindings = confirmed.blockingFindings
    var segments: [SegmentView] = []
    for segment in diagnosis.evidence.segments {
      let record = segment.record
      let scan = segment.retainedScan
      var batches = scan.map(\.batches)
      // The end is unknown if the active segment cannot be opened, or if a finding affects a range
      // of entries with no known last index.
      let endsInDamage =
        segment.isUnopenable && record.end == nil
        || blockingFindings.contains {
          $0.file == record.fileName && $0.firstIndex != nil && $0.lastIndex == nil
        }
      var last = record.end?.index ?? scan?.end.index ?? record.previousIndex
      if let scan, !scan.breaks.isEmpty,
        blockingFindings.contains(where: { $0.file == record.fileName })
      {
        // Recovery would not discard this damage, so the batches after it still belong to the log.
        batches = scan.readableBatches
        if segment.isActive { isActiveIntact = false }
        let breaks = scan.breaks.filter { $0.shape != .zeros }
        let lastAfterBreak = max(
          scan.batchesAfterBreak.last?.lastIndex ?? 0, breaks.compactMap(\.lastIndex).max() ?? 0)
        let prefixEnd = min(last, scan.truncationAfterBreak ?? .max)
        last = record.end?.index ?? max(prefixEnd, lastAfterBreak)
      }
      segments.append(
        SegmentView(
          record: record, header: record.header(group: state.group), lastIndex: last,
          batches: batches,
          endsInDamage: endsInDamage,
          isMissing: segment.fileBytes == nil || segment.header == .otherSegment,
          failure: ReadFailure.merging(segment.failure, scan?.failure),
          mayListReplacedEntries: !blockingFindings.isEmpty))
    }
    self.segments = segments
    active = diagnosis.evidence.segments.last?.retainedScan
    lastIndex = max(segments.last?.lastIndex ?? 0, state.firstIndex - 1)
  }

  /// Reads a range of entries in order, one batch at a time, using bounded memory.
  ///
  /// Readable entries may be stale if a later write is lost, or if the manifest is outdated. Such
  /// entries are still passed to `visit`. This method names them in its first report of damage, or
  /// reports them as damage after the last entry.
  ///
  /// - Parameters:
  ///   - from: The first index to read. Defaults to the start of the log. Compacted entries are
  ///     skipped.
  ///   - to: The last index to read, which may be past the end of the log. By default, there is no
  ///     limit.
  ///   - onDamage: Called for each range that cannot be read, after which the replay continues. If
  ///     `nil` (the default), the error is thrown instead.
  ///   - visit: Called with the entries of each batch. Return `false` to stop.
  /// - Throws: `LogError` for damage if `onDamage` is `nil`, or any error that `visit` throws.
  public func replay(
    from: LogIndex = 1, to: LogIndex = .max, onDamage: ((LogError) -> Void)? = nil,
    into visit: ([Entry]) throws -> Bool
  ) throws {
    var doubts = try doubts(about: from...max(from, to)).map(\.description)
    func addingDoubts(to damage: LogError) -> LogError {
      defer { doubts = [] }
      let message = ([damage.message] + doubts).joined(separator: "; ")
      return LogError(damage.code, message, storageError: damage.storageError)
    }
    try read(
      from: from, to: to, onDamage: { try Self.report(addingDoubts(to: $0), to: onDamage) },
      into: { entries, _ in try visit(entries) })
    guard !doubts.isEmpty else { return }
    let failure = confirmed.blockingFindings.compactMap(\.failure).first
    let cause = (failure ?? confirmed.evidence.watermark.failure)?.error
    let damage = LogError(
      cause == nil ? .corrupt : .storage, "\(directory.path): " + doubts.joined(separator: "; "),
      storageError: cause)
    try Self.report(damage, to: onDamage)
  }

  /// Returns an entry, or `nil` if it is not in the log or cannot be read.
  package func entry(at index: LogIndex) -> Entry? {
    var entry: Entry?
    try? read(from: index, to: index, onDamage: { throw $0 }) { entries, _ in
      entry = entries.first
      return false
    }
    return entry
  }

  /// Returns an index before which all entries are earlier than `time`. See `TimeSeek`.
  package func startIndex(for time: LogTime) -> LogIndex {
    // In a damaged log, skipping entries could hide the report that they are unreadable.
    guard confirmed.blockingFindings.isEmpty else { return firstIndex }
    let segments = segments.map {
      TimeSeek.Segment(
        $0.record, lastIndex: $0.lastIndex,
        statistics: ($0.record.end ?? active?.end)?.statistics ?? .unknown,
        batches: $0.batches)
    }
    return TimeSeek(group: state.group, firstIndex: firstIndex, segments: segments)
      .startIndex(for: time, in: directory)
  }

  /// Returns the doubts about the entries that this view delivers.
  ///
  /// If the log can be opened, the view shows what recovery keeps, and omits the unproven entries of
  /// ended segments. The segments then need not be read twice.
  private func doubts(about range: ClosedRange<LogIndex>) throws(StorageError) -> [Doubt] {
    if confirmed.blockingFindings.isEmpty {
      return [confirmed.doubtAboutHistory].compactMap(\.self)
    }
    return try confirmed.doubts(in: directory, about: range)
  }

  /// Reads like `replay`, but leaves it to the caller to report doubts.
  package func read(
    from: LogIndex = 1, to: LogIndex = .max, onDamage: (LogError) throws -> Void,
    into visit: ([Entry], _ storedBytes: Int) throws -> Bool
  ) throws {
    var next = max(from, firstIndex)
    let end = min(to, lastIndex)
    for var segment in segments
    where max(next, segment.record.firstIndex) <= end && segment.lastIndex >= next {
      var batches: [BatchLocation]
      var reader: FrameReader
      do throws(StorageError) {
        let file = try directory.open(segment.record.fileName, .read)
        batches = try segment.loadBatches(in: file, of: directory, diagnosis)
        if segment.mayListReplacedEntries {
          batches = try diagnosis.removingReplaced(from: batches, of: segment.record, in: directory)
        }
        reader = try FrameReader(
          file, header: segment.header, path: segment.record.fileName, windowBytes: 2 << 20)
      } catch {
        let damage = LogError(
          error.wasDeletedByWriter ? .trimmed : error.isNotFound ? .lost : .storage,
          "\(RangeFormat.entries(max(next, segment.record.firstIndex), segment.lastIndex)) "
            + "cannot be read: \(error)",
          storageError: error)
        try onDamage(damage)
        next = segment.lastIndex + 1
        continue
      }
      let start = batches.partitioningIndex { $0.lastIndex >= next }
      for location in batches[start...] {
        if next > end { break }
        let first = max(next, location.firstIndex)
        let last = min(end, location.lastIndex, segment.lastIndex)
        if first > last { continue }
        if first > next { try onDamage(segment.damage(next, first - 1)) }
        next = last + 1
        let entries: [Entry]
        do throws(LogError) {
          entries = try reader.entries(at: location, in: first...last)
        } catch {
          try onDamage(error)
          continue
        }
        guard try visit(entries, reader.lastBatchBytes) else { return }
      }
      // Report damage of unknown extent as a single open-ended range.
      if segment.endsInDamage, to > lastIndex { return try onDamage(segment.damage(next, nil)) }
      if next <= min(end, segment.lastIndex) {
        try onDamage(segment.damage(next, min(end, segment.lastIndex)))
      }
      next = max(next, min(end, segment.lastIndex) + 1)
    }
    if let last = segments.last, last.endsInDamage, to > lastIndex, next > lastIndex {
      try onDamage(last.damage(next, nil))
    }
  }

  /// Adds frames newly appended to the active segment and returns whether there were any. If this
  /// method throws, discard the view.
  mutating func extend() throws(StorageError) -> Bool {
    guard active != nil, let last = segments.indices.last else { return false }
    let file = try directory.open(segments[last].record.fileName, .read)
    // Release this reference to avoid copy-on-write while the scan appends to the array.
    if isActiveIntact { segments[last].batches = nil }
    let didGrow = try active!.extend(file)
    if didGrow {
      isActiveIntact = true
      segments[last].endsInDamage = false
      segments[last].mayListReplacedEntries = false
      segments[last].lastIndex = active!.end.index
      lastIndex = max(active!.end.index, firstIndex - 1)
    }
    if isActiveIntact { segments[last].batches = active!.batches }
    return didGrow
  }

  /// The epochs of a standalone log, or `nil` if damage may hide a truncation.
  package var epochs: EpochHistory? {
    guard confirmed.blockingFindings.isEmpty else { return nil }
    return diagnosis.evidence.epochs(withActive: active)
  }

  /// The last entry that a cluster member knows to be committed, or `nil` for a standalone log.
  package var commitHint: LogIndex? {
    let evidence = diagnosis.evidence
    return evidence.isClusterMember ? evidence.watermark.record?.commit.index ?? 0 : nil
  }

  /// Returns false if `watermark` proves that there are frames or manifest edits beyond this view.
  func reaches(_ watermark: WatermarkEvidence) -> Bool {
    let edit = diagnosis.evidence.manifest?.lastEditNumber ?? 0
    guard watermark.record?.manifestEdit ?? 0 <= edit else { return false }
    guard let active else { return true }
    return watermark.durableOrdinal(of: active.header.uid) <= active.end.ordinal
  }

  private static func report(_ damage: LogError, to onDamage: ((LogError) -> Void)?)
    throws(LogError)
  {
    guard let onDamage else { throw damage }
    onDamage(damage)
  }
}

extension LogView.SegmentView {
  /// Returns the error for entries that cannot be read. `last` is `nil` if their end is unknown.
  fileprivate func damage(_ first: LogIndex, _ last: LogIndex?) -> LogError {
    let entries = "\(record.fileName): \(RangeFormat.entries(first, last))"
    let verb = first == last ? "is" : "are"
    if let failure {
      return LogError(
        .storage, "\(entries) cannot be read: \(failure)", storageError: failure.error)
    }
    return isMissing
      ? LogError(.lost, "\(entries) \(verb) lost because the segment is missing")
      : LogError(.corrupt, "\(entries) \(verb) corrupt")
  }
}

/// The batch locations of a segment, loaded on demand.
package struct SegmentIndex: Sendable {
  package let batches: [BatchLocation]
  /// The read errors encountered while loading. If set, `batches` may be incomplete.
  package let failure: ReadFailure?
  /// Whether `batches` may include some that a lost frame has replaced.
  private(set) var hasUnproven = false

  package init(batches: [BatchLocation], failure: ReadFailure?) {
    self.batches = batches
    self.failure = failure
  }

  /// Loads the batch locations from the footer. Scans the frames instead if the footer is missing,
  /// invalid or has a different digest than the manifest records.
  ///
  /// The index omits the batches that a lost frame may have replaced (see `CurrentBatches`), unless
  /// `keepsUnproven` is set because the caller can recognize replaced entries.
  package static func load(
    _ record: SegmentRecord, header: SegmentHeader, from file: any StorageFile,
    keepsUnproven: Bool = false
  ) throws(StorageError) -> SegmentIndex {
    if let seal = record.seal,
      let footer = try? SegmentFooter.read(file, size: seal.size, header: header),
      footer.digest == seal.digest
    {
      return SegmentIndex(batches: footer.batches, failure: nil)
    }
    let scan = try SegmentScan.scan(file, header: header, limit: record.end?.offset)
    var scanned = SegmentIndex(batches: scan.readableBatches, failure: scan.failure)
    guard let end = record.end, scan.end.checksum != end.checksum else { return scanned }
    scanned.hasUnproven = true
    if keepsUnproven { return scanned }
    let batches = try CurrentBatches.find(in: file, header: header, end: end, seal: record.seal)
    return SegmentIndex(batches: batches, failure: scan.failure)
  }

  /// Returns the batch locations, or throws if a read error may have left them incomplete.
  package func requireComplete() throws(StorageError) -> [BatchLocation] {
    if let failure { throw failure.error }
    return batches
  }
}

extension RandomAccessCollection {
  /// Returns the index of the first element that satisfies `predicate`, or `endIndex`, using binary
  /// search. All later elements must also satisfy `predicate`.
  ///
  /// This method is inlinable because the unspecialized version allocates for each element that it
  /// visits.
  @inlinable package func partitioningIndex(where predicate: (Element) -> Bool) -> Index {
    var low = startIndex
    var count = distance(from: startIndex, to: endIndex)
    while count > 0 {
      let half = count / 2
      let middle = index(low, offsetBy: half)
      if predicate(self[middle]) {
        count = half
      } else {
        low = index(after: middle)
        count -= half + 1
      }
    }
    return low
  }
}
