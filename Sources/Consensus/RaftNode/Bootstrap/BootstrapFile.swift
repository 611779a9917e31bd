// BootstrapFile: what a directory holds before its node belongs to a group: `forming`.
//
//   offset size
//        0    8  magic "RLFORM\0" 0x01
//        8    4  CRC32C of everything behind it
//       12    4  major, minor version (u16 each)
//       16   16  incarnation: the directory's name, drawn once
//       32    4  n: bytes of the founders' configuration; 0 while the node has agreed to none
//       36    n  the configuration
//
// What must always hold: it is replaced whole, by a rename; the founders that it names once it names
// for ever. It goes when the directory has its first snapshot.

import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery
package import Raft

package struct BootstrapFile: Hashable, Sendable {
  static let magic: UInt64 = 0x0100_4D52_4F46_4C52  // "RLFORM\0\u{1}"
  private static let fixedBytes = 36

  package var incarnation: UID
  /// The group that this node has agreed to found; nil while it does not know all of them.
  package var founders: Configuration?

  package init(incarnation: UID, founders: Configuration? = nil) {
    self.incarnation = incarnation
    self.founders = founders
  }

  var encoded: Bytes {
    let configuration = founders?.encoded ?? Bytes()
    var writer = ByteWriter(capacity: Self.fixedBytes + configuration.count)
    writer.u64(Self.magic)
    writer.u32(0)
    writer.u16(FormatVersion.major)
    writer.u16(FormatVersion.minor)
    writer.u64(incarnation.high)
    writer.u64(incarnation.low)
    writer.u32(UInt32(configuration.count))
    writer.bytes(configuration.span)
    let checksum = writer.crc32c(12..<writer.count)
    writer.replace(at: 8, with: checksum)
    return writer.finish()
  }

  init(decoding bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic else {
      throw FormatError(.badMagic, "not a file of a node that is forming a group")
    }
    let checksum = try reader.u32()
    // Up to the version every format is the same: one that is not known is told from a damaged one.
    guard CRC32C.checksum(bytes.extracting(12...)) == checksum else {
      throw FormatError(.badChecksum, "its checksum is wrong", at: 8)
    }
    let major = try reader.u16()
    guard major == FormatVersion.major else {
      throw FormatError(.unsupported, "it is of format \(major)", at: 12)
    }
    try reader.skip(2)
    incarnation = UID(high: try reader.u64(), low: try reader.u64())
    let length = Int(try reader.u32())
    let configuration = try reader.span(length)
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "bytes behind the founders", at: reader.offset)
    }
    if length > 0 { founders = try Configuration(decoding: configuration) }
  }
}

extension BootstrapFile {
  /// What is in `directory`; nil if there is none.
  ///
  /// - Throws: `StorageError`, or `FormatError` for one that does not decode: it is durable before its
  ///   node says a word, so that no crash leaves half of one.
  package static func read(in directory: any StorageDirectory) throws -> BootstrapFile? {
    do {
      let file = try directory.open(DirectoryEvidence.Names.forming, .read)
      let bytes = try file.read(SnapshotHeader.configurationBytesMax, at: 0)
      return try BootstrapFile(decoding: bytes.span)
    } catch let error as StorageError where error.isNotFound {
      return nil
    }
  }

  /// Replaces what is there; durable when this returns.
  package func write(in directory: any StorageDirectory) throws(StorageError) {
    let temporary = DirectoryEvidence.Names.formingTemporary
    var executor = DiskExecutor(directory: directory)
    try executor.run([
      .create(temporary, zeros: 0), .write(temporary, encoded, at: 0), .sync(temporary),
      .close(temporary), .rename(temporary, to: DirectoryEvidence.Names.forming),
      .syncDirectory(nil),
    ])
  }

  /// Takes it away: the directory is that of a member.
  static func remove(in directory: any StorageDirectory) throws(StorageError) {
    var executor = DiskExecutor(directory: directory)
    try executor.run([.remove(DirectoryEvidence.Names.forming), .syncDirectory(nil)])
  }
}
