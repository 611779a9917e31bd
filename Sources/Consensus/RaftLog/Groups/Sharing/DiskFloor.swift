import LogIO
import LogRecovery
import Synchronization
import SystemPackage

/// Keeps the last free bytes of a host's disk for the directory group, which deletes the others.
///
/// A grant does not suffice, because a follower outside the quorum receives whatever the leader admits.
/// Running logs stop at the floor. Recovery, manifests and snapshots may use half of it, because a
/// replica cannot serve reads or compact its log without them.
final class DiskFloor: Sendable {
  let bytes: Int
  private let pendingBytes = Atomic(0)
  private let hasRefusedRecovery = Atomic(false)

  init(bytes: Int) { self.bytes = bytes }

  /// Returns a directory whose files fail to grow beyond the floor, as if the disk were full.
  func limiting(_ directory: any StorageDirectory) -> any StorageDirectory {
    Directory(directory, self)
  }

  /// Reports that the log in a limited directory is running.
  func endRecovery(of directory: any StorageDirectory) {
    (directory as? Directory)?.isRecovering.store(false, ordering: .relaxed)
  }

  /// Returns whether a recovery has run out of space since the last call.
  func takeRefusedRecovery() -> Bool { hasRefusedRecovery.exchange(false, ordering: .relaxed) }

  private final class Directory: ForwardingDirectory {
    let directory: any StorageDirectory
    let floor: DiskFloor
    let isRecovering = Atomic(true)

    init(_ directory: any StorageDirectory, _ floor: DiskFloor) {
      (self.directory, self.floor) = (directory, floor)
    }

    func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
      let file = try directory.open(name, access)
      guard access != .read else { return file }
      let isSegment = SegmentName(name) != nil || DirectoryEvidence.FileNames.isPreallocated(name)
      return File(file, in: self, isSegment: isSegment)
    }
  }

  private final class File: ForwardingFile {
    let file: any StorageFile
    private let parent: Directory
    private let isSegment: Bool
    /// A lower bound on the size.
    private let knownSize = Atomic(0)

    init(_ file: any StorageFile, in parent: Directory, isSegment: Bool) {
      (self.file, self.parent, self.isSegment) = (file, parent, isSegment)
    }

    private func grow(to end: Int, _ body: () throws(StorageError) -> Void) throws(StorageError) {
      guard end > knownSize.load(ordering: .relaxed) else { return try body() }
      let (size, floor) = (try file.size(), parent.floor)
      knownSize.store(size, ordering: .relaxed)
      guard end > size else { return try body() }
      let pending = floor.pendingBytes.add(end - size, ordering: .relaxed).newValue
      defer { floor.pendingBytes.subtract(end - size, ordering: .relaxed) }
      let isRecovering = parent.isRecovering.load(ordering: .relaxed)
      guard parent.freeBytes >= pending + floor.bytes / (isSegment && !isRecovering ? 1 : 2) else {
        if isRecovering { floor.hasRefusedRecovery.store(true, ordering: .relaxed) }
        throw StorageError(.allocate, path: parent.path, errno: .noSpace)
      }
      try body()
    }

    func write(_ bytes: Bytes, at offset: Int) throws(StorageError) {
      try grow(to: offset + bytes.count) { () throws(StorageError) in
        try file.write(bytes, at: offset)
      }
    }

    func write(_ bytes: Bytes, at offset: Int, trailingZeros count: Int) throws(StorageError) {
      try grow(to: offset + bytes.count) { () throws(StorageError) in
        try file.write(bytes, at: offset, trailingZeros: count)
      }
    }

    func extendWithZeros(to size: Int) throws(StorageError) {
      try grow(to: size) { () throws(StorageError) in try file.extendWithZeros(to: size) }
    }

    func truncate(to size: Int) throws(StorageError) {
      knownSize.store(0, ordering: .relaxed)
      try file.truncate(to: size)
    }
  }
}
