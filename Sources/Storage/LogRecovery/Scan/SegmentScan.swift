package import LogFormat
package import LogIO

/// The kind of data found where a valid frame was expected.
package enum BreakShape: String, Hashable, Sendable, CaseIterable {
  /// The rest of the file is zeros, or the file ends here as expected.
  case zeros
  /// The frame header is valid, but the body is invalid and has more zero sectors than the header
  /// records. This suggests a torn write.
  case bodyTorn
  /// The frame header is valid, but the body is invalid and has no unexpected zero sectors.
  case bodyCorrupt
  /// The frame's first sector is zero, but nonzero bytes follow.
  case frameMissing
  /// The frame's first sector is nonzero and does not contain a valid frame header.
  case frameCorrupt
  /// The frame header is valid, but the frame's ordinal, checksum chain, index, term, group ID or
  /// truncation point is wrong for this position.
  case outOfOrder
  /// The file is shorter than its allocated size, which a crash cannot cause.
  case fileTruncated
  /// An I/O error prevented reading the frame header or part of the body.
  case unreadable
}

/// Whether the frame headers after a break prove that the broken frame was durable.
package enum LaterFrames: String, Hashable, Sendable, CaseIterable {
  /// No valid frame header follows.
  case none
  /// Valid frame headers follow, but none records that the broken frame was synced.
  case inconclusive
  /// A later frame records that the broken frame was synced.
  case proveDurable
}

/// A position in a segment where a valid frame was expected but not found.
package struct SegmentBreak: Hashable, Sendable {
  package var shape: BreakShape
  package var offset: Int
  /// The ordinal expected at this position.
  package var ordinal: UInt32
  package var later: LaterFrames
  /// The index of the first entry lost at this break.
  package var firstIndex: LogIndex
  /// The index of the last entry lost at this break, or `nil` if neither the batch header nor a
  /// later batch reveals it.
  package var lastIndex: LogIndex?
  /// The lowest index that a frame lost at this break may have truncated.
  ///
  /// A frame whose header is lost could have recorded a truncation, which would make earlier
  /// entries stale. The value is `nil` if there is no such doubt, because the frame header, the
  /// batch header or a later frame shows the index at which the log continued.
  package var possiblyTruncatedFrom: LogIndex?
  /// If the broken frame truncated the log, the log's last index before that truncation.
  package var truncatedThrough: LogIndex?
  /// The byte offset of the next valid frame header, if any.
  package var resumesAt: Int?
  /// The information in the broken frame's header, if only the body is invalid.
  var claim: FrameClaim?
  /// A human-readable description of the check that failed.
  package var detail: String

  /// Returns the last index lost at this break. Returns `nil` if that index is unknown, or if
  /// further frames may be missing and no valid frame follows them. `durableThrough` is the
  /// segment's durable ordinal.
  func lastIndex(durableThrough: UInt32) -> LogIndex? {
    isMissingLaterFrames(durableThrough: durableThrough) ? nil : lastIndex
  }

  /// Returns the readable entries before this break that a lost frame may have truncated. The range
  /// starts no earlier than `first`.
  func possiblyTruncated(durableThrough: UInt32, from first: LogIndex) -> ClosedRange<
    LogIndex
  >? {
    guard
      let lower = possiblyTruncatedFrom
        ?? (isMissingLaterFrames(durableThrough: durableThrough) ? first : nil),
      max(lower, first) < firstIndex
    else { return nil }
    return max(lower, first)...firstIndex - 1
  }

  /// Returns whether frames after the broken frame may be missing too, with no valid frame after
  /// them to bound the loss.
  private func isMissingLaterFrames(durableThrough: UInt32) -> Bool {
    resumesAt == nil && (shape == .fileTruncated || ordinal < durableThrough)
  }
}

