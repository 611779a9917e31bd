// What the engine does about a damaged segment: it says where its entries are, and puts another one in its place.
//
// What must always hold: the new file was read back before the log lets go of the old one; one edit does that, on the
// lane on which the log's end changes, so that the two hold the same.

package import LogFormat
import LogIO
package import LogRecovery

/// A segment that was made anew, on its way into the log.
struct Replacement {
  enum Stage {
    /// Its file waits to be written, or is being written.
    case writing
    /// It is to be read back.
    case written
    /// The next edit names it.
    case approved
  }

  let damaged: UID
  let segment: RebuiltSegment
  var stage = Stage.writing
}

extension LogEngine {
  /// The segment that holds an entry; nil for one that the log does not have.
  package func segment(with index: LogIndex) -> SegmentRecord? {
    guard index >= manifest.firstIndex, index <= writtenIndex else { return nil }
    let segments = manifest.segments
    return segments[segments.partitioningIndex { ($0.end?.index ?? .max) >= index }]
  }

  // MARK: Looking

  /// A look at all that is on the disk of a segment.
  ///
  /// - Returns: nil while it has a writer whose work is not synced, or waits for its footer, and for one that is not the
  ///   log's any more.
  package func examination(of uid: UID) -> SegmentScrub? {
    guard let (record, end, first) = place(of: uid) else { return nil }
    return SegmentScrub(record, group: group, end: end, first: first)
  }

  /// The same, to put it together anew with the help of what others have kept; nil for the one that is being written, too.
  package mutating func remaking(_ uid: UID, with spares: [StoredBatch]) -> SegmentScrub? {
    guard let (record, end, first) = place(of: uid), uid != appender.record.uid else { return nil }
    let previousTerm = first == record.firstIndex ? record.previousTerm : manifest.previousTerm
    let header = allocator.makeHeader(
      purpose: .healed, firstIndex: first, previousTerm: previousTerm, in: manifestWriter.state)
    return SegmentScrub(
      record, group: group, end: end, first: first, successor: header, spares: spares)
  }

  private func place(
    of uid: UID
  ) -> (record: SegmentRecord, end: SegmentEnd, first: LogIndex)? {
    guard let record = manifest.segments.first(where: { $0.uid == uid }) else { return nil }
    // What was compacted need not be there.
    let first = max(record.firstIndex, manifest.firstIndex)
    if uid == appender.record.uid {
      return appender.isSynced && !appender.isCorrupt ? (record, appender.end, first) : nil
    }
    guard let end = record.end, manifest.needs(record),
      record.seal != nil || record.isCut || sealer.isFileMissing(uid)
    else { return nil }
    return (record, end, first)
  }

  // MARK: Replacing

  /// Goes on in another segment as soon as there is one: the active one is damaged.
  package mutating func leaveActive() { appender.markCorrupt() }

  /// Has the file of a new segment written, for a damaged one; one at a time.
  ///
  /// - Returns: false if the log's cap has no room for both.
  package mutating func write(_ segment: RebuiltSegment, for damaged: UID) -> Bool {
    precondition(pendingReplacement == nil, "two segments are made anew at once")
    guard segment.record.capacity <= allowance else { return false }
    pendingReplacement = Replacement(damaged: damaged, segment: segment)
    return true
  }

  /// True from `write` until the manifest names it, or nothing comes of it.
  package var isReplacing: Bool { pendingReplacement != nil }

  /// A look at the new file, once it is written.
  package var secondLook: SegmentScrub? {
    guard let replacement = pendingReplacement, case .written = replacement.stage else {
      return nil
    }
    let record = replacement.segment.record
    return SegmentScrub(
      record, group: group, fileName: replacement.segment.temporaryName, end: record.end!,
      first: record.firstIndex)
  }

  /// The new file is what it should be: it takes the place of the damaged one.
  package mutating func approve() { pendingReplacement?.stage = .approved }

  /// The new file could not be written; another one may be wanted by now.
  mutating func discard(_ uid: UID) {
    if pendingReplacement?.segment.record.uid == uid { discard() }
  }

  /// It is not, or is not needed.
  package mutating func discard() {
    guard let replacement = pendingReplacement.take() else { return }
    cleaner.delete(temporaryFile: replacement.segment.temporaryName)
  }

  /// What the next edit says of it; nil if there is none. The log may have been cut off in the damaged one since, or have
  /// let go of it: then it is made anew once more.
  mutating func takeApproved() -> Replacement? {
    guard let replacement = pendingReplacement, case .approved = replacement.stage else {
      return nil
    }
    let old = manifest.segments.first { $0.uid == replacement.damaged }
    guard let end = old?.end, end.index == replacement.segment.record.end?.index else {
      discard()
      return nil
    }
    return replacement
  }
}
