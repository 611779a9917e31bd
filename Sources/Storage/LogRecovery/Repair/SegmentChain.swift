import LogFormat

/// A segment that a repair considers for inclusion in the log.
struct ChainLink {
  var header: SegmentHeader
  /// The actual file name, which may differ from the name that the header implies.
  var fileName: String
  /// The segment's manifest record, if it is listed.
  var record: SegmentRecord?
  /// Whether `record` is present and can be relied on. False if the manifest is corrupt or lost and
  /// is being rebuilt.
  var hasTrustedRecord = false
  /// The segment's frames, or `nil` if the file is missing or unusable.
  ///
  /// For an active segment with a trusted record, this excludes the tail that recovery would
  /// discard.
  var scan: SegmentScan?
  /// The readable batches of `scan`, without the entries that are known to have been replaced.
  var batches: [BatchLocation] = []
  /// Whether `scan` excludes a tail that recovery would discard.
  var hasDiscardedTail = false
  /// The segment's footer if it is valid, even if it does not match the frames.
  var footer: SegmentFooter?
  /// Whether the file is shorter than any writer would have left it. Set only if there is no footer
  /// and no trusted record of the file size.
  var isFileTruncated = false
  /// The ordinal through which the watermark file proves this segment durable.
  var syncedOrdinal: UInt32 = 0

  var firstIndex: LogIndex { header.firstIndex }

  /// The segment's position in this directory's creation order. It comes from the file name,
  /// because the header of a transferred segment has the peer's sequence number.
  var sequence: UInt64 { SegmentName(fileName)?.sequence ?? header.sequence }

  /// Whether the segment was started by the local writer or received from a peer, rather than
  /// copied by recovery or repair.
  var isOriginal: Bool { header.purpose == .roll || sequence != header.sequence }

  /// Whether the segment took the place of earlier ones without ending the log.
  var isReplacement: Bool { header.purpose.isReplacement && !isOriginal }

  /// Whether the file name matches the header. A segment received from a peer may have a different
  /// sequence number, but must have a footer.
  var hasExpectedName: Bool {
    header.fileName == fileName
      || SegmentName(fileName)?.firstIndex == header.firstIndex && footer != nil
  }

  /// Creates a placeholder from the name of a segment whose header is invalid.
  static func placeholder(_ name: SegmentName, group: UID) -> ChainLink {
    let header = SegmentHeader(
      purpose: .roll, group: group, uid: UID(high: 0, low: 0), salt: 0, sequence: name.sequence,
      firstIndex: max(name.firstIndex, 1), previousTerm: 0)
    return ChainLink(header: header, fileName: name.description)
  }

  /// Whether the segment has neither a scan nor a manifest record, so that nothing is known about
  /// it beyond its file name.
  var isPlaceholder: Bool { scan == nil && record == nil }

  /// Whether the file has a footer that matches its frames and digest.
  var isSealed: Bool {
    guard let scan, let footer else { return false }
    return scan.breaks.isEmpty && scan.end.offset == footer.offset
      && scan.end.ordinal == footer.lastOrdinal && scan.end.checksum == footer.lastChecksum
      && scan.end.index == footer.lastIndex && scan.digest == footer.digest
  }

  /// Whether the file never had frames, or is missing and is recorded as having no entries.
  var isEmpty: Bool {
    guard let scan else { return record?.end.map { $0.index < firstIndex } ?? false }
    return scan.end.ordinal == 0 && syncedOrdinal == 0
      && scan.breaks.allSatisfy { $0.shape == .zeros }
      && extent.last < firstIndex
  }

  /// Returns the break at which recovery would discard the tail if this were the active segment.
  func discardPoint(_ shutdown: BreakFacts.Shutdown) -> SegmentBreak? {
    scan?.breaks.first { !preventsOpen($0, shutdown) && $0.shape != .zeros }
  }

  /// The highest ordinal known to have been synced.
  private var durableOrdinal: UInt32 {
    max(record?.durableThrough ?? 0, scan?.durableOrdinal ?? 0, syncedOrdinal)
  }

