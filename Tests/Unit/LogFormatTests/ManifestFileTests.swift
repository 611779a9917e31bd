import LogBuffers
import LogFormat
import TestSupport
import Testing

struct ManifestFileTests {
  /// Segment records with every combination of end, seal and discarded tail.
  private static let records: [SegmentRecord] = (0..<8).map { i in
    let purposes: [SegmentPurpose] = [.roll, .copyForward, .rebuilt, .repaired]
    // Odd-numbered records describe segments received from another node.
    var record = SegmentRecord(
      header: Sample.header(purpose: purposes[i / 2]), localSequence: i % 2 == 0 ? nil : 99,
      capacity: 1 << 20, durableThrough: UInt32(i))
    if i & 1 != 0 { record.end = Sample.end(UInt32(i), index: 150) }
    if i & 2 != 0 { record.seal = SegmentSeal(size: 8192 * i, digest: 0xBEEF_0000 + UInt32(i)) }
    record.hasDiscardedTail = i & 4 != 0
    return record
  }

  /// A change of every kind.
  private static let changes: [ManifestChange] =
    [
      .identity(group: Sample.group, incarnation: Sample.incarnation),
      .opened(Boot(counter: 3, random: 0xB007)),
      .closed(UID(high: 3, low: 4), ordinal: 17),
      .ended(UID(high: 3, low: 4), Sample.end(9, index: 130), hasDiscardedTail: false),
      .ended(UID(high: 3, low: 4), Sample.end(9, index: 130), hasDiscardedTail: true),
      .sealed(UID(high: 3, low: 4), SegmentSeal(size: 1 << 30, digest: 1)),
      .logStart(120, previousTerm: 6),
      .dropped(UID(high: 3, low: 4)),
      .droppedName(SegmentName(sequence: 4, firstIndex: 44)),
      .deleted(SegmentName(sequence: 4, firstIndex: 44)),
    ] + records.map { .added($0) } + records.map { .replaced(UID(high: 3, low: 4), by: $0) }

  private func encoded(_ changes: [ManifestChange], number: UInt64 = 30) -> Bytes {
    ManifestEdit(number: number, changes: changes).encoded(previousChecksum: 0xCAFE_F00D).bytes
  }

  private func decode(_ bytes: Bytes) throws -> ManifestEdit {
    try ManifestEdit.decode(bytes.span).edit
  }

  // MARK: Edits

  @Test(arguments: changes)
  func changeRoundTrips(_ change: ManifestChange) throws {
    #expect(try decode(encoded([change])).changes == [change])
  }

  @Test(arguments: [0, 1, 4, changes.count])
  func editRoundTrips(_ count: Int) throws {
    let edit = ManifestEdit(number: 30, changes: Array(Self.changes.prefix(count)))
    let written = edit.encoded(previousChecksum: 0xCAFE_F00D)
    let decoded = try ManifestEdit.decode(written.bytes.span)
    #expect(decoded.edit == edit)
    #expect(decoded.previousChecksum == 0xCAFE_F00D)
    #expect(decoded.checksum == written.checksum)
    #expect(decoded.extent == written.bytes.count)
    #expect(decoded.extent % Layout.sector == 0)
    // The decoder ignores bytes after the edit.
    let followed = Bytes(written.bytes.array + [UInt8](repeating: 0xEE, count: 100))
    #expect(try decode(followed) == edit)
  }