/// The information that a valid frame header gives about the log before that frame.
///
/// The information remains true even if recovery discards the frame because its body is torn.
struct FrameClaim: Hashable, Sendable {
  /// The byte offset just past the frame.
  var end: Int
  /// Whether a gap in the ordinals shows that preceding frames are missing.
  var followsOrdinalGap: Bool
  /// The index after which the frame truncates the log. The log contained every entry through this
  /// index.
  var truncateAfter: LogIndex?
  /// The index of the frame's first entry, if its batch header is valid.
  var firstIndex: LogIndex?
}

extension SegmentBreak {
  /// Narrows this break's ranges of lost and possibly truncated entries.
  ///
  /// `claim` comes from the first frame of the discarded tail, which lies after this break.
  /// Although recovery discards that frame, its header shows how far the log extended when it was
  /// written.
  fileprivate mutating func refine(with claim: FrameClaim) {
    if let index = claim.truncateAfter {
      // The discarded truncation is not applied, but it proves that the entries through `index`
      // were still in the log.
      possiblyTruncatedFrom = possiblyTruncatedFrom.map { max($0, index + 1) }
    } else if let index = claim.firstIndex {
      possiblyTruncatedFrom = nil
      lastIndex = lastIndex ?? max(index, firstIndex) - 1
    }
  }
}

/// The location and checksum of a valid frame, kept so that the segment can be ended after that
/// frame.
struct FrameBoundary: Hashable, Sendable {
  var kind: FrameKind
  var offset: Int
  var end: Int
  var checksum: UInt32
  /// The identity of the frame's batch, or `nil` if the frame has no batch.
  var body: BatchIdentity?
}