  private func preventsOpen(_ segmentBreak: SegmentBreak, _ shutdown: BreakFacts.Shutdown) -> Bool {
    let facts = BreakFacts(
      shape: segmentBreak.shape, later: segmentBreak.later,
      durableOrdinal: segmentBreak.ordinal <= durableOrdinal ? .atOrBelow : .above,
      segment: .active, shutdown: shutdown,
      mayHaveUnreadableProof: scan?.mayHaveUnreadableProof(for: segmentBreak) == true)
    return Verdict.decide(.segmentBreak(facts)).preventsOpen
  }

  /// Returns the last index that can be read without crossing any damage. This is normally the end
  /// of the valid prefix. It can be lower if a truncation is recorded at or after the first break.
  func validPrefixEnd(isLast: Bool, _ shutdown: BreakFacts.Shutdown) -> LogIndex {
    guard let scan else { return header.previousIndex }
    // Recovery discards the frames after a torn write, so their truncations do not apply.
    if isLast, let first = scan.breaks.first, !preventsOpen(first, shutdown) {
      return scan.end.index
    }
    return max(header.previousIndex, min(scan.end.index, scan.truncationAfterBreak ?? .max))
  }

  /// Returns whether the entries through `last` are known to be on disk and not only in the page
  /// cache.
  ///
  /// Syncing again would prove nothing, because a sync can report success after an earlier failed
  /// sync lost the data.
  func isDurable(through last: LogIndex, next: ChainLink?) -> Bool {
    guard let scan else { return false }
    if record?.end != nil && hasTrustedRecord || isSealed { return true }
    // A segment is synced before its successor is created, unless an interrupted repair created the
    // successor.
    if let next, next.header.purpose != .rebuilt { return true }
    return scan.end(before: last + 1).ordinal <= max(durableOrdinal, scan.highestDurableOrdinal)
  }

  /// Returns whether this can be the active segment, either as it is or after normal recovery.
  func canStayActive(_ shutdown: BreakFacts.Shutdown) -> Bool {
    guard let scan, footer == nil else { return false }
    guard let first = scan.breaks.first else { return true }
    return !preventsOpen(first, shutdown) && (hasTrustedRecord || first.shape == .zeros)
  }

  /// The last index that the segment is known to have contained, and the last index that is still
  /// readable. Entries before `readable` may be damaged.
  var extent: (last: LogIndex, readable: LogIndex) {
    let previous = header.previousIndex
    guard let scan else { return (record?.end?.index ?? previous, previous) }
    let prefixEnd = min(scan.end.index, scan.truncationAfterBreak ?? .max)
    let readable = max(previous, prefixEnd, scan.batchesAfterBreak.last?.lastIndex ?? 0)
    if hasTrustedRecord, let end = record?.end { return (end.index, min(readable, end.index)) }
    if let footer { return (max(footer.lastIndex, previous), readable) }
    // Each break proves that the log reached a certain index. If the broken frame records a
    // truncation and no valid frame follows, the truncation may never have taken effect, so count
    // the entries that it would have removed.
    let breakEnds = scan.breaks.filter { $0.shape != .zeros }.map {
      max($0.lastIndex ?? $0.firstIndex - 1, $0.resumesAt == nil ? $0.truncatedThrough ?? 0 : 0)
    }
    return (max(readable, breakEnds.max() ?? 0, record?.end?.index ?? 0), readable)
  }

  /// Returns whether the segment may have contained entries after `extent.last`.
  ///
  /// This is the case if the file is missing or ends in damage, and no later frame, footer or
  /// manifest record bounds the loss.
  func isOpenEnded(_ shutdown: BreakFacts.Shutdown) -> Bool {
    guard record?.end == nil, footer == nil else { return false }
    guard let scan else { return true }
    if isFileTruncated { return true }
    let lossyBreaks =
      hasTrustedRecord
      ? Array(scan.breaks.prefix { preventsOpen($0, shutdown) })
      : scan.breaks.filter { $0.shape != .zeros || preventsOpen($0, shutdown) }
    return lossyBreaks.contains { scan.loss(at: $0, durableThrough: durableOrdinal).isOpenEnded }
  }

