import LogBuffers
import LogFormat
import TestSupport
import Testing

struct BatchTests {
  // MARK: Round trips

  @Test(arguments: Compression.allCases, BatchShape.allCases)
  func batchRoundTrips(_ compression: Compression, _ shape: BatchShape) throws {
    let sample = SampleBatch(shape.entries, compression: compression)
    let batch = try sample.batch
    try batch.verify()
    #expect(try batch.entries() == sample.entries)
    #expect(batch.header.group == Sample.group)
    #expect(batch.header.indices == 41...sample.entries.last!.index)
    #expect(batch.header.firstTerm == sample.entries[0].term)
    #expect(batch.header.rawBytes == sample.entries.reduce(0) { $0 + $1.payload.count })
    #expect(batch.header.bodyBytes == sample.body.count)
    #expect(batch.bytes == sample.body)
    let rows = try batch.rows()
    #expect(rows.map(\.term) == sample.entries.map(\.term))
    #expect(rows.map(\.kind) == sample.entries.map(\.kind))
    #expect(rows.map(\.length) == sample.entries.map(\.payload.count))
    #expect(rows.map(\.checksum) == sample.entries.map(\.payload.checksum))
  }

  @Test func codecDependsOnCompressionModeAndPayload() throws {
    func codec(_ payload: Bytes, _ compression: Compression) throws -> Codec {
      try SampleBatch(SampleBatch.entries([payload]), compression: compression).batch.header.codec
    }
    #expect(try codec(Sample.text(10_000), .none) == .none)
    #expect(try codec(Sample.text(10_000), .automatic) == .lz4)
    #expect(try codec(Sample.text(10_000), .lz4) == .lz4)
    // Automatic mode does not compress batches smaller than 4 KiB.
    #expect(try codec(Sample.text(4095), .automatic) == .none)
    #expect(try codec(Sample.text(4096), .automatic) == .lz4)
    #expect(try codec(Sample.text(4095), .lz4) == .lz4)
    // Incompressible payloads are stored uncompressed in every mode.
    #expect(try codec(Sample.randomBytes(10_000), .automatic) == .none)
    #expect(try codec(Sample.randomBytes(10_000), .lz4) == .none)
    #expect(try codec(Bytes(), .lz4) == .none)
    #expect(try codec(Bytes([1]), .lz4) == .none)
  }

  @Test(arguments: [1, 7, 15, 37, 270, 5000])
  func thoroughCompressionKeepsTheSizeOfMergedBatches(period: Int) throws {
    func storedBytes(_ payload: [UInt8], _ compression: Compression) throws -> Int {
      let sample = SampleBatch(SampleBatch.entries([Bytes(payload)]), compression: compression)
      #expect(try sample.batch.entries() == sample.entries)
      return try sample.batch.header.storedBytes
    }
    let noise = Sample.randomBytes(150_000).array
    let repeats = stride(from: 100_000, through: noise.count - period, by: period).flatMap {
      noise[$0..<$0 + period] + noise[$0..<$0 + period]
    }
    let merged = Array(noise[..<100_000]) + repeats
    #expect(try storedBytes(merged, .thorough) < 103_000 + storedBytes(repeats, .automatic))
    // These end near the end of a piece.
    for count in 163_825...163_860 { _ = try storedBytes(Array(merged[..<count]), .thorough) }
  }

