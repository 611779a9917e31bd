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
/// `rows(replacing:)` returns only the rows that change. Insert or replace each of them,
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

  private let rows: [Row]
  /// The value of row 0 that this checkpoint replaces.
  private var previousHeader: Bytes?
  var header: Bytes? { rows.first { $0.id == 0 }?.value }

  /// Returns the rows to insert or replace, in no particular order.
  ///
  /// - Parameter stored: The value of row 0, read in the same transaction, or `nil` if there is none.
  /// - Throws: `StateError` if that is not what this node saved last, because another process has
  ///   used or replaced the database. The transaction must then roll back.
  public func rows(replacing stored: (some Sequence<UInt8>)?) throws -> [Row] {
    guard stored.map({ Bytes($0) }) == previousHeader else { throw Self.mismatch }
    return rows
  }

  static var mismatch: StateError {
    StateError(
      description:
        "checkpoint row 0 is not the one that this node saved last: either apply did not "
        + "save its checkpoint, or another process has changed the database; stop every node that "
        + "uses it, keep a copy, and give each node a database of its own, which may be empty")
  }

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
    records: [IdempotencyTable.Record], replacing previousHeader: Bytes?
  ) {
    self.previousHeader = previousHeader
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
