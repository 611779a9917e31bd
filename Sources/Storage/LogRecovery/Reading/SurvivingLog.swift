package import LogFormat
package import LogIO

/// The entries of a damaged directory that are readable and not known to have been replaced.
///
/// The manifest determines which segment provides an index. If the manifest is lost or outdated,
/// the segments that it does not list continue the log in the order of their creation.
package struct SurvivingLog {
  /// A segment file and the part of the log that it provides.
  struct Segment {
    let name: String
    let header: SegmentHeader
    let evidence: SegmentEvidence
    /// The indexes that no newer segment has taken over.
    var indices: RangeSet<LogIndex>
    /// The index after which a newer segment shows that the log was truncated or continued.
    var lastIndex = LogIndex.max

    /// Whether no newer segment continues the log.
    var isLast: Bool { indices.ranges.last?.upperBound == .max }
  }

  private let diagnosis: Diagnosis
  private let directory: any StorageDirectory
  private var segments: [Segment] = []
  private var cache: [String: SurvivingBatches] = [:]

  /// Arranges the segments without reading them.
  package init(_ diagnosis: Diagnosis, in directory: any StorageDirectory) {
    self.diagnosis = diagnosis
    self.directory = directory
    let evidence = diagnosis.evidence
    if let state = evidence.manifest?.state {
      for segment in evidence.segments
      where segment.fileBytes != nil && !segment.isUnopenable
        && segment.header != .unsupportedFormat
      {
        let record = segment.record
        let first = max(record.firstIndex, state.firstIndex)
        let end = record.end.map { $0.index + 1 } ?? .max
        segments.append(
          Segment(
            name: record.fileName, header: record.header(group: state.group), evidence: segment,
            indices: RangeSet(first..<max(first, end))))
      }
    }
    if !diagnosis.isManifestCurrent { addUnlistedSegments() }
  }

  private mutating func addUnlistedSegments() {
    let evidence = diagnosis.evidence
    let state = evidence.manifest?.state
    // Segment names sort in the order of creation.
    let files = evidence.unlistedFiles.sorted { $0.file.name < $1.file.name }
    let group = state?.group ?? files.lazy.compactMap(\.scan).first?.header.group
    for file in files {
      guard let scan = file.scan, scan.header.group == group,
        let name = SegmentName(file.file.name)
      else { continue }
      let header = scan.header
      let isLocal = name.sequence == header.sequence
      // A replacement is numbered when it is started, and the log may roll before it is listed.
      let isReplacement = isLocal && header.purpose.isReplacement
      guard isReplacement || name.sequence > state?.active?.sequence ?? 0 else { continue }
      // The watermark shows that the writer used a segment, even if its own frames are lost.
      let syncedOrdinal = evidence.watermark.durableOrdinal(of: header.uid)
      if file.content == .empty || file.content == .redundantCopy && syncedOrdinal == 0 { continue }
      var segment = SegmentEvidence(
        record: SegmentRecord(
          header: header, capacity: file.file.size,
          durableThrough: syncedOrdinal), isActive: true)
      segment.scan = scan
      // A segment that the writer has used was the end of the log. A copy or a segment from a peer
      // may be incomplete, or in the middle of the log, so it takes over only what it contains.
      let isRolled = isLocal && header.purpose == .roll
      let taken =
        isRolled || isLocal && (scan.hasAppendedFrames || syncedOrdinal > 0)
        ? RangeSet(header.firstIndex..<LogIndex.max)
        : RangeSet(scan.readableBatches.map { $0.firstIndex..<$0.lastIndex + 1 })
      for i in segments.indices {
        segments[i].indices.subtract(taken)
        // A replacement starts where the segment did that it replaces.
        if isRolled || isReplacement && segments[i].header.firstIndex < header.firstIndex {
          segments[i].lastIndex = min(segments[i].lastIndex, header.previousIndex)
        }
      }
      segments.append(
        Segment(
          name: file.file.name, header: header, evidence: segment,
          indices: RangeSet(header.firstIndex..<LogIndex.max)))
    }
  }

  /// The lowest index that a segment provides, or `nil` if there is none.
  package var firstIndex: LogIndex? {
    segments.compactMap(\.indices.ranges.first?.lowerBound).min()
  }

  /// Reads the segment file `name`. Returns `nil` if it is not part of the log.
  func batches(of name: String) throws(StorageError) -> SurvivingBatches? {
    guard let segment = segments.first(where: { $0.name == name }) else { return nil }
    return try SurvivingBatches(segment, directory.open(name, .read), diagnosis)
  }

  private mutating func cachedBatches(of name: String) throws(StorageError) -> SurvivingBatches? {
    if cache[name] == nil { cache[name] = try batches(of: name) }
    return cache[name]
  }

  /// Passes the entries in `range` that pass their own checksums to `visit`, in index order. They
  /// may have gaps, and include those in an ambiguous tail.
  package mutating func read(_ range: ClosedRange<LogIndex>, into visit: (Entry) throws -> Void)
    throws
  {
    let parts = segments.flatMap { segment in segment.indices.ranges.map { ($0, segment) } }
    var next = range.lowerBound
    for (indices, segment) in parts.sorted(by: { $0.0.lowerBound < $1.0.lowerBound }) {
      let last = min(indices.upperBound - 1, range.upperBound)
      guard max(next, indices.lowerBound) <= last else { continue }
      var frames = try SurvivingFrames(directory.open(segment.name, .read), header: segment.header)
      for var location in try cachedBatches(of: segment.name)?.locations ?? [] {
        location.firstIndex = max(location.firstIndex, indices.lowerBound, next)
        location.lastIndex = min(location.lastIndex, last)
        guard location.firstIndex <= location.lastIndex else { continue }
        for entry in try frames.intactEntries(at: location) {
          try visit(entry)
          next = entry.index + 1
        }
      }
    }
  }

  /// Returns the doubts that the segments cast on their own entries. Only the segments that provide
  /// part of `range` are read.
  func doubts(about range: ClosedRange<LogIndex>) throws(StorageError) -> [Doubt] {
    var doubts: [Doubt] = []
    var openEnd: LogIndex?
    if let active = diagnosis.evidence.segments.last, !isEndVisible(in: active) {
      openEnd = active.record.firstIndex
    }
    for segment in segments where segment.indices.ranges.contains(where: range.overlaps) {
      do throws(StorageError) {
        guard try !isEvidentlyIntact(segment), let batches = try batches(of: segment.name) else {
          continue
        }
        for unproven in batches.possiblyReplaced {
          let provided = segment.indices.intersection(
            RangeSet(unproven.lowerBound..<min(unproven.upperBound, .max - 1) + 1))
          doubts += provided.ranges.map {
            Doubt(followedByLostFrame: ClosedRange($0))
          }
        }
        openEnd = openEnd ?? batches.openEnd
      } catch {
        // A running writer may have trimmed the segment.
        guard error.isNotFound, diagnosis.evidence.isLive else { throw error }
      }
    }
    doubts.sort { $0.entries.first < $1.entries.first }
    guard let openEnd else { return doubts }
    return doubts + [Doubt(Loss(first: openEnd), because: "damage hides the end of the log")]
  }

  /// Returns false if the active segment may have lost all its frames. A crash cannot erase its
  /// header, and the watermark may not cover the first frames yet.
  private func isEndVisible(in active: SegmentEvidence) -> Bool {
    guard let scan = active.scan else { return !hasDamage(active) }
    return !active.isHeaderErased || scan.end.ordinal > 0 || diagnosis.evidence.shutdown == .clean
  }

  /// Returns whether a finding shows that the segment may have lost a synced frame.
  private func hasDamage(_ segment: SegmentEvidence) -> Bool {
    diagnosis.findings.contains {
      $0.file == segment.record.fileName && $0.verdict.severity >= .corrupt
    }
  }

  /// Returns whether the segment's entries are proven without reading its frames again.
  private func isEvidentlyIntact(_ segment: Segment) throws(StorageError) -> Bool {
    let record = segment.evidence.record
    guard diagnosis.isManifestCurrent else { return false }
    guard record.end != nil else { return !hasDamage(segment.evidence) }
    // In a member's log, the recorded terms identify the replaced entries exactly.
    guard !diagnosis.evidence.isClusterMember else { return true }
    let file = try directory.open(segment.name, .read)
    return try !SegmentIndex.load(record, header: segment.header, from: file, keepsUnproven: true)
      .hasUnproven
  }
}

