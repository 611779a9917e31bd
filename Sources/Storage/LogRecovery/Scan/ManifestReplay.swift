package import LogFormat

/// Builds a `ManifestState` from a sequence of edits in linear time.
///
/// The replay accepts the same edits and produces the same state as `ManifestState.apply` followed
/// by `validate`. However, the cost of an edit does not depend on the number of segments, so a
/// crafted manifest cannot make recovery take quadratic time.
package struct ManifestReplay {
  /// The state without its segments and dropped names.
  private var base: ManifestState
  /// Every segment ever added. `next` and `previous` link the current segments into a list.
  private var records: [SegmentRecord] = []
  private var next: [Int] = []
  private var previous: [Int] = []
  /// The position in `records` of each current segment.
  private var positions: [UID: Int] = [:]
  /// The names of the current segments.
  private var names: Set<SegmentName> = []
  /// The names of dropped segments whose deletion has not been recorded yet.
  private var droppedNames: Set<SegmentName> = []
  private var first = -1
  private var last = -1
  private var dropped: [SegmentName] = []
  /// For each deleted file, the length of `dropped` when the deletion was recorded. Earlier
  /// occurrences of that name in `dropped` are obsolete.
  private var deletedAt: [SegmentName: Int] = [:]
  /// The segments to revalidate because the current edit changed them or dropped their predecessor.
  private var touched: [Int] = []

  /// The null link.
  private static let none = -1

  package init(group: UID, incarnation: UID) {
    base = ManifestState(group: group, incarnation: incarnation)
  }

  /// The state after all edits applied so far.
  package var state: ManifestState {
    var state = base
    var i = first
    while i != Self.none {
      state.segments.append(records[i])
      i = next[i]
    }
    state.dropped = dropped.enumerated().filter { $0.offset >= deletedAt[$0.element] ?? 0 }
      .map(\.element)
    return state
  }

  /// Applies and validates an edit. If this method throws, discard the replay.
  package mutating func apply(_ edit: ManifestEdit) throws(FormatError) {
    touched = []
    for change in edit.changes { try apply(change) }
    try validate()
  }

  private mutating func apply(_ change: ManifestChange) throws(FormatError) {
    switch change {
    case .identity where first != Self.none:
      throw FormatError(.inconsistent, "manifest identity is set after initialization")
    case .identity, .opened, .logStart, .epochs, .snapshotSaved: try base.apply(change)
    case .closed(let uid, let ordinal):
      guard last != Self.none, records[last].uid == uid else {
        throw FormatError(.inconsistent, "close record does not refer to the last segment")
      }
      records[last].durableThrough = max(records[last].durableThrough, ordinal)
      base.isClosed = true
    case .added(let record): try add(record)
    case .ended(let uid, let end, let hasDiscardedTail):
      let i = try position(of: uid)
      try records[i].finish(at: end, hasDiscardedTail: hasDiscardedTail)
      touched.append(i)
    case .sealed(let uid, let seal):
      try records[try position(of: uid)].seal(as: seal)
    case .replaced(let uid, let record): try replace(try position(of: uid), by: record)
    case .dropped(let uid): remove(try position(of: uid), uid)
    case .droppedName(let name):
      guard !names.contains(name) else {
        throw FormatError(.inconsistent, "segment \(name) is listed as both current and dropped")
      }
      drop(name)
    case .deleted(let name):
      deletedAt[name] = dropped.count
      droppedNames.remove(name)
    }
  }

  private mutating func add(_ record: SegmentRecord) throws(FormatError) {
    guard last == Self.none || records[last].end?.index == record.previousIndex else {
      throw FormatError(
        .inconsistent, "segment \(record.fileName) is not contiguous with the previous segment")
    }
    try record.validate()
    guard positions[record.uid] == nil, !droppedNames.contains(record.name),
      names.insert(record.name).inserted
    else { throw record.duplicateError }
    let i = records.count
    records.append(record)
    previous.append(last)
    next.append(Self.none)
    positions[record.uid] = i
    if last == Self.none { first = i } else { next[last] = i }
    last = i
    touched.append(i)
  }

  private mutating func replace(_ i: Int, by record: SegmentRecord) throws(FormatError) {
    let old = records[i]
    try old.validate(replacement: record)
    guard positions[record.uid] == nil, !droppedNames.contains(record.name),
      names.insert(record.name).inserted
    else { throw record.duplicateError }
    positions[old.uid] = nil
    names.remove(old.name)
    drop(old.name)
    positions[record.uid] = i
    records[i] = record
    touched.append(i)
  }

  private mutating func remove(_ i: Int, _ uid: UID) {
    let (before, after) = (previous[i], next[i])
    if before == Self.none { first = after } else { next[before] = after }
    if after == Self.none { last = before } else { previous[after] = before }
    positions[uid] = nil
    names.remove(records[i].name)
    drop(records[i].name)
    // Mark the record as removed by linking it to itself.
    previous[i] = i
    if after != Self.none { touched.append(after) }
  }

  private mutating func drop(_ name: SegmentName) {
    dropped.append(name)
    droppedNames.insert(name)
  }

  private func position(of uid: UID) throws(FormatError) -> Int {
    guard let i = positions[uid] else {
      throw FormatError(.inconsistent, "segment \(uid) is not in the manifest")
    }
    return i
  }

  /// Runs the checks of `ManifestState.validate` on the touched segments and their successors.
  /// Earlier calls have validated the other segments.
  private func validate() throws(FormatError) {
    for i in touched where previous[i] != i {
      try validate(i)
      if next[i] != Self.none { try validateContinuity(next[i]) }
    }
    // Check the log-wide invariants on a reduced state that contains only the first segment.
    var reduced = base
    if first != Self.none { reduced.segments = [records[first]] }
    if first != last {
      guard records[first].end != nil else {
        throw FormatError(.inconsistent, "first segment has a successor but no recorded end")
      }
      // The first segment is also the last in the reduced state, so it must appear active.
      reduced.segments[0].end = nil
      guard records[last].end == nil else {
        throw FormatError(.inconsistent, "manifest has no active segment")
      }
    }
    try reduced.validate()
  }

  /// Validates a segment's end and its continuity with the previous segment.
  private func validate(_ i: Int) throws(FormatError) {
    try validateContinuity(i)
    guard let end = records[i].end else { return }
    try ManifestState.validate(end, of: records[i])
  }

  private func validateContinuity(_ i: Int) throws(FormatError) {
    guard previous[i] != Self.none else { return }
    let (before, segment) = (records[previous[i]], records[i])
    guard before.end?.index == segment.previousIndex else {
      throw FormatError(
        .inconsistent, "segment \(segment.fileName) is not contiguous with the previous segment")
    }
    guard segment.previousTerm >= before.end?.term ?? before.previousTerm else {
      throw FormatError(.inconsistent, "term decreases at the start of segment \(segment.fileName)")
    }
  }
}
