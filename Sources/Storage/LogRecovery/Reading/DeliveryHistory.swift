import LogBuffers
import LogFormat

/// Fingerprints of the entries that a `LogTailer` has delivered.
///
/// They reveal the replacements that the epochs of a `LogView` do not: those on a cluster member,
/// and the rollback of a failed write. A fingerprint includes the term and the time, so if one
/// matches, the earlier entries are unchanged too.
struct DeliveryHistory {
  private struct Fingerprint: Equatable {
    let index: LogIndex
    let term: Term
    let time: LogTime
    let kind: EntryKind
    /// The checksum would not do, because it is the same for all records that end with their own.
    let payloadHash: Int

    init(_ entry: Entry) {
      (index, term, time, kind) = (entry.index, entry.term, entry.time, entry.kind)
      payloadHash = entry.payload.hashValue
    }
  }

  private static let recentCount = 1 << 14

  /// Covers the first entry, all recent ones, and ever fewer of the older ones, in index order.
  private var fingerprints: [Fingerprint] = []
  /// The start of the log at the last comparison. No later truncation can reach before it.
  var firstIndex = LogIndex.max

  var isEmpty: Bool { fingerprints.isEmpty }

  mutating func record(_ entries: [Entry]) {
    fingerprints += entries.map(Fingerprint.init)
    guard fingerprints.count > 2 * Self.recentCount else { return }
    let older = fingerprints.count - Self.recentCount
    fingerprints =
      stride(from: 0, to: older, by: 2).map { fingerprints[$0] } + fingerprints[older...]
  }

  /// Records the entry before the first delivered one, and all earlier ones that a new leader can
  /// replace. A consumer that resumes has those already.
  mutating func recordStart(at index: LogIndex, of view: LogView) throws {
    var start = DeliveryHistory()
    try view.read(
      from: min(index - 1, view.commitHint ?? .max), to: index - 1, onDamage: { _ in }
    ) { entries, _ in
      start.record(entries)
      return true
    }
    if start.fingerprints.last?.index == index - 1 { fingerprints = start.fingerprints }
  }

  /// Returns the last index, up to `limit`, through which `view` has the delivered entries, and
  /// forgets the later ones.
  ///
  /// If `isTrusted`, the entries that cannot be compared count as unchanged. Otherwise only a
  /// matching entry proves anything, and the result is `nil` if compaction has removed the proof.
  mutating func reconcile(with view: LogView, through limit: LogIndex, isTrusted: Bool) throws
    -> LogIndex?
  {
    let count = fingerprints.partitioningIndex { $0.index > limit }
    // An exponential search from the end for the first mismatch, which normally takes one probe.
    var (low, high) = (0, count)
    while low < high {
      let probe = max((low + high) / 2, 2 * high - count - 1)
      let expected = fingerprints[probe]
      var isUnchanged = expected.index < view.firstIndex
      // This also throws if a lost frame may have replaced the entry.
      try view.replay(from: expected.index, to: expected.index) {
        isUnchanged = Fingerprint($0[0]) == expected
        return false
      }
      if isUnchanged { low = probe + 1 } else { high = probe }
    }
    let lastMatch = low > 0 ? fingerprints[low - 1].index : nil
    // On a member, an entry with the term of the last compacted one is committed (Raft paper 5.3).
    let isTrusted =
      isTrusted
      || view.commitHint != nil && lastMatch ?? .max < view.firstIndex
        && fingerprints[low - 1].term == view.state.previousTerm
    guard isTrusted || lastMatch ?? .max >= view.firstIndex else { return nil }
    let start = min(firstIndex, view.firstIndex)
    guard isTrusted || !isEmpty || limit < start else { return nil }
    firstIndex = view.firstIndex
    guard let first = fingerprints.first?.index else { return limit }
    fingerprints.removeSubrange(low...)
    if isTrusted { return low == count ? limit : lastMatch ?? first - 1 }
    return lastMatch ?? min(limit, first - 1, start - 1)
  }
}
