import LogBuffers
package import LogFormat
package import LogIO
package import LogRecovery
package import Raft

extension SnapshotInfo {
  package var name: SnapshotName { SnapshotName(index: position.index, term: position.term) }

  /// Describes a snapshot, given its header and its file size in bytes.
  ///
  /// - Throws: `FormatError` if the configuration in the header is invalid.
  package init(_ header: SnapshotHeader, bytes: Int) throws(FormatError) {
    self.init(
      position: LogPosition(term: header.name.term, index: header.name.index),
      configuration: ConfigurationEntry(
        index: header.configurationIndex,
        configuration: try Configuration(decoding: header.configuration.span)),
      uid: header.uid, bytes: bytes, boundary: header.boundary, time: header.time)
  }

  /// Returns whether this is the snapshot of a file that describes itself as `stored`.
  func describes(_ stored: SnapshotInfo) -> Bool {
    var stored = stored
    // A leader that has compacted its log past the stored boundary sends a later one.
    if boundary.index > stored.boundary.index { stored.boundary = boundary }
    return stored == self
  }
}

/// An open snapshot file whose group ID and configuration have been validated.
package struct SnapshotFile: Sendable {
  package let info: SnapshotInfo
  package let content: SnapshotContent

  /// Opens a snapshot and validates its header and footer.
  ///
  /// - Throws: `FormatError` if either is invalid or the snapshot belongs to another cluster, or
  ///   `StorageError` if the file cannot be read.
  package init(_ name: String, group: UID, in directory: any StorageDirectory) throws {
    try self.init(SnapshotContent(name, group: group, in: directory))
  }

  init(_ content: SnapshotContent) throws {
    self.content = content
    info = try SnapshotInfo(content.header, bytes: content.fileBytes)
  }

  /// The uncompressed size of the state.
  package var stateBytes: Int { content.footer.stateBytes }

  /// A new reader for the serialized state, positioned at the first block.
  package var stateReader: SnapshotStateReader { content.state }

  /// Reads every block to verify its checksum.
  ///
  /// - Throws: Any error from `SnapshotStateReader.next`.
  package func verify() throws { try content.verify() }

  /// Verifies the named file, bypassing the page cache, and returns its description.
  static func verifyOnDevice(_ name: String, group: UID, in directory: any StorageDirectory) throws
    -> SnapshotInfo
  {
    try directory.open(name, .read).dropPageCache()
    let file = try SnapshotFile(name, group: group, in: directory)
    try file.verify()
    return file.info
  }

  /// Returns whether the named file is readable, is intact on disk and matches `info`, or `nil` if
  /// a transient error such as `EMFILE` prevented the check.
  package static func isValid(
    _ info: SnapshotInfo, _ name: String, group: UID, in directory: any StorageDirectory
  ) -> Bool? {
    do {
      return info.describes(try verifyOnDevice(name, group: group, in: directory))
    } catch let error as StorageError where !error.isFileSpecific {
      return nil
    } catch {
      return false
    }
  }
}
