// Fuzzes the batch decoder. The input is an encoded batch body.
//
// Decoding must return a batch or throw, and never crash. If the batch passes verification:
// - Its entries match its header.
// - Decoding a subrange returns the same entries as decoding the entire batch.
// - Wrapping it in a frame leaves the body unchanged.
// - Its entries round-trip with every compression setting.

import FuzzSupport
import LogBuffers
import LogFormat

/// Writes the seed corpus and exits if `FUZZ_SEEDS` is set.
@c(LLVMFuzzerInitialize)
public func initialize(_: UnsafeMutableRawPointer?, _: UnsafeMutableRawPointer?) -> CInt {
  SeedCorpus.writeIfRequested(BatchSeeds.all)
}

/// Runs one input and traps if a check fails.
@c(LLVMFuzzerTestOneInput)
public func testOneInput(_ data: UnsafeRawPointer?, _ size: Int) -> CInt {
  unsafe fuzz(data, size) { BatchCheck.run(Bytes($0)) }
}

/// Mutates an input in place and returns its new size in bytes.
@c(LLVMFuzzerCustomMutator)
public func mutate(
  _ data: UnsafeMutableRawPointer?, _ size: Int, _ sizeMax: Int, _ seed: UInt32
) -> Int {
  unsafe Mutation.run(data, size, sizeMax, seed) { mutation in
    let range = 0..<mutation.bytes.count
    if !mutation.oneIn(4), let part = mutation.pick(BatchPatch.parts(mutation.bytes, in: range)) {
      mutation.mutate(part)
    } else {
      mutation.mutateAll()
    }
    let fixups = Fixups.random(using: &mutation.random)
    BatchPatch.fixUp(&mutation.bytes, in: 0..<mutation.bytes.count, fixups)
  }
}

private enum BatchCheck {
  private static let seed = FrameSeed(salt: 0x5EED)

  static func run(_ bytes: Bytes) {
    _ = try? BatchHeader(decoding: bytes.span)
    guard let batch = try? Batch(bytes) else { return }
    let header = batch.header
    expect(batch.bytes.count == header.bodyBytes, "body size does not match the header")
    expect(header.lastIndex >= header.firstIndex, "last index is less than first index")
    _ = try? batch.rows()
    _ = try? batch.entries()
    // Decode only the last entry, so that the decoder must skip earlier rows that may be invalid.
    _ = try? batch.entries(in: header.lastIndex...header.lastIndex)
    do throws(FormatError) {
      try batch.verify()
    } catch {
      expect(!error.message.isEmpty, "error has an empty message")
      return
    }
    checkValid(batch)
  }

  private static func checkValid(_ batch: Batch) {
    do throws(FormatError) {
      let entries = try batch.entries()
      checkEntries(entries, batch)
      let middle = batch.header.firstIndex + LogIndex(entries.count / 2)
      let tail = try batch.entries(in: middle...LogIndex.max)
      expect(tail == Array(entries[(entries.count / 2)...]), "partial and full decoding differ")
      try checkFraming(batch)
      for compression in Compression.allCases { try checkRoundTrip(entries, batch, compression) }
    } catch {
      fail("verified batch failed to decode: \(error)")
    }
  }

  private static func checkEntries(_ entries: [Entry], _ batch: Batch) {
    let header = batch.header
    expect(entries.map(\.index) == Array(header.indices), "entry indices do not match the header")
    expect(entries[0].term == header.firstTerm, "first term does not match the header")
    expect(
      entries.reduce(0) { $0 + $1.payload.count } == header.rawBytes,
      "total payload size does not match the header")
    for (a, b) in zip(entries, entries.dropFirst()) {
      expect(a.term <= b.term, "term decreases at entry \(b.index)")
    }
    for entry in entries {
      expect(
        CRC32C.checksum(entry.payload.span) == entry.checksum,
        "entry \(entry.index) does not match its checksum")
    }
  }

  /// Checks that framing, which pads the batch to a page boundary, leaves the body unchanged.
  private static func checkFraming(_ batch: Batch) throws(FormatError) {
    let frame = Frame(
      kind: .batch, ordinal: 7, durableOrdinal: 3, manifestEdit: 11, previousChecksum: 13)
    let written = try FramedBatch(adopting: batch).framed(frame, seed: seed)
    let read = try Frame(decoding: written.bytes.span, seed: seed)
    expect(read == written.frame, "frame does not round-trip")
    expect(written.bytes.count == read.extent, "frame extent does not match the encoded size")
    let body = written.bytes[Layout.frameHeader..<Layout.frameHeader + read.bodyBytes]
    expect(body == batch.bytes, "framing changed the batch body")
  }

  /// Checks that `entries` survive being encoded into a new batch with `compression`.
  private static func checkRoundTrip(
    _ entries: [Entry], _ batch: Batch, _ compression: Compression
  ) throws(FormatError) {
    let bytes = encodedBody(entries, group: batch.header.group, compression)
    let rebuilt = try Batch(bytes)
    try rebuilt.verify()
    let decoded = try rebuilt.entries()
    expect(decoded == entries, "entries do not round-trip")
  }
}

/// Encodes `entries` as a batch body without a frame.
private func encodedBody(_ entries: [Entry], group: UID, _ compression: Compression) -> Bytes {
  var builder = BatchBuilder(group: group, firstIndex: entries[0].index)
  for entry in entries { builder.append(entry) }
  let frame = Frame(
    kind: .batch, ordinal: 1, durableOrdinal: 0, manifestEdit: 0, previousChecksum: 0)
  let written = builder.finish(compression).framed(frame, seed: FrameSeed(salt: 0))
  return written.bytes[Layout.frameHeader..<Layout.frameHeader + written.frame.bodyBytes]
}

private enum BatchSeeds {
  static func all() -> [SeedCorpus.Seed] {
    let text = "an entry that is long enough to be compressed, and says the same again and again; "
    let long = String(repeating: text, count: 60)
    let payloads: [(name: String, payloads: [String])] = [
      ("empty", [""]), ("one", ["one"]), ("some", ["first", "", "third", long]),
      ("many", (1...40).map { "entry \($0)" }), ("long", [long, long]),
    ]
    return payloads.flatMap { name, payloads in
      Compression.allCases.map { compression in
        let entries = payloads.enumerated().map { i, payload in
          Entry(
            index: 100 + LogIndex(i), term: 5 + Term(i / 2),
            time: LogTime(milliseconds: 1 << 40 + UInt64(i / 3)),
            kind: EntryKind(rawValue: UInt8(1 + i % 3)), payload: Bytes(payload))
        }
        let body = encodedBody(entries, group: UID(high: 1, low: 2), compression)
        return ("\(name)-\(compression)", body.array)
      }
    }
  }
}
