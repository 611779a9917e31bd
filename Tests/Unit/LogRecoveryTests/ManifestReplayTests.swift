import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import SimulatedIO
import TestSupport
import Testing

/// Tests that `ManifestReplay` accepts the same edits as `ManifestState` and produces the same
/// state.
@Suite struct ManifestReplayTests {
  private static let group = SegmentFixture.group
  private static let incarnation = UID(high: 9, low: 9)

  private func makeRecord(
    _ number: UInt64, _ first: LogIndex, _ term: Term
  ) -> SegmentRecord {
    SegmentRecord(
      header: SegmentFixture.header(
        firstIndex: first, previousTerm: term, salt: number % 5, sequence: number % 20 + 1),
      capacity: 1 << 16)
  }

  private func makeEnd(_ record: SegmentRecord, _ index: LogIndex, _ term: Term) -> SegmentEnd {
    SegmentEnd(
      ordinal: 1, offset: 8192, index: index, term: term, checksum: 1,
      termRuns: index < record.firstIndex
        ? [] : [TermRun(firstIndex: record.firstIndex, term: term)])
  }

  /// Returns random changes. Most are typical of a writer, but some are invalid.
  private func randomChanges(
    _ state: ManifestState, _ number: UInt64, _ generator: inout SeededGenerator
  ) -> [ManifestChange] {
    let segment =
      state.segments.isEmpty ? nil : state.segments[generator.below(state.segments.count)]
    let name = state.dropped.isEmpty ? nil : state.dropped[generator.below(state.dropped.count)]
    switch generator.below(13) {
    case 0...5:
      guard let last = state.segments.last else { return [.added(makeRecord(number, 1, 0))] }
      let index = last.previousIndex + LogIndex(generator.below(4))
      let term = last.previousTerm + (index < last.firstIndex ? 0 : Term(generator.below(2)))
      return [
        .ended(last.uid, makeEnd(last, index, term), hasDiscardedTail: generator.below(2) == 0),
        .added(makeRecord(number, index + 1, term)),
      ]
    case 6:
      guard let first = state.segments.first else { return [] }
      var changes: [ManifestChange] = []
      if let end = first.end { changes.append(.logStart(end.index + 1, previousTerm: end.term)) }
      return changes + [.dropped(first.uid)]
    case 7: return segment.map { [.dropped($0.uid)] } ?? []
    case 8:
      return name.map { [.deleted($0)] } ?? [
        .droppedName(SegmentName(sequence: 3, firstIndex: 1))
      ]
    case 9: return segment.map { [.sealed($0.uid, SegmentSeal(size: 9000, digest: 1))] } ?? []
    case 10:
      return segment.map { [.closed($0.uid, ordinal: 3), .opened(Boot(counter: 1, random: 2))] }
        ?? []
    case 11:
      guard let segment else { return [] }
      var replacement = makeRecord(number, segment.firstIndex, segment.previousTerm)
      replacement.end = segment.end
      replacement.seal = SegmentSeal(size: 9000, digest: 1)
      if generator.below(4) == 0 { replacement.end?.index += 1 }
      return [.replaced(segment.uid, by: replacement)]
    default:
      return segment.map {
        [.ended($0.uid, makeEnd($0, $0.previousIndex + 1, 2), hasDiscardedTail: true)]
      }
        ?? []
    }
  }

  @Test(arguments: 0..<24 as Range<UInt64>)
  func replayMatchesManifestStateForRandomEdits(_ seed: UInt64) throws {
    var generator = SeededGenerator(seed: seed)
    var state = ManifestState(group: Self.group, incarnation: Self.incarnation)
    var edits: [ManifestEdit] = []
    var rejected = 0
    for number in 1...300 as ClosedRange<UInt64> {
      var expected = state
      var changes = randomChanges(expected, number, &generator)
      if generator.below(4) == 0 { changes += randomChanges(expected, number + 7, &generator) }
      let edit = ManifestEdit(number: number, changes: changes)
      var isAccepted = true
      do {
        for change in changes { try expected.apply(change) }
        try expected.validate()
      } catch {
        isAccepted = false
        rejected += 1
      }
      // Replay the accepted edits from the start, then try the new edit.
      var replay = ManifestReplay(group: Self.group, incarnation: Self.incarnation)
      for edit in edits { try replay.apply(edit) }
      do {
        try replay.apply(edit)
        #expect(isAccepted, "edit \(number) of seed \(seed)")
        #expect(replay.state == expected, "edit \(number) of seed \(seed)")
      } catch {
        #expect(!isAccepted, "edit \(number) of seed \(seed): \(error)")
      }
      guard isAccepted else { continue }
      // Recovery rewrites the manifest, so every accepted state must round-trip.
      let image = ManifestImage(state: expected, number: number, preallocation: 4096)
      #expect(
        try ManifestCopy.scan(image.bytes).state == expected, "edit \(number) of seed \(seed)")
      state = expected
      edits.append(edit)
    }
    #expect(rejected > 5 && edits.count > 50)
  }

  /// A rejected edit leaves the state unchanged. Here, the first change is valid, but the second
  /// change drops an unknown segment.
  @Test func rejectedEditIsNotPartiallyApplied() throws {
    var state = ManifestState(group: Self.group, incarnation: Self.incarnation)
    state.segments = [makeRecord(1, 1, 0)]
    let image = ManifestImage(state: state, number: 5, preallocation: 4096)
    let invalidEdit = ManifestEdit(
      number: 6,
      changes: [.opened(Boot(counter: 4, random: 4)), .dropped(UID(high: 77, low: 77))]
    ).encoded(previousChecksum: image.checksum)
    var writer = ByteWriter(capacity: image.bytes.count)
    writer.bytes(image.bytes[0..<image.end].span)
    writer.bytes(invalidEdit.bytes.span)
    let scan = try ManifestCopy.scan(writer.finish())
    #expect(scan.state == state && scan.lastEditNumber == 5 && !scan.isClean)
  }
}
