import LogBuffers
package import LogFormat
package import LogIO
import LogRecovery
package import Raft

/// The persistent state of a node that does not belong to a cluster yet, in the file `forming`.
///
/// The file is replaced atomically by a rename. Once it records the initial configuration, that
/// configuration never changes. The file is removed when the node has bootstrapped or joined a
/// cluster.
///
///     offset size
///          0    8  magic "RLFORM\0" 0x01
///          8    4  CRC32C of all following bytes
///         12    4  major, minor version (u16 each)
///         16   16  incarnation: the random, permanent identity of the directory
///         32    4  n: length of the initial configuration, or 0 if there is none yet
///         36    n  initial configuration
package struct BootstrapFile: Hashable, Sendable {
  static let magic: UInt64 = 0x0100_4D52_4F46_4C52  // "RLFORM\0\u{1}"
  private static let fixedBytes = 36

  package var incarnation: UID
  /// The configuration that this node has agreed to, or `nil` until the node knows the incarnations
  /// of all initial members.
  package var initialConfiguration: Configuration?

  package init(incarnation: UID, initialConfiguration: Configuration? = nil) {
    self.incarnation = incarnation
    self.initialConfiguration = initialConfiguration
  }

  var encoded: Bytes {
    let configuration = initialConfiguration?.encoded ?? Bytes()
    var writer = ByteWriter(magic: Self.magic, capacity: Self.fixedBytes + configuration.count)
    writer.u16(FormatVersion.major)
    writer.u16(FormatVersion.minor)
    writer.uid(incarnation)
    writer.u32(UInt32(configuration.count))
    writer.bytes(configuration.span)
    writer.storeChecksum()
    return writer.finish()
  }

  init(decoding bytes: RawSpan) throws(FormatError) {
    var reader = ByteReader(bytes)
    guard try reader.u64() == Self.magic else {
      throw FormatError(.badMagic, "not a bootstrap file")
    }
    let checksum = try reader.u32()
    // Verify the checksum before the version, so that a corrupt version field is reported as
    // corruption and not as an unsupported version. This is possible because the first 16 bytes
    // have the same layout in all versions.
    guard CRC32C.checksum(bytes.extracting(12...)) == checksum else {
      throw FormatError(.badChecksum, "bootstrap file checksum mismatch", at: 8)
    }
    let major = try reader.u16()
    guard major == FormatVersion.major else {
      throw FormatVersion.error(for: "bootstrap file", major: major)
    }
    try reader.skip(2)
    incarnation = try reader.uid()
    let length = Int(try reader.u32())
    let configuration = try reader.span(length)
    guard reader.remaining == 0 else {
      throw FormatError(.inconsistent, "trailing bytes after the configuration", at: reader.offset)
    }
    if length > 0 { initialConfiguration = try Configuration(decoding: configuration) }
  }
}

extension BootstrapFile {
  /// Reads the bootstrap file in `directory`, or returns `nil` if it does not exist.
  ///
  /// - Throws: `StorageError`, or `FormatError` if the file cannot be decoded. A crash cannot cause
  ///   a decoding error, because the file is written atomically.
  package static func read(in directory: any StorageDirectory) throws -> BootstrapFile? {
    do {
      let file = try directory.open(DirectoryEvidence.FileNames.bootstrap, .read)
      let bytes = try file.read(SnapshotHeader.configurationBytesMax, at: 0)
      return try BootstrapFile(decoding: bytes.span)
    } catch let error as StorageError where error.isNotFound {
      return nil
    }
  }

  /// Atomically replaces the bootstrap file. The new file is durable when this method returns.
  package func write(in directory: any StorageDirectory) throws(StorageError) {
    let temporary = DirectoryEvidence.FileNames.bootstrapTemporary
    var executor = DiskExecutor(directory: directory)
    try executor.run([
      .create(temporary, zeros: 0), .write(temporary, encoded, at: 0), .sync(temporary),
      .close(temporary), .rename(temporary, to: DirectoryEvidence.FileNames.bootstrap),
      .syncDirectory(nil),
    ])
  }

  /// Durably removes the bootstrap file, once the node belongs to a cluster.
  static func remove(in directory: any StorageDirectory) throws(StorageError) {
    var executor = DiskExecutor(directory: directory)
    try executor.run([.remove(DirectoryEvidence.FileNames.bootstrap), .syncDirectory(nil)])
  }
}
