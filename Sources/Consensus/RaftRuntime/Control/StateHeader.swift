import LogBuffers
import LogFormat
package import LogStorage

/// The start of the state in a node's snapshot, before the data of its `ReplicaState`.
///
/// The encoding is an eight-byte magic number, the kind (u8), and a record that contains
/// `writerVersion` (u32) and the `ControlState`.
package struct StateHeader: Sendable {
  private static let magic = Bytes([0xFF, 0xFF, 0xFF, 0xFF] + Array("RLST".utf8))

  let kind: ReplicaKind
  /// The supported version of the program that wrote the snapshot.
  let writerVersion: Int
  let control: ControlState

  init(of state: any ReplicaState) {
    (kind, writerVersion, control) = (state.kind, state.supportedVersion, state.control)
  }

  /// Reads the header, and stores its versions in `reader`.
  ///
  /// - Throws: `StateError` if the snapshot contains another kind or format of state.
  package init(from reader: inout StateReader, expecting kind: ReplicaKind) throws {
    let hasMagic = try reader.read(min(Self.magic.count, reader.remaining)) == Self.magic
    try kind.validate(hasMagic ? reader.read(1)[0] : nil, of: "snapshot")
    self.kind = kind
    let record = try reader.readRecord() ?? Bytes()
    var fields = ByteReader(record.span)
    writerVersion = try fields.version()
    control = try ControlState(from: &fields)
    (reader.version, reader.writerVersion) = (control.version, writerVersion)
    reader.founderVersion = control.founderVersion
  }

  func write(to writer: inout StateWriter) throws {
    var fields = ByteWriter(capacity: 16)
    fields.version(writerVersion)
    control.write(to: &fields)
    try writer.write(Self.magic.array + [kind.rawValue])
    try writer.write(record: fields.finish())
  }
}
