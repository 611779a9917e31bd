import LogBuffers
import LogFormat
import TestSupport
import Testing

struct ManifestStateTests {
  private static let a = UID(high: 1, low: 1)
  private static let b = UID(high: 2, low: 2)
  private static let c = UID(high: 3, low: 3)

  private static func record(_ uid: UID, firstIndex: LogIndex, sequence: UInt64) -> SegmentRecord {
    SegmentRecord(
      header: SegmentHeader(
        purpose: .roll, group: Sample.group, uid: uid, salt: sequence, sequence: sequence,
        firstIndex: firstIndex, previousTerm: 1),
      capacity: 1 << 16)
  }

  private static func end(_ ordinal: UInt32, index: LogIndex) -> SegmentEnd {
    SegmentEnd(
      ordinal: ordinal, offset: Layout.page * Int(ordinal + 1), index: index, term: 1,
      checksum: ordinal, termRuns: [TermRun(firstIndex: 1, term: 1)])
  }

  private func state(_ changes: [ManifestChange]) throws -> ManifestState {
    var state = ManifestState(group: Sample.group, incarnation: Sample.incarnation)
    for change in changes { try state.apply(change) }
    return state
  }

  /// Returns a state in which segment `a` holds entries 1 through 10 and segment `b` is active.
  private func twoSegments() throws -> ManifestState {
    try state([
      .opened(Boot(counter: 1, random: 1)),
      .added(Self.record(Self.a, firstIndex: 1, sequence: 1)),
      .ended(Self.a, Self.end(5, index: 10), hasDiscardedTail: false),
      .added(Self.record(Self.b, firstIndex: 11, sequence: 2)),
    ])
  }

  /// Expects `change` to throw `inconsistent` and leave the state unchanged.
  private func expectRejection(
    of change: ManifestChange, by state: ManifestState,
    sourceLocation: SourceLocation = #_sourceLocation
  ) {
    var after = state
    let code = errorCode { try after.apply(change) }
    #expect(code == .inconsistent, sourceLocation: sourceLocation)
    #expect(after == state, sourceLocation: sourceLocation)
  }

  // MARK: Valid changes

  @Test func addedSegmentsAreContiguous() throws {
    let state = try twoSegments()
    #expect(state.segments.map(\.uid) == [Self.a, Self.b])
    #expect(state.segments[0].end?.index == 10)
    #expect(state.active?.uid == Self.b && state.active?.end == nil)
    #expect(state.segments[1].previousIndex == 10)
    #expect(state.firstIndex == 1 && state.previousIndex == 0)
  }

  @Test func durableOrdinalNeverDecreases() throws {
    var state = try twoSegments()
    // Ending a segment at frame 5 implies that frame 5 is durable.
    #expect(state.segments[0].durableThrough == 5)
    try state.apply(.ended(Self.a, Self.end(3, index: 6), hasDiscardedTail: false))
    #expect(state.segments[0].durableThrough == 5)
    #expect(state.segments[0].end?.index == 6)
    try state.apply(.closed(Self.b, ordinal: 4))
    try state.apply(.closed(Self.b, ordinal: 2))
    #expect(state.segments[1].durableThrough == 4)
  }

  @Test func discardedTailFlagIsNeverCleared() throws {
    var state = try twoSegments()
    try state.apply(.ended(Self.a, Self.end(5, index: 10), hasDiscardedTail: true))
    try state.apply(.ended(Self.a, Self.end(5, index: 10), hasDiscardedTail: false))
    #expect(state.segments[0].hasDiscardedTail)
  }

  @Test func openClearsClosedFlag() throws {
    var state = try twoSegments()
    #expect(!state.isClosed)
    try state.apply(.closed(Self.b, ordinal: 1))
    #expect(state.isClosed)
    try state.apply(.opened(Boot(counter: 2, random: 2)))
    #expect(!state.isClosed)
  }

  @Test func bootHistoryKeepsMostRecentBoots() throws {
    var state = try state([])
    for counter in 1...40 as ClosedRange<UInt64> {
      try state.apply(.opened(Boot(counter: counter, random: counter * 7)))
    }
    #expect(state.boots.map(\.counter) == Array(25...40))
    #expect(state.boots.count == Boot.historyMax)
  }

  @Test func droppedSegmentIsTrackedUntilDeleted() throws {
    var state = try twoSegments()
    try state.apply(.logStart(11, previousTerm: 1))
    try state.apply(.dropped(Self.a))
    let name = SegmentName(sequence: 1, firstIndex: 1)
    #expect(state.segments.map(\.uid) == [Self.b])
    #expect(state.dropped == [name])
    #expect(state.firstIndex == 11 && state.previousTerm == 1)
    try state.apply(.droppedName(SegmentName(sequence: 9, firstIndex: 9)))
    try state.apply(.deleted(name))
    #expect(state.dropped == [SegmentName(sequence: 9, firstIndex: 9)])
  }