/// The frames, batches and breaks found in one segment file.
///
/// The *valid prefix* is the unbroken chain of frames that starts at the header. `batches` and
/// `end` describe only this prefix. Frames after the first break are reported separately.
///
/// A segment's *durable ordinal* is the highest ordinal that the manifest or a frame in the valid
/// prefix records as synced. `Diagnosis` uses it to distinguish corruption from torn writes.
package struct SegmentScan: Sendable {
  package let header: SegmentHeader
  package internal(set) var fileBytes: Int
  /// The end of the valid prefix.
  package internal(set) var end: SegmentEnd
  /// The batches in the valid prefix, in order, excluding truncated entries.
  package internal(set) var batches: [BatchLocation] = []
  package internal(set) var termRuns: [TermRun] = []
  /// The indexes of the membership configuration entries in the valid prefix.
  package internal(set) var configurations: [LogIndex] = []
  /// The highest ordinal that a frame in the valid prefix records as synced.
  package internal(set) var durableOrdinal: UInt32 = 0
  /// The highest ordinal that any valid frame records as synced, including frames after a break.
  package internal(set) var highestDurableOrdinal: UInt32 = 0
  /// The highest manifest edit number that any valid frame references.
  package internal(set) var manifestEdit: UInt64 = 0
  /// The breaks in file order. Reaching the zero-filled free space or the end of the file also
  /// counts as a break, with the shape `zeros`, so an undamaged segment can have one.
  package internal(set) var breaks: [SegmentBreak] = []
  /// The valid batches after the first break, used for reports, salvage and repair.
  package internal(set) var batchesAfterBreak: [BatchLocation] = []
  /// The lowest truncation point of any frame at or after the first break.
  package internal(set) var truncationAfterBreak: LogIndex?
  /// All valid batches before and after breaks, excluding truncated entries.
  package var readableBatches: [BatchLocation] {
    batches.clamped(to: truncationAfterBreak ?? .max) + batchesAfterBreak
  }
  /// Set if a frame requires a newer version of raftlog.
  package internal(set) var unsupported: FormatError?
  /// The offsets of frames with corrupt padding, which affects no entries.
  package internal(set) var corruptPaddingOffsets: [Int] = []
  /// The read errors in the scanned part of the file.
  package internal(set) var failure: ReadFailure?
  /// The unreadable byte ranges in the scanned part of the file.
  package var unreadable: [Range<Int>] { failure?.unreadable ?? [] }
  /// Returns whether a frame could start in an unreadable sector at or after `offset`. Frames start
  /// only in the first sector of a page.
  private func mayHaveUnreadableFrame(from offset: Int) -> Bool {
    unreadable.contains { range in
      Layout.roundUpToPage(max(range.lowerBound - Layout.sector + 1, offset)) < range.upperBound
    }
  }
  /// Returns whether unreadable bytes could change the verdict for a break.
  ///
  /// The unreadable bytes may contain a later frame header, which could record that the broken
  /// frame was synced. If the broken frame's length is unknown, they may also be part of the broken
  /// frame itself.
  func mayHaveUnreadableProof(for segmentBreak: SegmentBreak) -> Bool {
    switch segmentBreak.shape {
    case .frameCorrupt, .fileTruncated: unreadable.contains { $0.upperBound > segmentBreak.offset }
    case .zeros, .bodyTorn, .bodyCorrupt, .frameMissing, .outOfOrder, .unreadable:
      mayHaveUnreadableFrame(from: segmentBreak.offset)
    }
  }
  /// Returns the first unreadable range in the broken frame or in lost frames that may follow it.
  func firstUnreadableRange(at segmentBreak: SegmentBreak) -> Range<Int>? {
    // Stop at the end of the broken frame, unless an unreadable frame may follow.
    let frameEnd = mayHaveUnreadableProof(for: segmentBreak) ? nil : segmentBreak.claim?.end
    let end = segmentBreak.resumesAt ?? frameEnd ?? .max
    return unreadable.first { $0.overlaps(segmentBreak.offset..<max(end, segmentBreak.offset + 1)) }
  }
  /// The CRC32C of the file up to `end`.
  package internal(set) var digest: UInt32
  /// The frames in the valid prefix.
  var frames: [FrameBoundary] = []
  /// The valid frames after the first break.
  var framesAfterBreak: [FrameBoundary] = []
  /// Whether any frame, before or after a break, truncates the log.
  var containsTruncation = false
  /// The frames in the valid prefix that truncate the log, and the last index that each keeps.
  var truncations: [(ordinal: UInt32, index: LogIndex)] = []

  init(header: SegmentHeader, fileBytes: Int) {
    self.header = header
    self.fileBytes = fileBytes
    end = SegmentEnd(after: header)
    digest = 0
  }

  /// Returns the end that the segment would have if frame `ordinal` were its last frame.
  /// Truncations in later frames of the valid prefix still apply to the result's index and terms.
  package func end(at ordinal: UInt32) -> SegmentEnd {
    precondition(ordinal <= end.ordinal, "ordinal is past the end of the valid prefix")
    var end = end
    end.termRuns = termRuns
    guard ordinal < end.ordinal else { return end }
    let frame = ordinal == 0 ? nil : frames[Int(ordinal) - 1]
    let last = batches.last { $0.ordinal <= ordinal }
    let index = last?.lastIndex ?? header.previousIndex
    return SegmentEnd(
      ordinal: ordinal, offset: frame?.end ?? Layout.segmentHeader, index: index,
      term: term(at: index), checksum: frame?.checksum ?? header.checksum,
      termRuns: termRuns.filter { $0.firstIndex <= index }, statistics: end.statistics)
  }

  /// Returns the term of `index`, which must be in this segment or immediately before it.
  func term(at index: LogIndex) -> Term {
    termRuns.last { $0.firstIndex <= index }?.term ?? header.previousTerm
  }

  /// Returns whether the valid prefix contains only sync markers after frame `ordinal`.
  func containsOnlyMarkers(after ordinal: UInt32) -> Bool {
    frames.dropFirst(Int(ordinal)).allSatisfy { $0.kind == .marker }
  }

  /// Whether a writer appended frames after the segment joined the log. Appended frames reference a
  /// manifest edit or a synced ordinal, whereas copied frames reference neither.
  var hasAppendedFrames: Bool { manifestEdit > 0 || highestDurableOrdinal > 0 }

  /// Returns the end that the segment would have if it kept only the entries before `index`.
  ///
  /// The result's offset is a frame boundary. If `index` is in the middle of a batch, the entire
  /// frame is kept, and the result's last index excludes the rest of that batch.
  func end(before index: LogIndex) -> SegmentEnd {
    guard index <= end.index else { return end(at: end.ordinal) }
    let last = batches.last { $0.firstIndex < index }
    return end(at: last?.ordinal ?? 0).clamped(before: index, previousTerm: header.previousTerm)
  }

  /// Returns the entries lost at a break. The loss is open-ended if unreadable frames may follow.
  func loss(at segmentBreak: SegmentBreak, durableThrough: UInt32) -> Loss {
    let mayHideMore =
      segmentBreak.resumesAt == nil
      && mayHaveUnreadableFrame(from: segmentBreak.offset + Layout.page)
    return Loss(
      first: segmentBreak.firstIndex,
      last: mayHideMore ? nil : segmentBreak.lastIndex(durableThrough: durableThrough))
  }

  /// Returns the entries lost by discarding the rest of the segment, starting at a break.
  func lossIfDiscarded(at segmentBreak: SegmentBreak, durableThrough: UInt32) -> Loss {
    let laterBreaks = breaks.filter { $0.offset > segmentBreak.offset && $0.shape != .zeros }
    var last = batchesAfterBreak.last { $0.offset > segmentBreak.offset }?.lastIndex ?? 0
    for current in [segmentBreak] + laterBreaks {
      guard let end = loss(at: current, durableThrough: durableThrough).last else {
        return Loss(first: segmentBreak.firstIndex)
      }
      last = max(last, end)
    }
    return Loss(first: segmentBreak.firstIndex, last: last)
  }

  /// Returns the truncated entries that reappear if the rest of the segment is discarded at a
  /// break. They reappear because the frame that truncated them is discarded.
  func restoredIfDiscarded(at segmentBreak: SegmentBreak) -> ClosedRange<LogIndex>? {
    if segmentBreak == breaks.first, let index = truncationAfterBreak, index < end.index {
      return index + 1...end.index
    }
    return segmentBreak.truncatedThrough.map {
      segmentBreak.firstIndex...max(segmentBreak.firstIndex, $0)
    }
  }

  /// Returns whether each readable batch of this segment has an identical batch in one of `others`
  /// that provides at least the same entries.
  ///
  /// Only the valid prefixes of `others` are searched unless `includingAfterBreaks` is true.
  func isContained(in others: [SegmentScan], includingAfterBreaks: Bool = false) -> Bool {
    var locations: [BatchIdentity: [BatchLocation]] = [:]
    for other in others {
      for batch in includingAfterBreaks ? other.readableBatches : other.batches {
        if let body = other.identity(of: batch) { locations[body, default: []].append(batch) }
      }
    }
    return readableBatches.allSatisfy { batch in
      guard let body = identity(of: batch) else { return false }
      return locations[body, default: []].contains {
        $0.firstIndex <= batch.firstIndex && $0.lastIndex >= batch.lastIndex
      }
    }
  }

  private func identity(of batch: BatchLocation) -> BatchIdentity? {
    for boundaries in [frames, framesAfterBreak] {
      let i = boundaries.partitioningIndex { $0.offset >= batch.offset }
      if i < boundaries.count, boundaries[i].offset == batch.offset { return boundaries[i].body }
    }
    return nil
  }

  package var indices: Range<LogIndex> { header.firstIndex..<end.index + 1 }

  /// The footer that seals this segment at `end`.
  package var footer: SegmentFooter {
    SegmentFooter(
      offset: end.offset, lastOrdinal: end.ordinal, lastChecksum: end.checksum,
      lastIndex: end.index, lastTerm: end.term, digest: digest, termRuns: termRuns,
      batches: batches)
  }
}