  /// Throws if a read error affects entries that `accepted` does not cover, because those entries
  /// may still be intact.
  ///
  /// Read errors in free space or in a tail that recovery would discard are ignored.
  func requireNoReadErrors(path: String, unless accepted: [Loss]) throws(LogError) {
    for segmentBreak in scan?.breaks ?? [] where segmentBreak.shape != .zeros {
      guard let scan, let sector = scan.firstUnreadableRange(at: segmentBreak) else { continue }
      let loss = scan.loss(at: segmentBreak, durableThrough: durableOrdinal)
      if loss.isEmpty || accepted.cover([loss]) { continue }
      throw RepairPlan.readError(
        sector, of: fileName, path: path, loss.description, loss: loss)
    }
  }

  /// Returns the subranges of `range` that cannot be read from this segment.
  func missingRanges(
    in range: ClosedRange<LogIndex>, isLast: Bool, _ shutdown: BreakFacts.Shutdown
  ) -> [ClosedRange<LogIndex>] {
    guard let scan else { return [range] }
    var batches = batches
    if isLast, let tailStart = discardPoint(shutdown) {
      if scan.breaks.first == tailStart { batches = scan.batches }
      batches = batches.clamped(to: tailStart.firstIndex - 1)
    }
    var missing: [ClosedRange<LogIndex>] = []
    var next = range.lowerBound
    for batch in batches where batch.lastIndex >= next && next <= range.upperBound {
      if batch.firstIndex > range.upperBound { break }
      if batch.firstIndex > next { missing.append(next...batch.firstIndex - 1) }
      next = batch.lastIndex + 1
    }
    if next <= range.upperBound { missing.append(next...range.upperBound) }
    return missing
  }
}

/// Arranges segments into one log and selects the contiguous range of entries that a repair can
/// keep.
///
/// Every entry known to have existed is either in the selected range or reported as lost, unless it
/// was compacted or a later segment truncated it. This type performs no I/O.
struct SegmentChain {
  /// The range of entries that the repaired log keeps.
  struct Selection: Equatable {
    var first: LogIndex
    /// The last index to keep, or `first - 1` if no entries remain.
    var last: LogIndex
    var losses: [Loss]
  }

  /// The segments in log order. Each provides the entries up to the start of the next segment.
  private(set) var links: [ChainLink] = []
  /// Segments that do not belong to the log or were replaced by later segments.
  private(set) var excluded: [ChainLink] = []
  private(set) var reasons: [String] = []
  /// The kind of shutdown, which determines how a break in the last segment is interpreted.
  let shutdown: BreakFacts.Shutdown
  /// Entries that exist in a replaced segment but are missing from its copy.
  private var uncopied: [ClosedRange<LogIndex>] = []
  /// Segments that were never added to the chain and may contain the only copy of some entries.
  private var orphans: [ChainLink] = []
  /// The first indexes of segments that have an invalid header and overlap the chain.
  private var overlappingPlaceholderStarts: [LogIndex] = []

  init(shutdown: BreakFacts.Shutdown) { self.shutdown = shutdown }

