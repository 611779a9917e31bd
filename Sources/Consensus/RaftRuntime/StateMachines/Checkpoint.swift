public import LogBuffers
import LogFormat
import LogStorage

/// The node's bookkeeping for a `PersistentStateMachine`: the identity of the cluster, the index of
/// the last applied entry and the idempotency keys.
///
/// It consists of opaque rows. Store them in a table of their own:
///
///     CREATE TABLE checkpoint (id INTEGER PRIMARY KEY, value BLOB NOT NULL)
///
/// `CommandBatch.checkpoint(_:replacing:)` returns only the rows that change. Insert or replace each,
/// and never delete a row. IDs are reused, so the table has at most 100,001 rows.
public struct Checkpoint: Sendable {
  /// One row of the checkpoint table.
  public struct Row: Hashable, Sendable {
    /// The primary key, from 0 through 100,000.
    public let id: Int
    /// The opaque contents.
    public let value: Bytes

    /// Creates a row from the stored columns.
    public init(id: Int, value: some Sequence<UInt8>) {
      self.id = id
      self.value = Bytes(value)
    }
  }

  /// The rows, in no particular order.
  public let rows: [Row]

  /// Creates a checkpoint from all stored rows, or returns `nil` if there are none.
  public init?(rows: [Row]) {
    guard !rows.isEmpty else { return nil }
    self.rows = rows
  }

  // Row 0 contains the format (u8), the group ID, the index (u64), the number of keys that were
  // ever inserted (u64) and the `ControlState`. The other rows are a ring buffer of
  // `IdempotencyTable.Record`.
  private static let format: UInt8 = 3

  init(
    group: UID, index: LogIndex, control: ControlState, keyCount: Int,
    records: [IdempotencyTable.Record]
  ) {
    var header = ByteWriter(capacity: 64)
    header.u8(Self.format)
    header.uid(group)
    header.u64(index)
    header.u64(UInt64(keyCount))
    control.write(to: &header)
    rows =
      [Row(id: 0, value: header.finish())]
      + records.map { Row(id: 1 + $0.sequence % IdempotencyTable.keysMax, value: $0.encoded) }
  }

  /// Returns the index in the value of row 0, or 0 if it has none.
  static func index(in header: Bytes?) -> LogIndex {
    header?.dropFirst(17).prefix(8).reversed().reduce(0) { $0 << 8 | LogIndex($1) } ?? 0
  }

  func decode() throws -> (
    group: UID, index: LogIndex, control: ControlState, keys: IdempotencyTable
  ) {
    let headers = rows.filter { $0.id == 0 }
    guard headers.count == 1, let header = headers.first?.value, header.first == Self.format else {
      throw StateError(
        description: "checkpoint row 0 is missing, duplicated or not of format \(Self.format); "
          + "save every checkpoint row under its ID, and load all of them")
    }
    do {
      var reader = ByteReader(header.span)
      try reader.skip(1)
      let (group, index, count) = (try reader.uid(), try reader.counter(), try reader.counter())
      let control = try ControlState(from: &reader)
      let records = try rows.filter { $0.id != 0 }.map {
        try IdempotencyTable.Record(decoding: $0.value)
      }
      return (group, index, control, try IdempotencyTable(records, insertedCount: Int(count)))
    } catch let error as FormatError {
      throw StateError(
        description: "a checkpoint row is corrupt (\(error.message)); store the values as binary "
          + "data. A node that still has its log can then start with an empty database; keep this "
          + "one until it has")
    }
  }
}
