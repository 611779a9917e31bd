/// The point at which the log's entries end in a segment.
package struct SegmentEnd: Hashable, Sendable {
  /// The ordinal of the last frame that belongs to the log, or 0 if there is none.
  package var ordinal: UInt32
  /// The file offset just past the last frame, including its padding.
  package var offset: Int
  /// The last log index in the segment, or the segment's first index minus 1 if it is empty.
  package var index: LogIndex
  /// The term at `index`.
  package var term: Term
  /// The checksum of the last frame, or of the segment header if there are no frames.
  package var checksum: UInt32
  /// The terms of the segment's entries, stored here so that term lookups need not read the file.
  package var termRuns: [TermRun]
  package var statistics: SegmentStatistics

  package init(
    ordinal: UInt32, offset: Int, index: LogIndex, term: Term, checksum: UInt32,
    termRuns: [TermRun], statistics: SegmentStatistics = SegmentStatistics()
  ) {
    self.ordinal = ordinal
    self.offset = offset
    self.index = index
    self.term = term
    self.checksum = checksum
    self.termRuns = termRuns
    self.statistics = statistics
  }

  /// Creates the end of a segment that has no frames.
  package init(after header: SegmentHeader) {
    self.init(
      ordinal: 0, offset: Layout.segmentHeader, index: header.previousIndex,
      term: header.previousTerm, checksum: header.checksum, termRuns: [])
  }
}

/// The size and digest of a sealed, immutable segment file.
package struct SegmentSeal: Hashable, Sendable {
  /// The file size in bytes, including the footer.
  package var size: Int
  /// The CRC32C of all bytes before the footer.
  package var digest: UInt32

  package init(size: Int, digest: UInt32) {
    self.size = size
    self.digest = digest
  }
}

/// The original header fields of a segment received from another node.
///
/// A transferred segment is stored unmodified under a new file name, so these header fields differ
/// from the ones in its local `SegmentRecord`.
package struct SegmentOrigin: Hashable, Sendable {
  /// The segment's sequence number on the node that created it.
  package var sequence: UInt64
  package var purpose: SegmentPurpose
}

/// The manifest's description of a segment.
package struct SegmentRecord: Hashable, Sendable {
  package var uid: UID
  /// The local sequence number, which reflects creation order and appears in the file name.
  package var sequence: UInt64
  package var salt: UInt64
  package var firstIndex: LogIndex
  package var previousTerm: Term
  /// The checksum of the segment header. `header(group:)` uses this checksum and the other fields
  /// of the record to reconstruct the header, for example if the one in the file is corrupt.
  package var headerChecksum: UInt32
  package var purpose: SegmentPurpose
  /// The original header fields if `purpose` is `transferred`, otherwise `nil`.
  package var origin: SegmentOrigin?
  /// The file size in bytes, including preallocated space, when the segment was added to the log.
  /// Until the segment is sealed, a crash cannot leave the file shorter than this.
  package var capacity: Int
  /// The ordinal of the last frame that the manifest records as durable, or 0 if it records none.
  /// Later frames may be durable too.
  package var durableThrough: UInt32
  /// The end of the log's entries in this segment, or `nil` for the active segment.
  package var end: SegmentEnd?
  /// The size and digest of the sealed file, or `nil` if the manifest does not record it as sealed.
  package var seal: SegmentSeal?
  /// Whether recovery excluded the data after `end` from the log following an unclean shutdown.
  /// That data remains in the file for diagnosis, and the segment is never sealed or transferred.
  package var hasDiscardedTail: Bool

  /// Reconstructs the header that the segment file is expected to have.
  package func header(group: UID) -> SegmentHeader {
    var header = SegmentHeader(
      purpose: origin?.purpose ?? purpose, group: group, uid: uid, salt: salt,
      sequence: origin?.sequence ?? sequence, firstIndex: firstIndex, previousTerm: previousTerm)
    // Use the recorded checksum, because the first frame stores that value as `previousChecksum`. A
    // recomputed checksum would differ if a newer minor version added header fields.
    header.checksum = headerChecksum
    return header
  }

  package var name: SegmentName { SegmentName(sequence: sequence, firstIndex: firstIndex) }
  package var fileName: String { name.description }
  package var previousIndex: LogIndex { firstIndex - 1 }

  /// Whether the segment is no longer active and contributes no entries to the log.
  package var endsWithoutEntries: Bool {
    // Inlining this into `filter` crashes the optimizer of Swift 6.3.1 (CopyPropagation).
    @inline(never) get { end?.index == previousIndex }
  }
}