  /// Adds the next segment in creation order.
  ///
  /// A segment normally replaces the entries that it overlaps, because an overlap results from a
  /// truncation or from a copy made by recovery.
  mutating func add(_ link: ChainLink) {
    let lastIndex = links.last?.extent.last
    if link.isPlaceholder, let lastIndex, link.firstIndex <= lastIndex {
      // There is no proof that this segment replaced the readable entries, so keep them.
      reasons.append(
        "\(link.fileName) has an invalid header, so it does not replace the entries it overlaps")
      excluded.append(link)
      overlappingPlaceholderStarts.append(link.firstIndex)
      return
    }
    if link.isEmpty, let lastIndex, link.firstIndex <= lastIndex, !link.hasTrustedRecord {
      // Exclude the empty segment and keep the entries that it overlaps. If a truncation created
      // the segment, this undoes the truncation. No entries are lost, because none were appended
      // after it.
      reasons.append("\(link.fileName) is empty, so it does not replace the entries it overlaps")
      excluded.append(link)
      return
    }
    if link.record == nil, !link.isOriginal, link.syncedOrdinal == 0, let scan = link.scan,
      !scan.hasAppendedFrames, link.isSealed || !link.isReplacement,
      scan.isContained(in: links.compactMap(\.scan), includingAfterBreaks: true), !links.isEmpty
    {
      // This includes segments created by an interrupted repair. A damaged replacement may have
      // held the only copy of its unreadable entries.
      reasons.append("\(link.fileName) is a redundant copy of entries in other segments")
      excluded.append(link)
      return
    }
    if link.isReplacement {
      return insert(link, through: link.footer?.lastIndex ?? link.extent.last)
    }
    while let last = links.last, last.firstIndex >= link.firstIndex {
      recordUncopiedEntries(last, replacedBy: link)
      excluded.append(links.removeLast())
    }
    if let last = links.last, last.extent.last >= link.firstIndex {
      recordUncopiedEntries(last, replacedBy: link)
    }
    links.append(link)
  }

  /// Inserts a repaired or repacked segment in the middle of the log, keeping the later segments.
  private mutating func insert(_ link: ChainLink, through last: LogIndex) {
    let start = links.partitioningIndex { $0.firstIndex >= link.firstIndex }
    let end = links.partitioningIndex { $0.firstIndex > max(last, link.firstIndex) }
    excluded += links[start..<end]
    links.replaceSubrange(start..<end, with: [link])
  }

  /// Excludes a segment from the log but still considers its entries when computing losses.
  mutating func addOrphan(_ link: ChainLink) {
    excluded.append(link)
    orphans.append(link)
  }

  /// If `new` is a copy that ends before its source `old`, adds the remaining entries of `old` to
  /// `uncopied`.
  ///
  /// Nothing is added if a trusted manifest lists `new`, if `new` is not a copy, or if `new`
  /// contains a truncation. In those cases, the entries are assumed to have been removed
  /// deliberately.
  private mutating func recordUncopiedEntries(_ old: ChainLink, replacedBy new: ChainLink) {
    guard !new.hasTrustedRecord, !new.isOriginal else { return }
    if let scan = new.scan, scan.containsTruncation { return }
    let isAppendedTo = new.scan?.hasAppendedFrames == true
    // If a writer appended to the copy, the copy was complete. In that case, any entries after
    // the source's valid prefix were left out deliberately, so do not count them as missing.
    let end = isAppendedTo ? old.scan?.end.index ?? 0 : old.extent.readable
    if end > new.extent.last { uncopied.append(new.extent.last + 1...end) }
  }

  /// Returns the indexes, from `start` onward, that `links[i]` should provide.
  private func indexRange(_ i: Int, from start: LogIndex) -> ClosedRange<LogIndex>? {
    let lower = max(links[i].firstIndex, start)
    let upper = i + 1 < links.count ? links[i + 1].firstIndex - 1 : links[i].extent.last
    return lower <= upper ? lower...upper : nil
  }

  /// Returns the missing or damaged ranges from `start` onward, and the last index known to have
  /// existed.
  private func missingRanges(
    from start: LogIndex
  ) -> (ranges: [ClosedRange<LogIndex>], last: LogIndex) {
    var ranges: [ClosedRange<LogIndex>] = []
    if let first = links.first?.firstIndex, first > start { ranges.append(start...first - 1) }
    for (i, link) in links.enumerated() {
      if i > 0, let index = Self.staleLastIndex(links[i - 1], before: link), index >= start {
        ranges.append(index...index)
      }
      guard let span = indexRange(i, from: start) else { continue }
      ranges += link.missingRanges(in: span, isLast: i == links.count - 1, shutdown)
    }
    var last = max(start - 1, links.last.map { max($0.extent.last, $0.firstIndex - 1) } ?? 0)
    if let lastUncopied = uncopied.map(\.upperBound).max(), lastUncopied > last {
      ranges.append(last + 1...lastUncopied)
      last = lastUncopied
    }
    return (Self.merged(ranges), last)
  }

