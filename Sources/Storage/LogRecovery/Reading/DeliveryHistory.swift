import LogBuffers
import LogFormat
import LogIO

/// A compact record of the entries that a `LogTailer` has delivered, used to detect truncation.
///
/// The history records which segment each delivered entry came from. An entry that is no longer in
/// that segment was either truncated or copied to a new segment, for example by repacking. To tell
/// these cases apart, the history keeps fingerprints of the most recently delivered entries. They
/// include the time, so if the oldest one matches, the earlier entries are unchanged too.
/// Otherwise, the epochs of a standalone log show how far back the truncation went.
/// Entries that have been compacted are not checked.
struct DeliveryHistory {
  /// The range of entries delivered from one segment.
  ///
  /// Frames are immutable, so replacement entries are always in a later frame. An entry of this
  /// range is therefore unchanged if the log still reads it from a frame at or before `ordinal`.
  private struct SegmentCursor {
    let uid: UID
    let firstIndex: LogIndex
    var lastIndex: LogIndex
    /// The ordinal of the last frame read, or `UInt32.max` if the segment had already ended.
    var ordinal: UInt32
  }

  /// The fields that distinguish two entries with the same index.
  private struct Fingerprint: Equatable {
    let term: Term
    let time: LogTime
    let kind: EntryKind
    /// The checksum would not do, because it is the same for all records that end with their own.
    let payloadHash: Int

    init(_ entry: Entry) {
      (term, time) = (entry.term, entry.time)
      kind = entry.kind
      payloadHash = entry.payload.hashValue
    }
  }

  private static let fingerprintsMax = 1 << 14

  private var cursors: [SegmentCursor] = []
  /// The fingerprints of the most recently delivered entries, oldest first.
  private var fingerprints: [Fingerprint] = []

  /// The index of the last delivered entry, or `nil` if the history is empty.
  private var lastIndex: LogIndex? { cursors.last?.lastIndex }
  var isEmpty: Bool { cursors.isEmpty }

  /// Records delivered entries from one batch. A gap in the indexes resets the history.
  mutating func record(_ entries: [Entry], in view: LogView) {
    guard let first = entries.first, let last = entries.last else { return }
    if let lastIndex, first.index != lastIndex + 1 { self = DeliveryHistory() }
    fingerprints += entries.map(Fingerprint.init)
    if fingerprints.count > 2 * Self.fingerprintsMax {
      fingerprints.removeFirst(fingerprints.count - Self.fingerprintsMax)
    }
    advanceCursor(first.index...last.index, in: view)
  }

  private mutating func advanceCursor(_ range: ClosedRange<LogIndex>, in view: LogView) {
    let segment = view.segment(containing: range.upperBound)
    let ordinal = segment.ordinal(of: range.upperBound)
    if let last = cursors.indices.last, cursors[last].uid == segment.record.uid {
      cursors[last].lastIndex = range.upperBound
      cursors[last].ordinal = ordinal
    } else {
      cursors.append(
        SegmentCursor(
          uid: segment.record.uid, firstIndex: range.lowerBound, lastIndex: range.upperBound,
          ordinal: ordinal))
    }
  }

  /// Removes truncated entries from the history and returns the last delivered index that is still
  /// valid in `view`. Returns `nil` if there is no history to compare.
  ///
  /// The entries through `sameEpochIndex` have kept their epochs since the last call.
  mutating func reconcile(
    with view: LogView, sameEpochIndex: LogIndex, in directory: any StorageDirectory
  ) throws -> LogIndex? {
    // Compacted entries can no longer be compared.
    cursors.removeAll { $0.lastIndex < view.firstIndex }
    guard let last = lastIndex, let first = cursors.first?.firstIndex else {
      self = DeliveryHistory()
      return nil
    }
    var retained = max(first, view.firstIndex) - 1
    for cursor in cursors.reversed() {
      if let end = try self.lastRetainedIndex(cursor, in: view, directory) {
        retained = max(retained, end)
        break
      }
    }
    guard retained < last else { return last }
    // Fingerprints take precedence, because the rollback of a failed write starts no epoch.
    let unchanged = min(sameEpochIndex, view.lastIndex, last - LogIndex(fingerprints.count))
    let lastMatch = try lastMatchingIndex(
      after: max(retained, unchanged), through: min(last, view.lastIndex), in: view)
    truncateCursors(after: retained)
    if lastMatch > retained { addCursors(retained + 1...lastMatch, in: view) }
    fingerprints.removeLast(min(fingerprints.count, Int(last - lastMatch)))
    return lastMatch
  }

