// Batch: the body that travels. The unit of group commit, of integrity, of replication, of repair.
//
// The same bytes everywhere: on the leader's disk, on the wire, on the follower's disk.
//
//   offset size
//        0    4  CRC32C of bytes 4 ..< 64
//        4    1  codec: 0 none, 1 LZ4 block
//        5    3  zero
//        8   16  group
//       24    8  index of the first entry
//       32    8  term of the first entry
//       40    4  count of entries
//       44    4  bytes of all payloads, raw
//       48    4  bytes of all payloads, as stored
//       52    4  CRC32C of the payloads as stored
//       56    4  CRC32C of the table
//       60    4  zero
//       64    n  payloads as stored
//     64+n 12*c  table, a row an entry: u8 kind, u24 term above the first's; u32 length of the raw
//                payload; u32 its CRC32C
//
// What must always hold: the header's checksum covers group and first index, so a body never passes
// for another's; table and payload have checksums of their own, so index, term and checksum of each
// entry survive the rot of its payload. Terms never fall within a batch.

package import LogBuffers

/// How payloads are stored in a batch.
package enum Codec: UInt8, Sendable, CaseIterable {
  case none = 0
  case lz4 = 1
}

/// The fields in front of a batch, checked against their checksum and bounds.
package struct BatchHeader: Hashable, Sendable {
  package var codec: Codec
  package var group: UID
  package var firstIndex: LogIndex
  package var firstTerm: Term
  package var count: Int
  /// Bytes of all payloads, raw.
  package var rawBytes: Int
  /// Bytes of all payloads, as stored.
  package var storedBytes: Int
  package var payloadChecksum: UInt32
  package var tableChecksum: UInt32
  /// The checksum of this header: with the two above it vouches for the whole body.
  package var checksum: UInt32

  package var lastIndex: LogIndex { firstIndex + LogIndex(count) - 1 }
  package var indices: ClosedRange<LogIndex> { firstIndex...lastIndex }
  /// Bytes of the whole body.
  package var bodyBytes: Int { Layout.bodyHeader + storedBytes + count * Layout.tableRow }

  /// Decodes and checks the header at the front of `bytes`.
  package init(decoding bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    checksum = try reader.u32()
    let codecByte = try reader.u8()
    let reservedA = (try reader.u8(), try reader.u16())
    group = try reader.uid()
    firstIndex = try reader.counter()
    firstTerm = try reader.counter()
    count = Int(try reader.u32())
    rawBytes = Int(try reader.u32())
    storedBytes = Int(try reader.u32())
    payloadChecksum = try reader.u32()
    tableChecksum = try reader.u32()
    let reservedB = try reader.u32()
    guard CRC32C.checksum(bytes.extracting(4..<Layout.bodyHeader)) == checksum else {
      throw FormatError(.badChecksum, "the batch header's checksum is wrong")
    }
    guard let codec = Codec(rawValue: codecByte), reservedA == (0, 0), reservedB == 0 else {
      throw FormatError(.unsupported, "a batch with codec \(codecByte)", at: 4)
    }
    self.codec = codec
    guard count >= 1, count <= Layout.batchEntriesMax else {
      throw FormatError(.outOfRange, "a batch of \(count) entries", at: 40)
    }
    guard firstIndex >= 1 else {
      throw FormatError(.outOfRange, "a batch at index \(firstIndex)", at: 24)
    }
    guard rawBytes <= Layout.entryBytesMax, storedBytes <= rawBytes,
      codec == .lz4 || storedBytes == rawBytes
    else {
      throw FormatError(
        .outOfRange, "a batch with \(rawBytes) payload bytes stored as \(storedBytes)", at: 44)
    }
  }
}

extension BatchHeader {
  /// What tells this batch from every other one of its group.
  package var identity: BatchIdentity {
    BatchIdentity(checksum: checksum, payloadChecksum: payloadChecksum)
  }
}

/// The header's own checksum is not enough. The table of a batch of one entry, stored as it is, ends with the checksum of
/// all payloads, and a checksum over something and its checksum says nothing of it any more: the table's checksum cancels
/// the payload's.
package struct BatchIdentity: Hashable, Sendable {
  let checksum: UInt32
  let payloadChecksum: UInt32
}

/// One row of a batch's table.
package struct BatchRow: Hashable, Sendable {
  package var term: Term
  package var kind: EntryKind
  /// Bytes of the raw payload.
  package var length: Int
  /// CRC32C of the raw payload.
  package var checksum: UInt32
}