  /// Returns the index just before `next` if `link` contains a stale entry at that index.
  ///
  /// The entry is stale if its term differs from the previous term in the header of `next`. In that
  /// case, a frame that is now lost must have replaced the entry. A copy may record an estimate,
  /// which is only a lower bound.
  private static func staleLastIndex(_ link: ChainLink, before next: ChainLink) -> LogIndex? {
    let index = next.firstIndex - 1
    guard !link.hasTrustedRecord, let scan = link.scan,
      index >= link.firstIndex, index <= scan.end.index
    else { return nil }
    let (stored, recorded) = (scan.term(at: index), next.header.previousTerm)
    return stored < recorded || stored > recorded && next.isOriginal ? index : nil
  }

  /// Whether the log may have contained entries after the last known index.
  private var isOpenEnded: Bool {
    guard let link = links.last else { return false }
    if link.isOpenEnded(shutdown) { return true }
    // A segment is sealed only after its successor exists. A footer on the last segment therefore
    // means that the successor is missing, unless the successor is among the excluded segments or a
    // trusted manifest lists this segment.
    return link.footer != nil && !link.hasTrustedRecord
      && !excluded.contains { $0.sequence > link.sequence }
  }

  /// Selects the entries to keep from `start` onward and computes the losses.
  ///
  /// Damage at either end of the log is always trimmed. `keep` applies only to damage with readable
  /// entries on both sides. If `isCompacted` is true, entries before `start` are known to have been
  /// compacted and do not count as lost.
  func select(
    _ keep: RepairPlan.Keep, from start: LogIndex, isCompacted: Bool
  ) -> Selection {
    var (damage, last) = missingRanges(from: start)
    var losses = orphans.flatMap { rangesOutsideLog($0, start, last, isCompacted: isCompacted) }
      .map(Loss.init)
    var first = start
    if isOpenEnded { losses.append(Loss(first: last + 1)) }
    losses += overlappingPlaceholderStarts.map { Loss(first: isCompacted ? max($0, start) : $0) }
    if let range = damage.first, range.lowerBound <= first {
      losses.append(Loss(range))
      first = range.upperBound + 1
      damage.removeFirst()
    }
    if let range = damage.last, range.upperBound >= last {
      losses.append(Loss(range))
      last = range.lowerBound - 1
      damage.removeLast()
    }
    switch keep {
    case .before:
      if let range = damage.first {
        losses.append(Loss(range.lowerBound...last))
        last = range.lowerBound - 1
      }
    case .after:
      if let range = damage.last {
        losses.append(Loss(first...range.upperBound))
        first = range.upperBound + 1
      }
    }
    return Selection(first: first, last: last, losses: Loss.merged(losses))
  }

  /// Returns the entries of an orphan that are outside the log's range and were neither compacted
  /// nor truncated by a later segment.
  private func rangesOutsideLog(
    _ link: ChainLink, _ start: LogIndex, _ last: LogIndex, isCompacted: Bool
  ) -> [ClosedRange<LogIndex>] {
    let later = links.filter { $0.sequence > link.sequence && !$0.isReplacement }.map(\.firstIndex)
    let (lower, upper) = (link.firstIndex, min(link.extent.readable, (later.min() ?? .max) - 1))
    guard lower <= upper else { return [] }
    var ranges: [ClosedRange<LogIndex>] = []
    if !isCompacted, lower < start { ranges.append(lower...min(upper, start - 1)) }
    if upper > last { ranges.append(max(lower, last + 1)...upper) }
    return ranges
  }

  private static func merged(_ ranges: [ClosedRange<LogIndex>]) -> [ClosedRange<LogIndex>] {
    Loss.merged(ranges.map(Loss.init)).map { $0.first...$0.last! }
  }
}
