import LogBuffers

/// Iterates over the entries of a batch, verifying the checksum of each.
///
/// Create a reader with `Batch.reader(in:)`. After a checksum error, it returns no more entries.
package struct EntryReader: ~Copyable {
  private let header: BatchHeader
  private let rows: BatchRows
  /// The concatenated, uncompressed payloads.
  private let payloads: Bytes
  private let range: ClosedRange<LogIndex>
  private var rowIndex: Int
  private var offset = 0

  /// Creates a reader. `payloads` starts with the payload of `fromRow`.
  init(
    _ header: BatchHeader, _ rows: BatchRows, payloads: Bytes, in range: ClosedRange<LogIndex>,
    fromRow: Int = 0
  ) {
    rowIndex = fromRow
    (self.header, self.rows, self.payloads, self.range) = (header, rows, payloads, range)
  }

  /// Returns the next entry, or `nil` at the end of the range.
  package mutating func next() throws(FormatError) -> Entry? {
    while rowIndex < rows.count {
      let (index, metadata) = (header.firstIndex + LogIndex(rowIndex), rows[rowIndex])
      guard index <= range.upperBound else { return nil }
      let start = offset
      offset += metadata.length
      rowIndex += 1
      guard index >= range.lowerBound else { continue }
      let payload = payloads[start..<offset]
      guard CRC32C.checksum(payload.span) == metadata.checksum else {
        rowIndex = rows.count
        throw FormatError(
          .badChecksum, "payload checksum mismatch in entry \(index)",
          at: Layout.bodyHeader + (header.codec == .none ? start : 0))
      }
      return Entry(
        index: index, term: metadata.term, time: metadata.time, kind: metadata.kind,
        payload: payload,
        checksum: metadata.checksum)
    }
    return nil
  }
}
