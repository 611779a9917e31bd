import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

/// Tests that recovery refuses to open a log with nearly exhausted counters or inconsistent terms.
///
/// `RecoveryPlan.requireValid` must fail before recovery writes anything that could not be read
/// back.
@Suite struct CounterMarginTests {
  /// The minimum distance that recovery requires between a counter and its limit.
  private static let margin: UInt64 = 1 << 32

  /// Creates a log with one durable entry, so that recovery keeps the active segment.
  private func makeLog() throws -> LogFixture {
    var log = try LogFixture()
    try log.segment.appendEntry()
    try log.segment.appendMarker()
    return log
  }

  private enum CounterKind: CaseIterable {
    case sequence, edit, boot
  }

  /// Creates a log in which `counter` equals `value` after recovery.
  private func makeLog(_ counter: CounterKind, reaching value: UInt64) throws -> LogFixture {
    var log = try makeLog()
    var state = log.state
    switch counter {
    case .sequence:
      state.dropped = [SegmentName(sequence: value, firstIndex: 1)]
      try log.rewriteManifests(state)
    case .edit:
      try log.rewriteManifests(state, number: value - 1)
    case .boot:
      state.boots = [Boot(counter: value - 1, random: 1)]
      try log.rewriteManifests(state)
    }
    return log
  }

  @Test(arguments: CounterKind.allCases)
  private func counterWithoutMarginPreventsOpen(_ counter: CounterKind) throws {
    let max = counter == .sequence ? Layout.sequenceMax : Layout.indexMax
    let last = max - Self.margin
    let opened = try LogFixture.open(try makeLog(counter, reaching: last).disk).opened
    switch counter {
    case .sequence: #expect(opened.lastSequence == last)
    case .edit: #expect(opened.manifestPosition.number == last)
    case .boot: #expect(opened.boot.counter == last)
    }
    for value in [last + 1, max - 1, max] {
      try makeLog(counter, reaching: value).expectOpenFails(.corrupt)
    }
  }

  /// The log refuses to open if no segment sequence number is left. Here, recovery needs a new
  /// segment to copy the unsynced entry forward.
  @Test func exhaustedSegmentSequencePreventsOpen() throws {
    var log = try LogFixture()
    try log.segment.appendEntry()
    var state = log.state
    state.dropped = [SegmentName(sequence: Layout.sequenceMax, firstIndex: 1)]
    try log.rewriteManifests(state)
    try log.expectOpenFails(.corrupt)
  }

  /// The log refuses to open if no edit number is left.
  ///
  /// The unsealed segment makes recovery write two more manifest edits.
  @Test func exhaustedEditNumberPreventsOpen() throws {
    var log = try makeLog()
    try log.roll(isSealed: false)
    try log.segment.appendEntry()
    try log.segment.appendMarker()
    try log.rewriteManifests(log.state, number: Layout.indexMax)
    try log.expectOpenFails(.corrupt)
  }

  /// The log refuses to open if the vote is lost at the maximum term, because recovery would have
  /// to increment the term. Recovery used to write a term that could not be read back.
  @Test func lostVoteAtMaximumTermPreventsOpen() throws {
    for (term, isRejected) in [(Layout.indexMax - 1, false), (Layout.indexMax, true)] {
      var log = try LogFixture()
      try log.segment.appendBatch([.filler(10)], term: term)
      try log.segment.appendMarker()
      for name in VoteFile.names { try log.disk.flipBit(name, at: 30) }
      if isRejected {
        try log.expectOpenFails(.corrupt)
      } else {
        #expect(try LogFixture.open(log.disk).opened.hardState == HardState(term: term + 1))
      }
    }
  }

  /// The log refuses to open if its last index is too close to the limit. The manifest does not
  /// record that index, so the problem used to go undetected until the first append.
  @Test func lastIndexWithoutMarginPreventsOpen() throws {
    let last = Layout.indexMax - Self.margin
    for (index, isRejected) in [(last, false), (last + 1, true), (Layout.indexMax - 1, true)] {
      var log = try LogFixture()
      var state = log.state
      let header = SegmentFixture.header(
        firstIndex: index, previousTerm: 1, sequence: 2, group: state.group)
      log.segment = try SegmentFixture(on: log.disk, header: header)
      try log.segment.appendBatch([.filler(10)], term: 1)
      try log.segment.appendMarker()
      try log.disk.remove(state.segments[0].fileName)
      state.segments = [SegmentRecord(header: header, capacity: log.segment.capacity)]
      state.firstIndex = index
      state.previousTerm = 1
      try log.rewriteManifests(state)
      if isRejected {
        try log.expectOpenFails(.corrupt)
      } else {
        #expect(try LogFixture.open(log.disk).opened.active.end.index == index)
      }
    }
  }