  /// A segment can be replaced only by a sealed segment that holds the same entries. Repair uses
  /// this change to replace a corrupt file.
  @Test func replacementSegmentMustBeSealedAndCoverSameEntries() throws {
    var state = try twoSegments()
    var record = Self.record(Self.c, firstIndex: 1, sequence: 3)
    record.end = Self.end(2, index: 10)
    // The replacement must be sealed, because its size is otherwise unknown.
    expectRejection(of: .replaced(Self.a, by: record), by: state)
    record.seal = SegmentSeal(size: 9000, digest: 1)
    // The active segment cannot be replaced, because it has no end to match.
    expectRejection(of: .replaced(Self.b, by: record), by: state)
    var shorter = record
    shorter.end = Self.end(2, index: 9)
    expectRejection(of: .replaced(Self.a, by: shorter), by: state)
    try state.apply(.replaced(Self.a, by: record))
    #expect(state.segments.map(\.uid) == [Self.c, Self.b] && state.segments[0] == record)
    #expect(state.dropped == [SegmentName(sequence: 1, firstIndex: 1)])
    // The replacement must not already be in the manifest.
    expectRejection(of: .replaced(Self.c, by: record), by: state)
  }

  // MARK: Invalid changes

  @Test func groupIDCannotChangeAfterFirstOpen() throws {
    let identity = ManifestChange.identity(
      group: Sample.otherGroup, incarnation: Sample.incarnation)
    #expect(try state([identity]).group == Sample.otherGroup)
    expectRejection(of: identity, by: try twoSegments())
    expectRejection(of: identity, by: try state([.opened(Boot(counter: 1, random: 1))]))
  }

  @Test func onlyLastSegmentCanBeClosed() throws {
    expectRejection(of: .closed(Self.a, ordinal: 1), by: try state([]))
    expectRejection(of: .closed(Self.a, ordinal: 1), by: try twoSegments())
    expectRejection(of: .closed(Self.c, ordinal: 1), by: try twoSegments())
  }

  @Test func addedSegmentMustStartWherePreviousEnds() throws {
    let third = ManifestChange.added(Self.record(Self.c, firstIndex: 21, sequence: 3))
    // The last segment has not ended yet.
    expectRejection(of: third, by: try twoSegments())
    for (index, fits) in [(19, false), (20, true), (21, false)] as [(LogIndex, Bool)] {
      var state = try twoSegments()
      try state.apply(.ended(Self.b, Self.end(7, index: index), hasDiscardedTail: false))
      if fits {
        #expect(errorCode { try state.apply(third) } == nil)
        #expect(state.active?.uid == Self.c)
      } else {
        expectRejection(of: third, by: state)
      }
    }
  }

  @Test func segmentCannotEndBeforeItStarts() throws {
    expectRejection(
      of: .ended(Self.b, Self.end(0, index: 9), hasDiscardedTail: false), by: try twoSegments())
    expectRejection(
      of: .ended(Self.c, Self.end(0, index: 20), hasDiscardedTail: false), by: try twoSegments())
    var state = try twoSegments()
    try state.apply(.ended(Self.b, Self.end(0, index: 10), hasDiscardedTail: false))
    #expect(state.segments[1].end?.index == 10)
  }

  @Test func sealRequiresEndedSegmentWithoutDiscardedTail() throws {
    let seal = SegmentSeal(size: 8192, digest: 1)
    expectRejection(of: .sealed(Self.b, seal), by: try twoSegments())
    expectRejection(of: .sealed(Self.c, seal), by: try twoSegments())
    var state = try twoSegments()
    #expect(errorCode { try state.apply(.sealed(Self.a, seal)) } == nil)
    #expect(state.segments[0].seal == seal)
    var withDiscardedTail = try twoSegments()
    try withDiscardedTail.apply(.ended(Self.a, Self.end(5, index: 10), hasDiscardedTail: true))
    expectRejection(of: .sealed(Self.a, seal), by: withDiscardedTail)
    // Discarding the tail of a sealed segment is also invalid, because a segment record cannot have
    // both a seal and a discarded tail.
    expectRejection(of: .ended(Self.a, Self.end(5, index: 10), hasDiscardedTail: true), by: state)
  }

  /// `freshUID` skips UIDs that are in use. A generator repeats them if it has the same seed as in
  /// an earlier boot.
  @Test func freshUIDSkipsExistingSegmentUIDs() throws {
    var first = SeededGenerator(seed: 4)
    let existing = UID(using: &first)
    let next = UID(using: &first)
    var reseeded = SeededGenerator(seed: 4)
    let state = try state([.added(Self.record(existing, firstIndex: 1, sequence: 1))])
    #expect(state.freshUID(using: &reseeded) == next)
  }