extension Diagnosis {
  /// Loads the index of a segment that was not scanned, without the entries that may have been
  /// replaced. In a member's log, the recorded terms identify those entries exactly.
  package func loadIndex(
    of record: SegmentRecord, header: SegmentHeader, from file: any StorageFile,
    in directory: any StorageDirectory
  ) throws(StorageError) -> SegmentIndex {
    let index = try SegmentIndex.load(
      record, header: header, from: file, keepsUnproven: evidence.isClusterMember)
    guard index.hasUnproven else { return index }
    let surviving = try SurvivingLog(self, in: directory).batches(of: record.fileName)
    return SegmentIndex(
      batches: index.batches.compactMap { surviving?.current($0) }, failure: index.failure)
  }

  /// Returns `batches` without the entries that `SurvivingBatches` identifies as replaced. The
  /// segment is read only if it is damaged, or if the manifest is outdated.
  package func removingReplaced(
    from batches: [BatchLocation], of record: SegmentRecord, in directory: any StorageDirectory
  ) throws(StorageError) -> [BatchLocation] {
    guard !isManifestCurrent || blockingFindings.contains(where: { $0.file == record.fileName }),
      let surviving = try SurvivingLog(self, in: directory).batches(of: record.fileName)
    else { return batches }
    return batches.compactMap(surviving.current)
  }
}