  /// The log refuses to open if the active segment has a term above the limit. Validating the
  /// manifest is not enough, because it does not record the terms of the active segment's entries.
  @Test func termAboveLimitInActiveSegmentPreventsOpen() throws {
    for (term, isRejected) in [(Layout.indexMax, false), (Layout.indexMax + 1, true)] {
      var log = try LogFixture()
      try log.segment.appendBatch([.filler(10)], term: term)
      try log.segment.appendMarker()
      if isRejected {
        do {
          try LogFixture.open(log.disk)
          Issue.record("recovery accepted a term that is too large for the manifest")
        } catch is LogError {
        }
      } else {
        #expect(try LogFixture.open(log.disk).opened.active.end.term == term)
      }
    }
  }

  /// The log refuses to open if an empty segment's previous term is above the term of the last
  /// entry. Recovery used to accept such a log, and new entries with a term between the two values
  /// could not be read back.
  @Test func emptySegmentWithWrongPreviousTermPreventsOpen() throws {
    for (term, isRejected) in [(1 as Term, false), (2, true), (Layout.indexMax, true)] {
      var log = try LogFixture()
      try log.segment.appendBatch([.filler(10)], term: 1)
      try log.segment.appendMarker()
      let ended = try log.roll(isSealed: true)
      let header = SegmentFixture.header(
        firstIndex: log.segment.header.firstIndex, previousTerm: term, sequence: 3,
        group: log.state.group)
      try log.disk.remove(log.segment.name)
      log.segment = try SegmentFixture(on: log.disk, header: header)
      var state = log.state
      state.segments[1] = SegmentRecord(header: header, capacity: log.segment.capacity)
      try log.rewriteManifests(state)
      if isRejected {
        try log.expectOpenFails(.corrupt)
      } else {
        #expect(try LogFixture.open(log.disk).opened.active.end.index == ended.lastIndex)
      }
    }
  }

  /// The log refuses to open if the manifest's previous term differs from the term of the last
  /// compacted entry.
  ///
  /// Entries 1-4 have terms 1, 1, 2 and 2. If all of them are compacted, a previous term that is
  /// too low would let the next append decrease the term within the segment.
  @Test(arguments: [(3, 1), (3, 0), (3, 2), (5, 2), (5, 1), (5, 3)] as [(LogIndex, Term)])
  func manifestWithWrongPreviousTermPreventsOpen(_ first: LogIndex, _ term: Term) throws {
    var log = try LogFixture()
    for term in [1, 1, 2, 2] as [Term] { try log.segment.appendBatch([.filler(10)], term: term) }
    try log.segment.appendMarker()
    var state = log.state
    state.firstIndex = first
    state.previousTerm = term
    try log.rewriteManifests(state)
    if term == (first == 3 ? 1 : 2) {
      #expect(try LogFixture.open(log.disk).opened.manifest.previousTerm == term)
    } else {
      try log.expectOpenFails(.corrupt)
    }
  }

  /// Repair fails if the next open would find the boot counter or the term too close to its limit.
  /// Repair used to succeed and leave a log that could not be opened.
  @Test(arguments: [false, true])
  func repairRequiresMarginForNextOpen(_ isRejected: Bool) throws {
    // Opening increments the boot counter.
    var log = try makeCorruptLog()
    var state = log.state
    state.boots = [Boot(counter: Layout.indexMax - Self.margin - (isRejected ? 0 : 1), random: 1)]
    try log.rewriteManifests(state)
    try expectRepair(of: log, isRejected: isRejected)
    // Opening increments the term if the vote is lost.
    log = try makeCorruptLog(term: Layout.indexMax - (isRejected ? 0 : 1))
    for name in VoteFile.names { try log.disk.flipBit(name, at: 30) }
    try expectRepair(of: log, isRejected: isRejected)
  }

  /// Creates a log with three durable entries, of which the second is corrupt.
  private func makeCorruptLog(term: Term = 1) throws -> LogFixture {
    var log = try LogFixture()
    let frames = try (0..<3).map { try log.segment.appendBatch([.filler(90, $0)], term: term) }
    try log.segment.appendMarker()
    try log.segment.flipBit(at: frames[1].bodyEnd - 1)
    return log
  }

  private func expectRepair(
    of log: LogFixture, isRejected: Bool, sourceLocation: SourceLocation = #_sourceLocation
  ) throws {
    let before = try log.disk.contents()
    var generator = SeededGenerator(seed: 3)
    let plan = { (generator: inout SeededGenerator) throws in
      try RepairPlan.make(
        for: try log.diagnose(.full), in: log.disk, accepting: [Loss(2...3)], keep: .before,
        options: LogFixture.options, using: &generator)
    }
    if isRejected {
      #expect(throws: LogError.self, sourceLocation: sourceLocation) {
        _ = try plan(&generator)
      }
      #expect(try log.disk.contents() == before, sourceLocation: sourceLocation)
    } else {
      var executor = DiskExecutor(directory: log.disk)
      try executor.run(try plan(&generator).steps)
      #expect(
        try LogFixture.open(log.disk).opened.active.end.index == 1, sourceLocation: sourceLocation)
    }
  }
}