extension SegmentRecord {
  /// Creates the record for a segment that is being added to the log.
  ///
  /// - Parameters:
  ///   - header: The header of the segment file.
  ///   - localSequence: The sequence number in the file name, or `nil` to use the header's. A value
  ///     that differs from the header's identifies a segment received from another node.
  ///   - capacity: The file size in bytes.
  ///   - durableThrough: The ordinal of the last durable frame.
  package init(
    header: SegmentHeader, localSequence: UInt64? = nil, capacity: Int, durableThrough: UInt32 = 0
  ) {
    uid = header.uid
    sequence = localSequence ?? header.sequence
    salt = header.salt
    firstIndex = header.firstIndex
    previousTerm = header.previousTerm
    headerChecksum = header.checksum
    let isLocal = sequence == header.sequence
    purpose = isLocal ? header.purpose : .transferred
    origin =
      isLocal ? nil : SegmentOrigin(sequence: header.sequence, purpose: header.purpose)
    self.capacity = capacity
    self.durableThrough = durableThrough
    end = nil
    seal = nil
    hasDiscardedTail = false
  }

  /// Records the end of the segment. Leaves the record unchanged on error.
  package mutating func finish(at end: SegmentEnd, hasDiscardedTail: Bool) throws(FormatError) {
    guard end.index >= previousIndex else {
      throw FormatError(.inconsistent, "segment \(fileName) ends before it begins")
    }
    var ended = self
    ended.end = end
    ended.hasDiscardedTail = self.hasDiscardedTail || hasDiscardedTail
    ended.durableThrough = max(durableThrough, end.ordinal)
    try ended.validate()
    self = ended
  }

  /// Records that the segment is sealed. Leaves the record unchanged on error.
  package mutating func seal(as seal: SegmentSeal) throws(FormatError) {
    var sealed = self
    sealed.seal = seal
    try sealed.validate()
    self = sealed
  }

  /// Throws unless `record` can replace this segment. The replacement must be sealed, end at the
  /// same index and term, and start no earlier unless it is repacked.
  package func validate(replacement record: SegmentRecord) throws(FormatError) {
    try record.validate()
    guard let end, record.seal != nil, record.end?.index == end.index, record.end?.term == end.term,
      record.firstIndex >= firstIndex || record.purpose == .repacked
    else {
      throw FormatError(
        .inconsistent, "segment \(record.fileName) is not a valid replacement for \(fileName)")
    }
  }

  /// Throws if the record's fields are inconsistent.
  package func validate() throws(FormatError) {
    guard end != nil || (!hasDiscardedTail && seal == nil) else {
      throw FormatError(
        .inconsistent, "segment \(fileName) has a seal or a discarded tail but no recorded end")
    }
    guard !hasDiscardedTail || seal == nil else {
      throw FormatError(.inconsistent, "segment \(fileName) has both a seal and a discarded tail")
    }
    guard (purpose == .transferred) == (origin != nil) else {
      throw FormatError(.inconsistent, "origin of segment \(fileName) does not match its purpose")
    }
  }

  package var duplicateError: FormatError {
    FormatError(.inconsistent, "segment \(fileName) has a duplicate name or UID")
  }
}

/// Identifies one run of a node. A new boot starts each time its log is opened for writing.
public struct Boot: Hashable, Sendable {
  /// The sequence number of the boot within its data directory.
  public var counter: UInt64
  /// A random value that distinguishes boots with the same counter, which can occur if the data
  /// directory is copied or restored from a backup.
  public var random: UInt64

  /// Creates a boot identifier.
  public init(counter: UInt64, random: UInt64) {
    self.counter = counter
    self.random = random
  }