  @Test(arguments: [1, changes.count])
  func bitFlipsInEditAreDetectedOrHarmless(_ count: Int) throws {
    let bytes = encoded(Array(Self.changes.prefix(count)))
    let edit = try decode(bytes)
    let end = 24 + Int(bytes.u32(at: 8))
    #expect(
      bytes.undetectedFlips(in: 0..<end) { bytes in errorCode { try decode(bytes) } != nil } == [])
    // The checksum does not cover the padding up to the sector boundary.
    #expect(bytes.undetectedFlips(in: end..<bytes.count) { (try? decode($0)) == edit } == [])
    #expect(bytes[end..<bytes.count].array.allSatisfy { $0 == Layout.padding })
  }

  @Test func editChecksumChainsToPreviousEdit() throws {
    let edit = ManifestEdit(number: 1, changes: [Self.changes[1]])
    let one = edit.encoded(previousChecksum: 1)
    let other = edit.encoded(previousChecksum: 2)
    #expect(one.checksum != other.checksum)
    #expect(try ManifestEdit.decode(one.bytes.span).previousChecksum == 1)
    #expect(try ManifestEdit.decode(other.bytes.span).previousChecksum == 2)
  }

  // MARK: Malformed edits

  /// Encodes `change` as an edit, overwrites the field at `offset` within the change, and
  /// recomputes the checksum.
  private func patched<T: FixedWidthInteger & BitwiseCopyable>(
    _ change: ManifestChange, at offset: Int, with value: T
  ) -> Bytes {
    let bytes = encoded([change])
    let end = 24 + Int(bytes.u32(at: 8))
    return bytes.replacing(at: 24 + offset, with: value).updatingChecksum(at: 4, covering: 8..<end)
  }

  @Test func oversizedEditIsRejected() {
    let bytes = encoded(Self.changes)
    for count in [UInt32.max, UInt32(Layout.editBytesMax) + 1] {
      #expect(errorCode { try decode(bytes.replacing(at: 8, with: count)) } == .outOfRange)
    }
    let sizeMax = UInt32(Layout.editBytesMax)
    #expect(errorCode { try decode(bytes.replacing(at: 8, with: sizeMax)) } == .truncated)
  }

  /// The state of a 16 TiB log must fit in one edit, because a rewritten manifest stores the entire
  /// state in its first edit.
  @Test func stateOfLargeLogFitsInOneEdit() throws {
    var state = ManifestState(group: UID(high: 1, low: 2), incarnation: UID(high: 3, low: 4))
    for i in 0..<200 as Range<UInt64> {
      let header = SegmentHeader(
        purpose: .roll, group: state.group, uid: UID(high: i, low: 1), salt: i, sequence: i + 1,
        firstIndex: i * 10 + 1, previousTerm: i)
      var record = SegmentRecord(header: header, capacity: 64 << 20)
      // Assume two terms per segment.
      let runs = [
        TermRun(firstIndex: i * 10 + 1, term: i), TermRun(firstIndex: i * 10 + 5, term: i + 1),
      ]
      record.end = SegmentEnd(
        ordinal: 9, offset: 4096, index: i * 10 + 10, term: i + 1, checksum: 5, termRuns: runs)
      record.seal = SegmentSeal(size: 8192, digest: 6)
      state.segments.append(record)
    }
    let active = SegmentHeader(
      purpose: .roll, group: state.group, uid: UID(high: 200, low: 1), salt: 9, sequence: 201,
      firstIndex: 2001, previousTerm: 200)
    state.segments.append(SegmentRecord(header: active, capacity: 64 << 20))
    try state.validate()
    try ManifestEdit.requireEncodable(state.changes)
    let edit = ManifestEdit(number: 1, changes: state.changes).encoded(previousChecksum: 0)
    // Extrapolate to a 16 TiB log with 64 MiB segments.
    let segments = (16 << 40) / (64 << 20)
    #expect(edit.bytes.count / 200 * segments < Layout.editBytesMax)
  }

  @Test func truncatedEditIsRejected() {
    let bytes = encoded([Self.changes[0]])
    for count in 0..<24 + Int(bytes.u32(at: 8)) {
      #expect(errorCode { try decode(bytes[0..<count]) } == .truncated, "\(count) bytes")
    }
  }

  @Test func truncatedChangeIsRejected() {
    for change in Self.changes {
      let bytes = encoded([change])
      let count = Int(bytes.u32(at: 8))
      for shorter in 1..<count {
        let truncated = bytes.replacing(at: 8, with: UInt32(shorter))
          .updatingChecksum(at: 4, covering: 8..<24 + shorter)
        #expect(errorCode { try decode(truncated) } != nil, "\(shorter) bytes of \(change)")
      }
    }
  }

  @Test func excessiveTermRunCountIsRejected() {
    // The count follows the kind, UID, ordinal, offset, index, term, checksum and statistics.
    let offset = 1 + 16 + 4 + 8 + 8 + 8 + 4 + 33
    #expect(errorCode { try decode(patched(Self.changes[3], at: offset, with: UInt32.max)) } != nil)
    #expect(errorCode { try decode(patched(Self.changes[3], at: offset, with: UInt32(2))) } == nil)
    #expect(
      errorCode { try decode(patched(Self.changes[3], at: offset, with: UInt32(3))) } == .truncated)
  }

  @Test func unknownChangeKindIsUnsupported() {
    for kind in [0, 14, 127, 255] as [UInt8] {
      let bytes = patched(Self.changes[1], at: 0, with: kind)
      #expect(errorCode { try decode(bytes) } == .unsupported)
    }
  }

  @Test func outOfRangeSegmentSizeAndOffsetAreRejected() {
    let tooLarge = UInt64(Layout.segmentBytesMax) * 2 + 1
    for size in [tooLarge, UInt64.max] {
      #expect(
        errorCode { try decode(patched(Self.changes[5], at: 17, with: size)) } == .outOfRange)
      #expect(
        errorCode { try decode(patched(Self.changes[3], at: 21, with: size)) } == .outOfRange)
    }
  }

  @Test func invalidSegmentRecordFieldsAreRejected() {
    let added = ManifestChange.added(Self.records[0])
    // Field order: kind, UID, sequence, salt, first index, previous term, header checksum, purpose,
    // capacity, durable ordinal, flags.
    let (firstIndex, purpose, flags) = (33, 53, 66)
    #expect(errorCode { try decode(patched(added, at: firstIndex, with: UInt64(1))) } == nil)
    #expect(
      errorCode { try decode(patched(added, at: firstIndex, with: UInt64(0))) } == .inconsistent)
    #expect(errorCode { try decode(patched(added, at: firstIndex, with: UInt64.max)) } != nil)
    #expect(errorCode { try decode(patched(added, at: purpose, with: UInt8(3))) } == nil)
    #expect(errorCode { try decode(patched(added, at: purpose, with: UInt8(6))) } == .inconsistent)
    #expect(errorCode { try decode(patched(added, at: flags, with: UInt8(4))) } == nil)
    #expect(errorCode { try decode(patched(added, at: flags, with: UInt8(8))) } == .inconsistent)
    #expect(errorCode { try decode(patched(added, at: flags, with: UInt8(1))) } == .truncated)
  }

  // MARK: Header

  private static let header = ManifestHeader(
    group: Sample.group, incarnation: Sample.incarnation, firstEditNumber: 30)

  private static let encodedHeader: Bytes = {
    let state = ManifestState(group: Sample.group, incarnation: Sample.incarnation)
    return ManifestImage(state: state, number: 30, preallocation: 0).bytes[
      0..<Layout.manifestHeader]
  }()

  private func decodeHeader(_ bytes: Bytes) throws -> ManifestHeader {
    try ManifestHeader(decoding: bytes.span)
  }

  private func patchedHeader<T: FixedWidthInteger & BitwiseCopyable>(
    at offset: Int, with value: T
  ) -> Bytes {
    Self.encodedHeader.replacing(at: offset, with: value)
      .updatingChecksum(at: 8, covering: 12..<Layout.manifestHeader)
  }

  @Test func headerRoundTrips() throws {
    #expect(try decodeHeader(Self.encodedHeader) == Self.header)
    #expect(Self.header.checksum == Self.encodedHeader.u32(at: 8))
  }

  @Test func bitFlipsInHeaderAreDetected() {
    let undetected = Self.encodedHeader.undetectedFlips { bytes in
      errorCode { try decodeHeader(bytes) } != nil
    }
    #expect(undetected == [])
  }

  @Test func versionAndFeatureBitsDetermineAccess() throws {
    #expect(errorCode { try decodeHeader(patchedHeader(at: 12, with: UInt16(3))) } == .unsupported)
    #expect(errorCode { try decodeHeader(patchedHeader(at: 12, with: UInt16(0))) } == .unsupported)
    for bit in 0..<32 {
      let incompatible = patchedHeader(at: 24, with: UInt32(1) << bit)
      #expect(errorCode { try decodeHeader(incompatible) } == .unsupported)
      let readOnly = try decodeHeader(patchedHeader(at: 20, with: UInt32(1) << bit))
      #expect(readOnly.features.access(major: readOnly.major) == .readOnly)
      let compatible = try decodeHeader(patchedHeader(at: 16, with: UInt32(1) << bit))
      #expect(compatible.features.access(major: compatible.major) == .readWrite)
    }
    // An incompatible bit takes precedence over the other feature bits.
    let both = FeatureBits(compatible: 1, readOnlyCompatible: 1, incompatible: 1)
    #expect(both.access(major: FormatVersion.major) == .unsupported)
    #expect(FeatureBits.known.access(major: FormatVersion.major) == .readWrite)
  }

  @Test func truncatedHeaderIsRejected() {
    for count in [0, 71, 511] {
      #expect(errorCode { try decodeHeader(Self.encodedHeader[0..<count]) } == .truncated)
    }
  }
}
