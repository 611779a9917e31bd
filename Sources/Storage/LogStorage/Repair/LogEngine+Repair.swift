package import LogFormat
package import LogRecovery

/// A new segment that will replace a corrupt segment or sparse ones.
struct SegmentReplacement {
  enum Stage {
    /// The write of the new file is pending or in flight.
    case writing
    /// The file is synced and must be read back for verification.
    case written
    /// The file is verified and ready to be added to the manifest.
    case approved
  }

  /// The old segments, in log order.
  let replaced: [UID]
  let segment: RebuiltSegment
  var stage = Stage.writing
}

// Scrubs segments and replaces corrupt ones.
//
// The replacement file is written, read back and verified. A single manifest edit then substitutes
// it for the corrupt segment. That edit runs on the writer lane, so it cannot race with a
// truncation of the corrupt segment.
extension LogEngine {
  /// Returns the segment that contains `index`, or `nil` if the entry is compacted or not written
  /// yet.
  package func segment(containing index: LogIndex) -> SegmentRecord? {
    guard index >= manifest.firstIndex, index <= writtenIndex else { return nil }
    let segments = manifest.segments
    return segments[segments.partitioningIndex { ($0.end?.index ?? .max) >= index }]
  }

  // MARK: Scrubbing

  /// Returns a scrub that verifies a segment. Entries in `peerBatches` do not count as missing.
  ///
  /// Returns `nil` if the segment:
  /// - is active, and has unsynced writes or is already known to be corrupt;
  /// - has ended, and is waiting to be sealed or contains no live entries; or
  /// - is no longer part of the log.
  package func makeScrub(of uid: UID, with peerBatches: [StoredBatch] = []) -> SegmentScrub? {
    guard let (record, end, first) = scrubBounds(of: uid) else { return nil }
    return SegmentScrub(record, group: group, end: end, first: first, peerBatches: peerBatches)
  }

  /// Returns a scrub that verifies a segment and, if it is corrupt, tries to rebuild it. Entries
  /// that cannot be read locally are taken from `peerBatches`.
  ///
  /// Returns `nil` for the active segment and in the same cases as `makeScrub(of:with:)`.
  package mutating func makeRebuildingScrub(_ uid: UID, with peerBatches: [StoredBatch])
    -> SegmentScrub?
  {
    guard let (record, end, first) = scrubBounds(of: uid), uid != appender.record.uid else {
      return nil
    }
    let previousTerm = first == record.firstIndex ? record.previousTerm : manifest.previousTerm
    let header = allocator.makeHeader(
      purpose: .repaired, firstIndex: first, previousTerm: previousTerm, in: manifestWriter.state)
    return SegmentScrub(
      record, group: group, end: end, first: first, replacementHeader: header,
      peerBatches: peerBatches)
  }

  private func scrubBounds(
    of uid: UID
  ) -> (record: SegmentRecord, end: SegmentEnd, first: LogIndex)? {
    guard let record = manifest.segments.first(where: { $0.uid == uid }) else { return nil }
    // Skip compacted entries, because a rebuilt segment does not need to contain them.
    let first = max(record.firstIndex, manifest.firstIndex)
    if uid == appender.record.uid {
      return appender.isSynced && !appender.isCorrupt ? (record, appender.end, first) : nil
    }
    guard let end = record.end, manifest.needs(record),
      record.seal != nil || record.hasDiscardedTail || sealer.isFileMissing(uid)
    else { return nil }
    return (record, end, first)
  }

  /// Schedules dropping the ended segments that contribute no entries. A scrub cannot rebuild such
  /// a segment, so any damage in it would remain until the next compaction.
  ///
  /// Does nothing while the log must keep a segment that recovery replaced with a copy.
  package mutating func dropUnneededSegments() {
    let unneeded = manifest.segments.filter { !manifest.needs($0) }
    let hasAdvanced = appender.durableOrdinal > appender.record.durableThrough
    if hasAdvanced || !unneeded.contains(where: { $0.hasDiscardedTail && $0.endsWithoutEntries }) {
      manifestWriter.drop(unneeded)
    }
  }

  // MARK: Replacing

  /// Marks the active segment as corrupt. The log rolls as soon as a new segment is ready, because
  /// only an ended segment can be repaired.
  package mutating func markActiveSegmentCorrupt() { appender.markCorrupt() }

  /// Schedules writing the replacement for a corrupt segment.
  ///
  /// - Returns: `false` if another replacement is pending, or if the log would exceed its quota even
  ///   without the corrupt file.
  package mutating func writeReplacement(_ segment: RebuiltSegment, for corruptUID: UID) -> Bool {
    guard pendingReplacement == nil else { return false }
    // Count the corrupt file's space as free. Otherwise a log at its quota could be stuck, because
    // compaction may have to wait for this repair.
    let corrupt = manifest.segments.first { $0.uid == corruptUID }
    let freedBytes = corrupt.map { $0.seal?.size ?? $0.capacity } ?? 0
    guard segment.record.capacity - freedBytes <= max(remainingQuota, 0) else { return false }
    pendingReplacement = SegmentReplacement(replaced: [corruptUID], segment: segment)
    return true
  }

  /// Whether a replacement has been started and is neither committed nor discarded.
  package var isReplacing: Bool { pendingReplacement != nil }

  /// A scrub that verifies the replacement file, or `nil` if no file is awaiting verification.
  package var replacementScrub: SegmentScrub? {
    guard let replacement = pendingReplacement, case .written = replacement.stage else {
      return nil
    }
    let record = replacement.segment.record
    return SegmentScrub(
      record, group: group, fileName: replacement.segment.temporaryName, end: record.end!,
      first: record.firstIndex)
  }

  /// Marks the replacement as verified, which schedules the manifest edit that commits it.
  package mutating func approveReplacement() { pendingReplacement?.stage = .approved }

  /// Discards the pending replacement if it has this UID. A newer replacement is unaffected.
  mutating func discardReplacement(_ uid: UID) {
    if pendingReplacement?.segment.record.uid == uid { discardReplacement() }
  }

  /// Abandons the pending replacement, if any, and schedules the deletion of its file.
  package mutating func discardReplacement() {
    guard let replacement = pendingReplacement.take() else { return }
    cleaner.delete(temporaryFile: replacement.segment.temporaryName)
  }

  /// Returns the approved replacement if it is still valid.
  ///
  /// If an old segment has been truncated or dropped since it was rebuilt, this discards the
  /// replacement and returns `nil`.
  mutating func validateApprovedReplacement() -> SegmentReplacement? {
    guard let replacement = pendingReplacement, case .approved = replacement.stage else {
      return nil
    }
    guard containsSegments(replacement.replaced, endingAt: replacement.segment.record.end?.index)
    else {
      discardReplacement()
      return nil
    }
    return replacement
  }

  /// Returns whether all of these adjacent segments are still in the log, and still end at `index`.
  func containsSegments(_ uids: [UID], endingAt index: LogIndex?) -> Bool {
    let run = manifest.segments.drop { $0.uid != uids[0] }.prefix(uids.count)
    return run.map(\.uid) == uids && run.last?.end?.index == index
  }
}