  /// The number of recent boots that the manifest retains: 16.
  public static let historyMax = 16
}

/// The segments and metadata of a log, obtained by applying the manifest's edits in order.
///
/// Invariant: After each complete edit, the segments are contiguous and in log order, and only the
/// last segment has no recorded end. `apply(_:)` and `validate()` enforce this together.
package struct ManifestState: Hashable, Sendable {
  package var group: UID
  package var incarnation: UID
  /// The first index of the log. Earlier entries have been compacted.
  package var firstIndex: LogIndex = 1
  /// The term of the entry at `firstIndex - 1`.
  package var previousTerm: Term = 0
  package var segments: [SegmentRecord] = []
  /// Files that are no longer part of the log and may be deleted at any time.
  package var dropped: [SegmentName] = []
  /// The most recent boots, oldest first.
  package var boots: [Boot] = []
  /// Whether the most recent boot ended with a clean close.
  package var isClosed = false
  /// The epochs of a standalone log, except those that start in frames of the active segment after
  /// its `durableThrough`. A cluster's epochs are in its entries and snapshots.
  package var epochs = EpochHistory()
  /// Whether a standalone log has ever saved a snapshot, so that its trimmed entries need one.
  package var hasSavedSnapshot = false

  package init(group: UID, incarnation: UID) {
    self.group = group
    self.incarnation = incarnation
  }

  package var previousIndex: LogIndex { firstIndex - 1 }
  package var active: SegmentRecord? { segments.last }

  /// Returns whether the segment is active or contains entries that have not been compacted.
  package func needs(_ record: SegmentRecord) -> Bool {
    record.end.map { $0.index >= max(record.firstIndex, firstIndex) } ?? true
  }

  /// Returns a random UID that no segment in `segments` uses. The check for duplicates is needed
  /// because `generator` may have the same seed as the generator that produced the existing UIDs.
  package func freshUID(using generator: inout some RandomNumberGenerator) -> UID {
    UID(using: &generator) { uid in segments.contains { $0.uid == uid } }
  }

  /// Applies a change, or throws if it conflicts with the current state.
  package mutating func apply(_ change: ManifestChange) throws(FormatError) {
    switch change {
    case .identity(let group, let incarnation):
      guard segments.isEmpty, boots.isEmpty else {
        throw FormatError(.inconsistent, "manifest identity is set after initialization")
      }
      self.group = group
      self.incarnation = incarnation
    case .opened(let boot):
      boots.append(boot)
      if boots.count > Boot.historyMax { boots.removeFirst(boots.count - Boot.historyMax) }
      isClosed = false
    case .closed(let uid, let ordinal):
      guard let last = segments.indices.last, segments[last].uid == uid else {
        throw FormatError(.inconsistent, "close record does not refer to the last segment")
      }
      segments[last].durableThrough = max(segments[last].durableThrough, ordinal)
      isClosed = true
    case .added(let record):
      guard segments.last.map({ $0.end?.index == record.previousIndex }) ?? true else {
        throw FormatError(
          .inconsistent, "segment \(record.fileName) is not contiguous with the previous segment")
      }
      try record.validate()
      guard !segments.contains(where: { $0.uid == record.uid || $0.name == record.name }),
        !dropped.contains(record.name)
      else { throw record.duplicateError }
      segments.append(record)
    case .ended(let uid, let end, let hasDiscardedTail):
      let i = try position(of: uid)
      try segments[i].finish(at: end, hasDiscardedTail: hasDiscardedTail)
    case .sealed(let uid, let seal):
      let i = try position(of: uid)
      try segments[i].seal(as: seal)
    case .replaced(let uid, let record):
      let i = try position(of: uid)
      try segments[i].validate(replacement: record)
      guard !segments.contains(where: { $0.uid == record.uid || $0.name == record.name }),
        !dropped.contains(record.name)
      else { throw record.duplicateError }
      dropped.append(segments[i].name)
      segments[i] = record
    case .logStart(let index, let previousTerm):
      guard index >= firstIndex else {
        throw FormatError(.inconsistent, "first index decreases from \(firstIndex) to \(index)")
      }
      firstIndex = index
      self.previousTerm = previousTerm
    case .dropped(let uid):
      let i = try position(of: uid)
      let record = segments.remove(at: i)
      dropped.append(record.name)
    case .droppedName(let name):
      if let record = segments.first(where: { $0.name == name }) { throw record.duplicateError }
      dropped.append(name)
    case .deleted(let name):
      dropped.removeAll { $0 == name }
    case .epochs(let history): epochs = history
    case .snapshotSaved: hasSavedSnapshot = true
    }
  }

  /// Throws if the state is inconsistent. Call this after applying all changes of an edit.
  package func validate() throws(FormatError) {
    guard !segments.isEmpty else { throw FormatError(.inconsistent, "manifest lists no segments") }
    var term: Term = 0
    for (i, segment) in segments.enumerated() {
      if i > 0, segments[i - 1].end?.index != segment.previousIndex {
        throw FormatError(
          .inconsistent, "segment \(segment.fileName) is not contiguous with the previous segment")
      }
      guard segment.previousTerm >= term || i == 0 else {
        throw FormatError(
          .inconsistent, "term decreases at the start of segment \(segment.fileName)")
      }
      term = segment.previousTerm
      guard let end = segment.end else { continue }
      try Self.validate(end, of: segment)
      term = end.term
    }
    if let first = segments.first, first.firstIndex > firstIndex {
      throw FormatError(.inconsistent, "the log begins before its first segment")
    }
    guard segments.last?.end == nil else {
      throw FormatError(.inconsistent, "manifest has no active segment")
    }
    if let first = segments.first {
      let isAtStart = first.firstIndex == firstIndex
      guard isAtStart ? first.previousTerm == previousTerm : first.previousTerm <= previousTerm
      else {
        throw FormatError(
          .inconsistent,
          "previous term of the log (\(previousTerm)) conflicts with that of its first segment "
            + "(\(first.previousTerm))")
      }
    }
    guard firstIndex >= 1, firstIndex > 1 || previousTerm == 0 else {
      throw FormatError(
        .inconsistent, "invalid log start: first index \(firstIndex), previous term \(previousTerm)"
      )
    }
  }

  /// Throws unless the term runs of `end` are in order and cover exactly the entries of `segment`.
  package static func validate(
    _ end: SegmentEnd, of segment: SegmentRecord
  ) throws(FormatError) {
    var next = segment.firstIndex
    var term = segment.previousTerm
    for run in end.termRuns {
      guard run.firstIndex >= next, run.firstIndex <= end.index, run.term >= term else {
        throw FormatError(.inconsistent, "the terms of \(segment.fileName) are out of order")
      }
      next = run.firstIndex + 1
      term = run.term
    }
    let isEmpty = end.index == segment.previousIndex
    guard end.index >= segment.previousIndex, end.term == term,
      isEmpty == end.termRuns.isEmpty, isEmpty || end.termRuns[0].firstIndex == segment.firstIndex
    else {
      throw FormatError(
        .inconsistent,
        "recorded end of segment \(segment.fileName) conflicts with its first index or terms")
    }
  }

  private func position(of uid: UID) throws(FormatError) -> Int {
    guard let i = segments.lastIndex(where: { $0.uid == uid }) else {
      throw FormatError(.inconsistent, "segment \(uid) is not in the manifest")
    }
    return i
  }

  /// The changes that recreate this state. They form the first edit of a rewritten manifest.
  package var changes: [ManifestChange] {
    var changes: [ManifestChange] = [.identity(group: group, incarnation: incarnation)]
    changes += boots.map { .opened($0) }
    if firstIndex > 1 { changes.append(.logStart(firstIndex, previousTerm: previousTerm)) }
    for record in segments { changes.append(.added(record)) }
    changes += dropped.map { .droppedName($0) }
    if !epochs.epochs.isEmpty { changes.append(.epochs(epochs)) }
    if hasSavedSnapshot { changes.append(.snapshotSaved) }
    if isClosed, let last = segments.last {
      changes.append(.closed(last.uid, ordinal: last.durableThrough))
    }
    return changes
  }
}