  @Test func automaticCompressionSavesAtLeastAnEighth() throws {
    // Increase the share of random bytes until compression saves less than one eighth.
    var codecs: Set<Codec> = []
    for noise in stride(from: 0, through: 10_000, by: 500) {
      let payload = Bytes(Sample.randomBytes(noise).array + Sample.text(10_000 - noise).array)
      let header = try SampleBatch(
        SampleBatch.entries([payload]), compression: .automatic
      ).batch.header
      codecs.insert(header.codec)
      if header.codec == .lz4 { #expect(header.storedBytes <= header.rawBytes * 7 / 8) }
      let always = try SampleBatch(SampleBatch.entries([payload]), compression: .lz4).batch.header
      if always.codec == .lz4, always.storedBytes <= always.rawBytes * 7 / 8 {
        #expect(header.codec == .lz4, "\(noise) bytes of noise")
      }
    }
    #expect(codecs == [.none, .lz4])
  }

  @Test(arguments: [Compression.none, .lz4])
  func entryRangeIsClampedToBatch(_ compression: Compression) throws {
    let sample = SampleBatch(BatchShape.text.entries, compression: compression)
    let batch = try sample.batch
    #expect(try batch.entries(in: 43...44) == Array(sample.entries[2...3]))
    #expect(try batch.entries(in: 1...41) == Array(sample.entries[...0]))
    #expect(try batch.entries(in: 48...LogIndex.max) == Array(sample.entries[7...]))
    #expect(try batch.entries(in: 1...40) == [])
    #expect(try batch.entries(in: 49...60) == [])
  }

  @Test func uncompressedPayloadsAreNotCopied() throws {
    let sample = SampleBatch(BatchShape.random.entries, compression: .none)
    func address(_ bytes: Bytes) -> UInt {
      unsafe bytes.span.withUnsafeBytes { UInt(bitPattern: $0.baseAddress) }
    }
    let base = address(sample.body)
    for entry in try sample.batch.entries() {
      #expect(address(entry.payload) > base)
      #expect(address(entry.payload) < base + UInt(sample.body.count))
    }
  }

  @Test func framedBytesPredictsEncodedSize() {
    for count in [0, 1, 3955, 3956, 3957, 8000, 100_000] {
      let sample = SampleBatch(SampleBatch.entries([Sample.randomBytes(count)]), compression: .none)
      var single = BatchBuilder(group: Sample.group, firstIndex: 1)
      single.append(Sample.randomBytes(count).span, kind: .data, term: 1)
      let predicted = single.framedBytes
      #expect(predicted == sample.framed.count)
    }
    var builder = BatchBuilder(group: Sample.group, firstIndex: 1)
    for i in 0..<50 { builder.append(Sample.randomBytes(i * 20).span, kind: .data, term: 1) }
    let predicted = builder.framedBytes
    let frame = Frame(
      kind: .batch, ordinal: 1, durableOrdinal: 0, manifestEdit: 0, previousChecksum: 0)
    let framed = builder.finish(.none).framed(frame, seed: FrameSeed(salt: 1))
    #expect(framed.bytes.count == predicted)
  }

  // MARK: Builder limits

  @Test func builderEnforcesSizeAndTermLimits() {
    var builder = BatchBuilder(group: Sample.group, firstIndex: 1)
    let firstEntryFits = builder.fits(payload: Layout.entryBytesMax, term: .max, limit: 10)
    // An empty batch ignores the limit. Otherwise a large entry could never be written.
    #expect(firstEntryFits)
    builder.append(Bytes("12345").span, kind: .data, term: 10)
    let atLimit = builder.fits(payload: 5, term: 10, limit: 10)
    let overLimit = builder.fits(payload: 6, term: 10, limit: 10)
    let overFormat = builder.fits(payload: Layout.entryBytesMax, term: 10, limit: .max)
    let farTerm = builder.fits(payload: 1, term: 10 + 0xFF_FFFF, limit: 10)
    let tooFarTerm = builder.fits(payload: 1, term: 10 + 0x100_0000, limit: 10)
    #expect(atLimit && !overLimit && !overFormat && farTerm && !tooFarTerm)
    let next = builder.nextIndex
    #expect(next == 2)
  }

  @Test func builderTrapsOnDecreasingTerm() async {
    await #expect(processExitsWith: .failure) {
      var builder = BatchBuilder(group: UID(high: 1, low: 1), firstIndex: 1)
      builder.append(Bytes("a").span, kind: .data, term: 2)
      builder.append(Bytes("b").span, kind: .data, term: 1)
    }
  }

