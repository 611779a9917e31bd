package import LogFormat

/// The place of a record's body in the log. It is the same on every replica.
///
/// A body is the record's fields and values, each as a u32 length followed by the bytes.
package struct RecordLocation: Hashable, Sendable {
  /// The index of the entry.
  package var index: LogIndex
  /// The offset in the entry's payload.
  package var offset: UInt32
  package var size: UInt32
}

/// The ID of a record and the location of its body.
package struct StreamRecord: Hashable, Sendable {
  package var id: StreamID
  package var location: RecordLocation
}
