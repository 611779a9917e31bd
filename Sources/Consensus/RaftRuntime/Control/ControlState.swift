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

  package init() {}

  init(from reader: inout ByteReader) throws(FormatError) {
    version = try reader.version()
    founderVersion = try reader.version()
    adoptedFingerprint = try reader.u64()
    let count = Int(try reader.u8())
    epochs = try EpochHistory(count: count, from: &reader)
  }

  func write(to writer: inout ByteWriter) {
    writer.version(version)
    writer.version(founderVersion)
    writer.u64(adoptedFingerprint)
    writer.u8(UInt8(epochs.epochs.count))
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
