// SnapshotFile: a snapshot on the disk, and its state, block by block.
//
// What must always hold: it is this group's, and its configuration is one.

import LogBuffers
package import LogFormat
package import LogIO
package import LogRecovery
package import Raft

extension SnapshotInfo {
  package var name: SnapshotName { SnapshotName(index: position.index, term: position.term) }

  /// What the header of a file of so many bytes says.
  ///
  /// - Throws: `FormatError` if its configuration is none.
  package init(_ header: SnapshotHeader, bytes: Int) throws(FormatError) {
    self.init(
      position: LogPosition(term: header.name.term, index: header.name.index),
      configuration: ConfigurationEntry(
        index: header.configurationIndex,
        configuration: try Configuration(decoding: header.configuration.span)),
      uid: header.uid, bytes: bytes)
  }
}

/// A snapshot of a group.
package struct SnapshotFile: Sendable {
  package let info: SnapshotInfo
  private let content: SnapshotContent

  /// - Throws: `FormatError` if the file does not begin and end as a snapshot of this group; `StorageError` if it
  ///   cannot be read.
  package init(_ name: String, group: UID, in directory: any StorageDirectory) throws {
    content = try SnapshotContent(name, group: group, in: directory)
    info = try SnapshotInfo(content.header, bytes: content.bytes)
  }

  /// The state, from its beginning.
  package var state: SnapshotState { content.state }

  /// Reads all of it.
  ///
  /// - Throws: what `SnapshotState.next` throws.
  package func check() throws {
    var state = state
    while try state.next() != nil {}
  }

  /// True if the file of this name is whole, and the snapshot that is named.
  package static func holds(
    _ info: SnapshotInfo, _ name: String, group: UID, in directory: any StorageDirectory
  ) -> Bool {
    guard let file = try? SnapshotFile(name, group: group, in: directory), file.info == info else {
      return false
    }
    do {
      file.content.forgetCached()
      try file.check()
      return true
    } catch {
      return false
    }
  }
}