  @Test func termRunsRecordEveryTermChange() {
    var builder = BatchBuilder(group: Sample.group, firstIndex: 41)
    for term in [4, 4, 5, 9, 9] as [Term] { builder.append(Bytes().span, kind: .noop, term: term) }
    let framed = builder.finish(.none)
    let runs = framed.termRuns
    let last = framed.lastIndex
    #expect(
      runs == [
        TermRun(firstIndex: 41, term: 4), TermRun(firstIndex: 43, term: 5),
        TermRun(firstIndex: 44, term: 9),
      ])
    #expect(last == 45)
  }

  @Test(arguments: [Compression.none, .lz4])
  func adoptingBatchPreservesItsBody(_ compression: Compression) throws {
    let sample = SampleBatch(BatchShape.mixed.entries, compression: compression)
    let adopted = try FramedBatch(adopting: try sample.batch)
    let runs = adopted.termRuns
    #expect(runs == [TermRun(firstIndex: 41, term: 1), TermRun(firstIndex: 44, term: 9)])
    let frame = Frame(
      kind: .batch, ordinal: 8, durableOrdinal: 0, manifestEdit: 1, previousChecksum: 1)
    let written = adopted.framed(frame, seed: FrameSeed(salt: 77))
    let end = Layout.frameHeader + written.frame.bodyBytes
    #expect(written.bytes[Layout.frameHeader..<end] == sample.body)
    #expect(written.frame.bodyChecksum == sample.frame.bodyChecksum)
    #expect(written.frame.blankSectors == sample.frame.blankSectors)
  }

  // MARK: Flipped bits

  @Test(arguments: [Compression.none, .lz4])
  func verifyDetectsBitFlips(_ compression: Compression) throws {
    let sample = SampleBatch(BatchShape.mixed.entries, compression: compression)
    #expect(try sample.batch.header.codec == (compression == .none ? .none : .lz4))
    let undetected = sample.body.undetectedFlips { bytes in
      errorCode { try Batch(bytes).verify() } != nil
    }
    #expect(undetected == [])
  }

  /// Readers call `entries()` without `verify()`, so `entries()` must detect corruption itself.
  @Test(arguments: [Compression.none, .lz4])
  func bitFlipsNeverYieldCorruptEntries(_ compression: Compression) {
    let sample = SampleBatch(BatchShape.mixed.entries, compression: compression)
    let undetected = sample.body.undetectedFlips { bytes in
      guard let entries = try? Batch(bytes).entries() else { return true }
      return entries == sample.entries
    }
    #expect(undetected == [])
  }

  @Test func headerPayloadsAndTableHaveSeparateChecksums() throws {
    let sample = SampleBatch(BatchShape.random.entries, compression: .none)
    let header = try sample.batch.header
    let table = Layout.bodyHeader + header.storedBytes
    for offset in [0, 4, 8, 24, 63] {
      #expect(errorCode { try Batch(sample.body.flipped(at: offset)) } == .badChecksum)
    }
    for offset in [Layout.bodyHeader, table - 1] {
      let corrupt = try Batch(sample.body.flipped(at: offset))
      #expect(errorCode { try corrupt.verifyChecksums() } == .badChecksum)
      // The entry table is still readable, although the payloads are corrupt.
      #expect(try corrupt.rows() == sample.batch.rows())
    }
    for offset in [table, sample.body.count - 1] {
      let corrupt = try Batch(sample.body.flipped(at: offset))
      #expect(corrupt.header == header)
      #expect(errorCode { try corrupt.rows() } == .badChecksum)
      #expect(errorCode { try corrupt.verifyChecksums() } == .badChecksum)
    }
  }

  @Test func corruptPayloadLeavesOtherEntriesReadable() throws {
    let sample = SampleBatch(BatchShape.random.entries, compression: .none)
    // Corrupt the third payload.
    let corrupt = try Batch(sample.body.flipped(at: Layout.bodyHeader + 700 + 701 + 10))
    for entry in sample.entries {
      let read = { try corrupt.entries(in: entry.index...entry.index) }
      if entry.index == 43 {
        #expect(errorCode(read) == .badChecksum)
      } else {
        #expect(try read() == [entry])
      }
    }
    var reader = try corrupt.reader(in: 42...LogIndex.max)
    #expect(try reader.next()?.index == 42)
    #expect(throws: FormatError.self) { try reader.next() }
    #expect(try reader.next() == nil, "the reader should stop at the corrupt entry")
  }

  // MARK: Malformed input

  /// Overwrites a header field and recomputes the header checksum.
  private func patched<T: FixedWidthInteger & BitwiseCopyable>(
    _ body: Bytes, at offset: Int, with value: T
  ) -> Bytes {
    body.replacing(at: offset, with: value).updatingChecksum(at: 0, covering: 4..<Layout.bodyHeader)
  }

  @Test func invalidCountsAndLengthsAreRejected() throws {
    let body = SampleBatch(BatchShape.text.entries, compression: .lz4).body
    for offset in [40, 44, 48] {
      #expect(errorCode { try Batch(patched(body, at: offset, with: UInt32.max)) } == .outOfRange)
    }
    #expect(errorCode { try Batch(patched(body, at: 40, with: UInt32(0))) } == .outOfRange)
    let tooMany = UInt32(Layout.batchEntriesMax + 1)
    #expect(errorCode { try Batch(patched(body, at: 40, with: tooMany)) } == .outOfRange)
    let tooLarge = UInt32(Layout.entryBytesMax + 1)
    #expect(errorCode { try Batch(patched(body, at: 44, with: tooLarge)) } == .outOfRange)
    // This count is within the format limit, but exceeds the size of the body.
    let countMax = UInt32(Layout.batchEntriesMax)
    #expect(errorCode { try Batch(patched(body, at: 40, with: countMax)) } == .truncated)
  }

  @Test func inconsistentRawAndStoredSizesAreRejected() throws {
    let raw = SampleBatch(BatchShape.text.entries, compression: .none).body
    let count = try Batch(raw).header.rawBytes
    #expect(errorCode { try Batch(patched(raw, at: 44, with: UInt32(count + 1))) } == .outOfRange)
    let compressed = SampleBatch(BatchShape.text.entries, compression: .lz4).body
    let larger = patched(compressed, at: 48, with: UInt32(count + 1))
    #expect(errorCode { try Batch(larger) } == .outOfRange)
  }

  @Test func outOfRangeFirstIndexIsRejected() {
    let body = SampleBatch(BatchShape.one.entries, compression: .none).body
    #expect(errorCode { try Batch(patched(body, at: 24, with: UInt64(0))) } == .outOfRange)
    #expect(errorCode { try Batch(patched(body, at: 24, with: UInt64.max)) } == .outOfRange)
    #expect(
      errorCode { try Batch(patched(body, at: 24, with: Layout.indexMax + 1)) } == .outOfRange)
    #expect(errorCode { try Batch(patched(body, at: 24, with: Layout.indexMax - 1)) } == nil)
  }

  @Test func outOfRangeLastIndexOrTimeIsRejected() {
    let body = SampleBatch(BatchShape.termChanges.entries, compression: .none).body
    #expect(errorCode { try Batch(patched(body, at: 24, with: Layout.indexMax)) } == .outOfRange)
    let latest = patched(body, at: 64, with: Layout.indexMax)
    #expect(errorCode { try Batch(latest) } == nil)
    #expect(errorCode { try Batch(patched(latest, at: 60, with: UInt32(1))) } == .outOfRange)
  }

  @Test func unknownCodecOrReservedBitsAreUnsupported() {
    let body = SampleBatch(BatchShape.one.entries, compression: .none).body
    #expect(errorCode { try Batch(patched(body, at: 4, with: UInt8(2))) } == .unsupported)
    #expect(errorCode { try Batch(patched(body, at: 5, with: UInt8(1))) } == .unsupported)
    #expect(errorCode { try Batch(patched(body, at: 6, with: UInt16(1))) } == .unsupported)
  }

  @Test func truncatedBodyIsRejected() {
    let body = SampleBatch(BatchShape.someEmpty.entries, compression: .none).body
    for count in 0..<body.count {
      #expect(errorCode { try Batch(body[0..<count]) } == .truncated, "\(count) bytes")
    }
  }

  /// Overwrites a field in one row of the entry table and recomputes the checksums.
  private func patchedRow(
    _ shape: BatchShape, _ row: Int, at offset: Int, with value: UInt32,
    compression: Compression = .none
  ) throws -> Batch {
    let sample = SampleBatch(shape.entries, compression: compression)
    let header = try sample.batch.header
    let table = Layout.bodyHeader + header.storedBytes
    let changed = sample.body
      .replacing(at: table + row * Layout.tableRow + offset, with: value)
      .updatingChecksum(at: 56, covering: table..<sample.body.count)
    return try Batch(changed.updatingChecksum(at: 0, covering: 4..<Layout.bodyHeader))
  }

  @Test func inconsistentEntryTableIsRejected() throws {
    let kind: UInt32 = 1
    // The first term must match the header, terms must not decrease, and the lengths must sum to
    // `rawBytes`.
    let laterFirst = try patchedRow(.termChanges, 0, at: 0, with: 1 << 8 | kind)
    #expect(errorCode { try laterFirst.rows() } == .inconsistent)
    let decreasing = try patchedRow(.termChanges, 3, at: 0, with: 0 << 8 | kind)
    #expect(errorCode { try decreasing.rows() } == .inconsistent)
    for length in [0, 2, UInt32.max] {
      let wrong = try patchedRow(.termChanges, 1, at: 4, with: length)
      #expect(errorCode { try wrong.rows() } == .inconsistent)
      #expect(errorCode { try wrong.entries() } == .inconsistent)
    }
    let afterLastTime = try patchedRow(.termChanges, 3, at: 12, with: 1)
    #expect(errorCode { try afterLastTime.rows() } == .inconsistent)
    let wrongChecksum = try patchedRow(.termChanges, 1, at: 8, with: 0)
    #expect(errorCode { try wrongChecksum.entries() } == .badChecksum)
    #expect(errorCode { try wrongChecksum.entries(in: 41...41) } == nil)
  }

  @Test func overflowingTermIsRejected() throws {
    let sample = SampleBatch(BatchShape.termChanges.entries, compression: .none)
    #expect(errorCode { try Batch(patched(sample.body, at: 32, with: Term.max)) } == .outOfRange)
  }

  @Test func wrongUncompressedLengthIsRejected() throws {
    let entries = SampleBatch.entries([Sample.text(5000)])
    let sample = SampleBatch(entries, compression: .lz4)
    let header = try sample.batch.header
    #expect(header.codec == .lz4)
    let table = Layout.bodyHeader + header.storedBytes
    for length in [4999, 5001, UInt32(Layout.entryBytesMax)] {
      let malformed = sample.body
        .replacing(at: table + 4, with: length)
        .updatingChecksum(at: 56, covering: table..<sample.body.count)
        .replacing(at: 44, with: length)
        .updatingChecksum(at: 0, covering: 4..<Layout.bodyHeader)
      let batch = try Batch(malformed)
      #expect(try batch.rows().map(\.length) == [Int(length)])
      #expect(errorCode { try batch.entries() } == .inconsistent, "\(length) bytes")
    }
  }

  @Test func corruptCompressedDataNeverYieldsWrongEntries() throws {
    let sample = SampleBatch(SampleBatch.entries([Sample.text(5000)]), compression: .lz4)
    let corrupt = try Batch(sample.body.flipped(at: Layout.bodyHeader))
    #expect(errorCode { try corrupt.entries() } == .badChecksum)
    // With valid checksums, the corrupt bytes reach the decompressor, which must stay in bounds.
    var generator = SeededGenerator(seed: 11)
    let stored = try sample.batch.header.storedBytes
    let payload = Layout.bodyHeader..<Layout.bodyHeader + stored
    for _ in 0..<300 {
      let offset = payload.lowerBound + generator.below(stored)
      let mutated = sample.body
        .replacing(at: offset, with: UInt8(truncatingIfNeeded: generator.next()))
        .updatingChecksum(at: 52, covering: payload)
        .updatingChecksum(at: 0, covering: 4..<Layout.bodyHeader)
      guard let entries = try? Batch(mutated).entries() else { continue }
      // The per-entry checksum rejects any output that differs from the original payload.
      #expect(entries == sample.entries)
    }
  }
}
