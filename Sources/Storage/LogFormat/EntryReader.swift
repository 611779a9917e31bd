import LogBuffers

/// Iterates over the entries of a batch, verifying the checksum of each.
///
/// Create a reader with `Batch.reader(in:)`. After a checksum error, it returns no more entries.
package struct EntryReader: ~Copyable {
  private let header: BatchHeader
  private let rows: BatchRows
  /// The concatenated, uncompressed payloads.
  private let raw: Bytes
  private let range: ClosedRange<LogIndex>
  private var row = 0
  private var offset = 0

  init(
    _ header: BatchHeader, _ rows: BatchRows, raw: Bytes, in range: ClosedRange<LogIndex>
  ) {
    (self.header, self.rows, self.raw, self.range) = (header, rows, raw, range)
  }

  /// Returns the next entry, or `nil` at the end of the range.
  package mutating func next() throws(FormatError) -> Entry? {
    while row < rows.count {
      let (index, metadata) = (header.firstIndex + LogIndex(row), rows[row])
      guard index <= range.upperBound else { return nil }
      let start = offset
      offset += metadata.length
      row += 1
      guard index >= range.lowerBound else { continue }
      let payload = raw[start..<offset]
      guard CRC32C.checksum(payload.span) == metadata.checksum else {
        row = rows.count
        throw FormatError(
          .badChecksum, "payload checksum mismatch in entry \(index)",
          at: Layout.bodyHeader + (header.codec == .none ? start : 0))
      }
      return Entry(
        index: index, term: metadata.term, kind: metadata.kind, payload: payload,
        checksum: metadata.checksum)
    }
    return nil
  }
}
