import LogBuffers
import LogFormat
import TestSupport
import Testing

/// Returns the code of the `FormatError` that `body` throws, or `nil` if `body` succeeds.
func errorCode<T>(_ body: () throws -> T) -> FormatError.Code? {
  do {
    _ = try body()
    return nil
  } catch let error as FormatError {
    return error.code
  } catch {
    Issue.record("expected a FormatError, got \(error)")
    return nil
  }
}

// MARK: Corruption

extension Bytes {
  func u32(at offset: Int) -> UInt32 {
    array[offset..<offset + 4].reversed().reduce(0) { $0 << 8 | UInt32($1) }
  }

  /// Flips one bit in each byte of `range` in turn, and returns the offsets that fail the check.
  ///
  /// `isDetectedOrHarmless` receives the corrupted bytes. It should return `true` if decoding fails
  /// or yields the original value.
  func undetectedFlips(
    in range: Range<Int>? = nil, _ isDetectedOrHarmless: (Bytes) -> Bool
  ) -> [Int] {
    let range = range ?? 0..<count
    precondition(!range.isEmpty, "the range must not be empty")
    return range.filter { !isDetectedOrHarmless(flipped(at: $0)) }
  }
}

// MARK: Samples

enum Sample {
  static let group = UID(high: 0x0123_4567_89AB_CDEF, low: 0xFEDC_BA98_7654_3210)
  static let otherGroup = UID(high: 0x0123_4567_89AB_CDEF, low: 0xFEDC_BA98_7654_3211)
  static let incarnation = UID(high: 7, low: 8)
  static let salt: UInt64 = 0x5A17_5A17_0000_0001

  /// Text that compresses well.
  static func text(_ count: Int) -> Bytes {
    let pattern = Array("the log is what was acknowledged, and nothing else; ".utf8)
    return Bytes((0..<count).map { pattern[$0 % pattern.count] })
  }

  /// Bytes that do not compress.
  static func randomBytes(_ count: Int, seed: UInt64 = 1) -> Bytes {
    var generator = SeededGenerator(seed: seed)
    return Bytes(generator.bytes(count))
  }

  static func header(
    purpose: SegmentPurpose = .roll, firstIndex: LogIndex = 101, uid: UID = UID(high: 3, low: 4)
  ) -> SegmentHeader {
    SegmentHeader(
      purpose: purpose, group: group, uid: uid, salt: salt, sequence: 12, firstIndex: firstIndex,
      previousTerm: 5)
  }

  static func end(_ ordinal: UInt32, index: LogIndex, term: Term = 6) -> SegmentEnd {
    SegmentEnd(
      ordinal: ordinal, offset: Layout.page * (Int(ordinal) + 1), index: index, term: term,
      checksum: 0xC0FF_EE00 + ordinal,
      termRuns: [TermRun(firstIndex: 101, term: 5), TermRun(firstIndex: index, term: term)])
  }
}

/// A list of entries and its encoding as a framed batch.
struct SampleBatch: Sendable {
  let entries: [Entry]
  let frame: Frame
  /// Frame, body and padding.
  let framed: Bytes

  var body: Bytes { framed[Layout.frameHeader..<Layout.frameHeader + frame.bodyBytes] }
  var batch: Batch { get throws { try Batch(body) } }

  init(
    _ entries: [Entry], compression: Compression, group: UID = Sample.group,
    salt: UInt64 = Sample.salt
  ) {
    var builder = BatchBuilder(group: group, firstIndex: entries[0].index)
    for entry in entries {
      builder.append(entry.payload.span, kind: entry.kind, term: entry.term)
    }
    let frame = Frame(
      kind: .batch, ordinal: 3, durableOrdinal: 2, manifestEdit: 9, previousChecksum: 0xABCD_EF01)
    let written = builder.finish(compression).framed(frame, seed: FrameSeed(salt: salt))
    self.entries = entries
    self.frame = written.frame
    framed = written.bytes
  }

  /// Returns one entry for each payload, starting at index 41.
  static func entries(_ payloads: [Bytes], terms: [Term]? = nil) -> [Entry] {
    payloads.enumerated().map { i, payload in
      Entry(
        index: 41 + LogIndex(i), term: terms?[i] ?? 7,
        kind: EntryKind(rawValue: UInt8(1 + i % 200)), payload: payload)
    }
  }
}

/// Representative batch contents for parameterized tests.
enum BatchShape: String, Sendable, CaseIterable {
  case one, oneEmpty, allEmpty, someEmpty, termChanges, text, random, mixed

  var entries: [Entry] {
    switch self {
    case .one: SampleBatch.entries([Bytes("one")])
    case .oneEmpty: SampleBatch.entries([Bytes()])
    case .allEmpty: SampleBatch.entries([Bytes](repeating: Bytes(), count: 20))
    case .someEmpty: SampleBatch.entries([Bytes(), Bytes("a"), Bytes(), Bytes("bc"), Bytes()])
    case .termChanges:
      SampleBatch.entries(
        [Bytes("a"), Bytes("b"), Bytes("c"), Bytes("d")], terms: [2, 2, 3, 2 + 0xFF_FFFF])
    case .text: SampleBatch.entries((0..<8).map { Sample.text(700 + $0) })
    case .random:
      SampleBatch.entries((0..<8).map { Sample.randomBytes(700 + $0, seed: UInt64($0)) })
    case .mixed:
      SampleBatch.entries(
        [Sample.text(6000), Bytes(), Sample.randomBytes(300), Sample.text(1)], terms: [1, 1, 1, 9])
    }
  }
}