  @Test func firstIndexNeverDecreases() throws {
    var state = try twoSegments()
    try state.apply(.logStart(8, previousTerm: 1))
    expectRejection(of: .logStart(7, previousTerm: 1), by: state)
    expectRejection(of: .logStart(0, previousTerm: 0), by: try twoSegments())
    #expect(errorCode { try state.apply(.logStart(8, previousTerm: 1)) } == nil)
  }

  /// Segment UIDs and names must be unique, because manifest changes use them to identify segments.
  @Test func duplicateSegmentUIDOrNameIsRejected() throws {
    let state = try twoSegments()
    let next = Self.end(1, index: 20)
    for (uid, first, sequence) in [(Self.a, 21, 3), (Self.b, 21, 3)] as [(UID, LogIndex, UInt64)] {
      var state = state
      try state.apply(.ended(Self.b, next, hasDiscardedTail: false))
      #expect(throws: FormatError.self) {
        try state.apply(.added(Self.record(uid, firstIndex: first, sequence: sequence)))
      }
    }
    // The name of a dropped segment stays reserved until the file is deleted.
    let name = SegmentName(sequence: 3, firstIndex: 21)
    var dropped = state
    try dropped.apply(.droppedName(name))
    try dropped.apply(.ended(Self.b, next, hasDiscardedTail: false))
    let third = Self.record(Self.c, firstIndex: 21, sequence: 3)
    #expect(throws: FormatError.self) { try dropped.apply(.added(third)) }
    try dropped.apply(.deleted(name))
    try dropped.apply(.added(third))
    #expect(throws: FormatError.self) { try dropped.apply(.droppedName(name)) }
  }

  @Test func addedRecordWithInvalidSealOrDiscardedTailIsRejected() throws {
    var sealed = Self.record(Self.a, firstIndex: 1, sequence: 1)
    sealed.seal = SegmentSeal(size: 9000, digest: 1)
    var withDiscardedTail = Self.record(Self.a, firstIndex: 1, sequence: 1)
    withDiscardedTail.hasDiscardedTail = true
    var both = withDiscardedTail
    both.end = Self.end(5, index: 10)
    both.seal = sealed.seal
    for record in [sealed, withDiscardedTail, both] {
      #expect(throws: FormatError.self) { try self.state([.added(record)]) }
    }
  }

  @Test func droppingUnknownSegmentIsRejected() throws {
    expectRejection(of: .dropped(Self.c), by: try twoSegments())
    var state = try twoSegments()
    try state.apply(.dropped(Self.a))
    expectRejection(of: .dropped(Self.a), by: state)
  }

  // MARK: Rewriting

  /// Returns states that together cover every field of `ManifestState`.
  private func states() throws -> [ManifestState] {
    var closed = try twoSegments()
    try closed.apply(.closed(Self.b, ordinal: 6))
    var compacted = try twoSegments()
    try compacted.apply(.logStart(11, previousTerm: 1))
    try compacted.apply(.dropped(Self.a))
    for counter in 2...30 as ClosedRange<UInt64> {
      try compacted.apply(.opened(Boot(counter: counter, random: 0)))
    }
    var withDiscardedTail = try twoSegments()
    try withDiscardedTail.apply(.ended(Self.b, Self.end(2, index: 15), hasDiscardedTail: true))
    try withDiscardedTail.apply(.added(Self.record(Self.c, firstIndex: 16, sequence: 3)))
    try withDiscardedTail.apply(.sealed(Self.a, SegmentSeal(size: 12_288, digest: 5)))
    return [try state([]), try twoSegments(), closed, compacted, withDiscardedTail]
  }

  @Test func replayingChangesReproducesState() throws {
    for expected in try states() { #expect(try state(expected.changes) == expected) }
  }

  @Test func imageEncodesEntireStateInOneEdit() throws {
    for expected in try states() {
      for preallocation in [0, 1, 4096, 32 << 10] {
        let image = ManifestImage(state: expected, number: 77, preallocation: preallocation)
        let header = try ManifestHeader(decoding: image.bytes.span)
        #expect(header.firstEditNumber == 77 && header.group == expected.group)
        #expect(header.incarnation == expected.incarnation)
        let rest = image.bytes[Layout.manifestHeader..<image.bytes.count]
        let first = try ManifestEdit.decode(rest.span)
        #expect(first.edit.number == 77)
        #expect(first.previousChecksum == header.checksum)
        #expect(first.checksum == image.checksum)
        #expect(Layout.manifestHeader + first.extent == image.end)
        #expect(try state(first.edit.changes) == expected)
        #expect(image.bytes.count % Layout.page == 0)
        #expect(image.bytes.count - image.end >= preallocation)
        #expect(image.bytes[image.end..<image.bytes.count].isZero)
      }
    }
  }
}