extension SegmentEnd {
  /// Returns this end restricted to the entries before `index`. `previousTerm` comes from the
  /// segment header and is used if no entry remains.
  func clamped(before index: LogIndex, previousTerm: Term) -> SegmentEnd {
    guard self.index >= index else { return self }
    var clamped = self
    clamped.index = index - 1
    clamped.termRuns.removeAll { $0.firstIndex >= index }
    clamped.term = clamped.termRuns.last?.term ?? previousTerm
    return clamped
  }
}

extension SegmentScan {
  /// Scans a segment file, starting at its first frame.
  ///
  /// - Parameters:
  ///   - file: The segment file.
  ///   - header: The segment's header.
  ///   - limit: The byte offset at which to stop, if the segment's end is known.
  ///   - capacity: The expected file size in bytes, if known.
  package static func scan(
    _ file: any StorageFile, header: SegmentHeader, limit: Int? = nil, capacity: Int? = nil
  ) throws(StorageError) -> SegmentScan {
    var scanner = try SegmentScanner(
      file, header: header, limit: limit, capacity: capacity)
    try scanner.run()
    return scanner.scan
  }
}

extension SegmentScan {
  /// Returns the scan that results from discarding the file's contents from `discardPoint` onward.
  /// `discardPoint` must be an element of `breaks`.
  func discardingTail(from discardPoint: SegmentBreak, of file: any StorageFile)
    throws(StorageError) -> SegmentScan
  {
    guard discardPoint == breaks.first else {
      var retained = try SegmentScan.scan(file, header: header, limit: discardPoint.offset)
      // Keep the original breaks before the discard point, but take their lost ranges from the
      // rescan. The original ranges reflect truncations in the discarded tail, which no longer
      // apply.
      let rescannedBreaks = Dictionary(
        retained.breaks.map { ($0.offset, $0) }, uniquingKeysWith: { $1 })
      retained.breaks = breaks.filter { $0.offset < discardPoint.offset }
      for i in retained.breaks.indices {
        let rescanned = rescannedBreaks[retained.breaks[i].offset]
        retained.breaks[i].lastIndex = rescanned?.lastIndex
        retained.breaks[i].possiblyTruncatedFrom =
          rescanned == nil ? header.firstIndex : rescanned?.possiblyTruncatedFrom
      }
      if let claim = discardPoint.claim {
        if claim.followsOrdinalGap, let last = retained.breaks.indices.last {
          retained.breaks[last].lastIndex = nil
          retained.breaks[last].possiblyTruncatedFrom = header.firstIndex
        }
        for i in retained.breaks.indices { retained.breaks[i].refine(with: claim) }
      }
      retained.highestDurableOrdinal = highestDurableOrdinal
      retained.manifestEdit = manifestEdit
      return retained
    }
    // Only the valid prefix remains, so a rescan is unnecessary.
    var retained = self
    retained.breaks = []
    retained.batchesAfterBreak = []
    retained.framesAfterBreak = []
    retained.truncationAfterBreak = nil
    return retained
  }

