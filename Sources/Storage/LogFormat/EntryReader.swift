// EntryReader: the entries of a batch, one after the other, without an array of them.
//
// What must always hold: what it gives was checked against its own checksum; behind a payload that is damaged it gives
// nothing.

import LogBuffers

/// Reads entries of a batch in their order: `Batch.reader(in:)`.
package struct EntryReader: ~Copyable {
  private let header: BatchHeader
  private let rows: BatchRows
  /// The payloads, raw, one behind the other.
  private let raw: Bytes
  private let range: ClosedRange<LogIndex>
  private var row = 0
  private var offset = 0

  init(
    _ header: BatchHeader, _ rows: BatchRows, raw: Bytes, in range: ClosedRange<LogIndex>
  ) {
    (self.header, self.rows, self.raw, self.range) = (header, rows, raw, range)
  }

  /// The next entry of the range; nil behind the last one.
  package mutating func next() throws(FormatError) -> Entry? {
    while row < rows.count {
      let (index, found) = (header.firstIndex + LogIndex(row), rows[row])
      guard index <= range.upperBound else { return nil }
      let start = offset
      offset += found.length
      row += 1
      guard index >= range.lowerBound else { continue }
      let payload = raw[start..<offset]
      guard CRC32C.checksum(payload.span) == found.checksum else {
        row = rows.count
        throw FormatError(
          .badChecksum, "the payload of entry \(index) does not match its checksum",
          at: Layout.bodyHeader + (header.codec == .none ? start : 0))
      }
      return Entry(
        index: index, term: found.term, kind: found.kind, payload: payload,
        checksum: found.checksum)
    }
    return nil
  }
}
