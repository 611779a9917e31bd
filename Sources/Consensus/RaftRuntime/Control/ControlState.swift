import LogBuffers
import LogFormat

/// The replicated state that control entries build, in every kind of replica.
///
/// It is stored in the header of each snapshot and in row 0 of each checkpoint.
package struct ControlState: Hashable, Sendable {
  /// The active version. It never falls.
  package var version = 1
  /// The supported version of the program that wrote the initial state in entry 1.
  var founderVersion = 1
  /// The fingerprint of the database that the cluster adopted, or 0 if it started without data.
  var adoptedFingerprint: UInt64 = 0
  /// The epochs of the recent terms.
  var epochs = EpochHistory()
  /// Whether the state includes migrations of the entry after its last one.
  var isMigrating = false

  /// The bit for `isMigrating` in the number of epochs.
  private static let migratingBit: UInt8 = 0x80

  package init() {}

  init(from reader: inout ByteReader) throws(FormatError) {
    version = try reader.version()
    founderVersion = try reader.version()
    adoptedFingerprint = try reader.u64()
    let count = try reader.u8()
    isMigrating = count & Self.migratingBit != 0
    epochs = try EpochHistory(count: Int(count & ~Self.migratingBit), from: &reader)
  }

  func write(to writer: inout ByteWriter) {
    writer.version(version)
    writer.version(founderVersion)
    writer.u64(adoptedFingerprint)
    writer.u8(UInt8(epochs.epochs.count) | (isMigrating ? Self.migratingBit : 0))
    epochs.write(to: &writer)
  }
}

extension ByteReader {
  /// Reads a version of a state machine (u32).
  @_lifetime(self: copy self)
  mutating func version() throws(FormatError) -> Int {
    let version = try u32()
    guard version > 0 else { throw FormatError(.outOfRange, "0 is not a valid version") }
    return Int(version)
  }
}

extension ByteWriter {
  mutating func version(_ version: Int) { u32(UInt32(version)) }
}