  /// Extends the valid prefix with frames appended since the last scan.
  ///
  /// The scan stops at the first invalid frame and leaves `breaks` empty, so its cost is
  /// proportional to the new data. If this method throws, the frames read before the error are
  /// kept.
  ///
  /// - Returns: Whether any new frames were found.
  package mutating func extend(_ file: any StorageFile) throws(StorageError) -> Bool {
    let previousOrdinal = end.ordinal
    let window = try FileWindow(file, windowBytes: 64 << 10)
    // Move the scan into the scanner and back to avoid copy-on-write of its arrays.
    let previous = self
    self = SegmentScan(header: previous.header, fileBytes: window.size)
    var scanner = SegmentScanner(window, resuming: consume previous)
    defer { self = scanner.scan }
    try scanner.run()
    return scanner.scan.end.ordinal > previousOrdinal
  }
}

extension [BatchLocation] {
  /// Returns the batches without the entries after `index`.
  func clamped(to index: LogIndex) -> [BatchLocation] {
    var kept = self
    kept.clamp(to: index)
    return kept
  }

  /// Removes the entries after `index`.
  mutating func clamp(to index: LogIndex) {
    while let last, last.lastIndex > index {
      if last.firstIndex > index {
        removeLast()
      } else {
        self[count - 1].lastIndex = index
      }
    }
  }
}
