import LogIO
import Synchronization
import SystemPackage

/// Keeps the last free bytes of a host's disk for the directory group, which deletes the others.
///
/// A grant does not suffice, because a follower outside the quorum receives whatever the leader admits.
final class DiskFloor: Sendable {
  let bytes: Int
  private let pendingBytes = Atomic(0)

  init(bytes: Int) { self.bytes = bytes }

  /// Returns a directory whose files fail to grow beyond the floor, as if the disk were full.
  func limiting(_ directory: any StorageDirectory) -> any StorageDirectory {
    Directory(directory, self)
  }

  private final class Directory: ForwardingDirectory {
    let directory: any StorageDirectory
    let floor: DiskFloor

    init(_ directory: any StorageDirectory, _ floor: DiskFloor) {
      (self.directory, self.floor) = (directory, floor)
    }

    func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
      let file = try directory.open(name, access)
      return access == .read ? file : File(file, in: self)
    }
  }

  private final class File: ForwardingFile {
    let file: any StorageFile
    private let parent: Directory
    /// A lower bound on the size.
    private let knownSize = Atomic(0)

    init(_ file: any StorageFile, in parent: Directory) {
      (self.file, self.parent) = (file, parent)
    }

    private func grow(to end: Int, _ body: () throws(StorageError) -> Void) throws(StorageError) {
      guard end > knownSize.load(ordering: .relaxed) else { return try body() }
      let (size, floor) = (try file.size(), parent.floor)
      knownSize.store(size, ordering: .relaxed)
      guard end > size else { return try body() }
      let pending = floor.pendingBytes.add(end - size, ordering: .relaxed).newValue
      defer { floor.pendingBytes.subtract(end - size, ordering: .relaxed) }
      guard parent.freeBytes >= pending + floor.bytes else {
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