/// The table of a batch. Rows are read when they are asked for.
package struct BatchRows: RandomAccessCollection, Hashable, Sendable {
  private let bytes: Bytes
  private let firstTerm: Term

  fileprivate init(_ bytes: Bytes, above firstTerm: Term) {
    (self.bytes, self.firstTerm) = (bytes, firstTerm)
  }

  package var startIndex: Int { 0 }
  package var endIndex: Int { bytes.count / Layout.tableRow }

  package subscript(i: Int) -> BatchRow {
    let row = bytes.span.extracting(i * Layout.tableRow..<(i + 1) * Layout.tableRow)
    func word(_ offset: Int) -> UInt32 {
      UInt32(littleEndian: unsafe row.unsafeLoadUnaligned(fromByteOffset: offset, as: UInt32.self))
    }
    return BatchRow(
      term: firstTerm &+ Term(word(0) >> 8),
      kind: EntryKind(rawValue: UInt8(truncatingIfNeeded: word(0))), length: Int(word(4)),
      checksum: word(8))
  }
}

/// A batch: its bytes, with the header already decoded and checked.
package struct Batch: Sendable {
  package let header: BatchHeader
  /// The body, whole.
  package let bytes: Bytes

  /// Takes the body at the front of `bytes`; only the header is checked.
  package init(_ bytes: Bytes) throws(FormatError) {
    header = try BatchHeader(decoding: bytes.span)
    guard bytes.count >= header.bodyBytes else {
      throw FormatError(.truncated, "a batch of \(header.bodyBytes) bytes, \(bytes.count) present")
    }
    self.bytes = bytes[0..<header.bodyBytes]
  }

  /// The payloads as they are stored.
  package var storedPayload: Bytes {
    bytes[Layout.bodyHeader..<Layout.bodyHeader + header.storedBytes]
  }

  private var tableRange: Range<Int> {
    Layout.bodyHeader + header.storedBytes..<header.bodyBytes
  }

  /// Checks payload and table against their checksums without decoding them.
  package func verifyChecksums() throws(FormatError) {
    guard CRC32C.checksum(storedPayload.span) == header.payloadChecksum else {
      throw FormatError(.badChecksum, "the payload's checksum is wrong", at: Layout.bodyHeader)
    }
    try verifyTable()
  }

  private func verifyTable() throws(FormatError) {
    guard CRC32C.checksum(bytes[tableRange].span) == header.tableChecksum else {
      throw FormatError(
        .badChecksum, "the table's checksum is wrong", at: tableRange.lowerBound)
    }
  }

  /// The table, checked: index, term and checksum of each entry, readable even where a payload
  /// is not.
  package func rows() throws(FormatError) -> BatchRows {
    try verifyTable()
    let rows = BatchRows(bytes[tableRange], above: header.firstTerm)
    var total = 0
    var term = header.firstTerm
    for (i, row) in rows.enumerated() {
      guard row.term >= term, i > 0 || row.term == header.firstTerm else {
        throw FormatError(
          .inconsistent, "terms fall within a batch",
          at: tableRange.lowerBound + i * Layout.tableRow)
      }
      term = row.term
      total += row.length
    }
    guard total == header.rawBytes else {
      throw FormatError(
        .inconsistent, "lengths in the table add up to \(total), not \(header.rawBytes)",
        at: tableRange.lowerBound)
    }
    return rows
  }

  /// The terms of its entries from `index` on, which is one of theirs.
  package func termRuns(from index: LogIndex) throws(FormatError) -> TermRuns {
    let rows = try rows()
    var runs = TermRuns()
    for i in Int(index - header.firstIndex)..<rows.count {
      let term = rows[i].term
      guard runs.last?.term != term else { continue }
      runs.append(TermRun(firstIndex: header.firstIndex + LogIndex(i), term: term))
      // They never fall: most batches are of one term.
      if rows[rows.count - 1].term == term { break }
    }
    return runs
  }

  /// The entries whose index lies in `range`, each checked against its checksum.
  ///
  /// Payloads are slices: of this batch's bytes where it is stored raw, of one decompressed run
  /// otherwise.
  package func entries(
    in range: ClosedRange<LogIndex> = 1...LogIndex.max
  ) throws(FormatError) -> [Entry] {
    var reader = try reader(in: range)
    var entries: [Entry] = []
    entries.reserveCapacity(header.count)
    while let entry = try reader.next() { entries.append(entry) }
    return entries
  }

  /// The same for who needs them one after the other, and no array of them.
  package func reader(
    in range: ClosedRange<LogIndex> = 1...LogIndex.max
  ) throws(FormatError) -> EntryReader {
    EntryReader(header, try rows(), raw: try rawPayload(), in: range)
  }

  /// The payloads one behind the other, decompressed if need be.
  private func rawPayload() throws(FormatError) -> Bytes {
    switch header.codec {
    case .none: return storedPayload
    case .lz4:
      // Hostile input must not reach the decompressor's arithmetic: check first.
      guard CRC32C.checksum(storedPayload.span) == header.payloadChecksum else {
        throw FormatError(.badChecksum, "the payload's checksum is wrong", at: Layout.bodyHeader)
      }
      return try LZ4.decompress(storedPayload.span, rawBytes: header.rawBytes)
    }
  }

  /// Checks everything that can be checked: both checksums, the table, every payload.
  package func verify() throws(FormatError) {
    try verifyChecksums()
    var reader = try reader()
    while try reader.next() != nil {}
  }
}