  /// Returns the last index in the cursor's range whose delivered entry is still in the cursor's
  /// segment, or `nil` if there is none.
  private mutating func lastRetainedIndex(
    _ cursor: SegmentCursor, in view: LogView, _ directory: any StorageDirectory
  ) throws -> LogIndex? {
    guard let segment = view.segments.first(where: { $0.record.uid == cursor.uid }) else {
      return nil
    }
    var retained = min(segment.lastIndex, cursor.lastIndex)
    if cursor.ordinal < .max {
      let batches = try segment.batches(in: directory)
      let firstUnread = batches.partitioningIndex { $0.ordinal > cursor.ordinal }
      guard firstUnread > batches.startIndex else { return nil }
      retained = min(retained, batches[firstUnread - 1].lastIndex)
      // An ended segment receives no more frames, so future checks need only its last index.
      if segment.record.end != nil, retained == cursor.lastIndex,
        let i = cursors.firstIndex(where: { $0.uid == cursor.uid })
      {
        cursors[i].ordinal = .max
      }
    }
    return retained < cursor.firstIndex ? nil : retained
  }

  /// Compares the entries after `retained` with their fingerprints, to recognize entries that moved
  /// to another segment. Returns the index before the first mismatch, `last` if all entries match,
  /// or `retained` if they cannot be compared.
  private func lastMatchingIndex(
    after retained: LogIndex, through last: LogIndex, in view: LogView
  ) throws -> LogIndex {
    guard let end = lastIndex else { return retained }
    let firstRecorded = end + 1 - LogIndex(fingerprints.count)
    let first = max(retained + 1, firstRecorded)
    guard first <= last else { return retained }
    var lastMatch = retained
    try view.replay(from: first, to: last) { entries in
      for entry in entries {
        guard entry.index == max(lastMatch + 1, first),
          Fingerprint(entry) == fingerprints[Int(entry.index - firstRecorded)]
        else {
          return false
        }
        lastMatch = entry.index
      }
      return true
    }
    return lastMatch
  }

  private mutating func truncateCursors(after index: LogIndex) {
    cursors.removeAll { $0.firstIndex > index }
    if let last = cursors.indices.last {
      cursors[last].lastIndex = min(cursors[last].lastIndex, index)
    }
  }

  /// Adds cursors for delivered entries that have moved to other segments.
  private mutating func addCursors(_ range: ClosedRange<LogIndex>, in view: LogView) {
    var next = range.lowerBound
    while next <= range.upperBound {
      let last = min(view.segment(containing: next).lastIndex, range.upperBound)
      advanceCursor(next...last, in: view)
      next = last + 1
    }
  }
}

extension LogView {
  /// Returns the segment that contains `index`, which must be in the log.
  fileprivate func segment(containing index: LogIndex) -> SegmentView {
    segments[segments.partitioningIndex { $0.lastIndex >= index }]
  }
}

extension LogView.SegmentView {
  /// Returns the ordinal of the frame that contains `index`, or `UInt32.max` if the segment has
  /// ended.
  fileprivate func ordinal(of index: LogIndex) -> UInt32 {
    guard record.end == nil, let batches else { return .max }
    return batches[batches.partitioningIndex { $0.lastIndex >= index }].ordinal
  }

  fileprivate func batches(in directory: any StorageDirectory) throws -> [BatchLocation] {
    if let batches { return batches }
    let file = try directory.open(record.fileName, .read)
    return try SegmentIndex.load(record, header: header, from: file).requireComplete()
  }
}
