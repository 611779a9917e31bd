import LogBuffers
import LogIO
import SystemPackage

/// A read-only directory that combines in-memory files with selected files of a base directory.
///
/// A file of the base directory is visible only if it is listed in `baseNames`. Operations that
/// would modify the directory fail with `EROFS`.
final class OverlayDirectory: StorageDirectory {
  let path: String
  private let base: any StorageDirectory
  /// The contents of the in-memory files, by name.
  private let contents: [String: Bytes]
  /// Maps a file name in the overlay to the file's name in `base`.
  private let baseNames: [String: String]

  init(
    path: String, base: any StorageDirectory, contents: [String: Bytes], baseNames: [String: String]
  ) {
    self.path = path
    self.base = base
    self.contents = contents
    self.baseNames = baseNames
  }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    guard access == .read else { throw readOnlyError(.open, name) }
    if let bytes = contents[name] { return MemoryFile(path: "\(path)/\(name)", bytes: bytes) }
    guard let baseName = baseNames[name] else {
      throw StorageError(.open, path: "\(path)/\(name)", errno: .noSuchFileOrDirectory)
    }
    return try base.open(baseName, .read)
  }

  func list() throws(StorageError) -> [FileInfo] {
    var files = contents.map { FileInfo(name: $0.key, size: $0.value.count) }
    for (name, baseName) in baseNames {
      files.append(FileInfo(name: name, size: try base.open(baseName, .read).size()))
    }
    return files.sorted { $0.name < $1.name }
  }

  func rename(_ from: String, to: String) throws(StorageError) {
    throw readOnlyError(.rename, from)
  }
  func remove(_ name: String) throws(StorageError) { throw readOnlyError(.remove, name) }
  func makeDirectory(_ name: String) throws(StorageError) {
    throw readOnlyError(.makeDirectory, name)
  }
  func sync(_ subdirectory: String?) throws(StorageError) {}
  func lock() throws(StorageError) -> any DirectoryLock { throw readOnlyError(.lock, "") }
  func isLocked() throws(StorageError) -> Bool { try base.isLocked() }

  private func readOnlyError(_ operation: StorageError.Operation, _ name: String) -> StorageError {
    StorageError(operation, path: "\(path)/\(name)", errno: .readOnlyFileSystem)
  }
}

/// A read-only file backed by memory.
private final class MemoryFile: StorageFile {
  private let path: String
  private let bytes: Bytes

  init(path: String, bytes: Bytes) {
    self.path = path
    self.bytes = bytes
  }

  func read(_ count: Int, at offset: Int) -> Bytes {
    let start = min(max(offset, 0), bytes.count)
    return bytes[start..<min(start + max(count, 0), bytes.count)]
  }

  func size() -> Int { bytes.count }
  func sync() {}
  func write(_ bytes: Bytes, at offset: Int) throws(StorageError) { throw readOnlyError(.write) }
  func truncate(to size: Int) throws(StorageError) { throw readOnlyError(.truncate) }
  func extendWithZeros(to size: Int) throws(StorageError) { throw readOnlyError(.allocate) }

  private func readOnlyError(_ operation: StorageError.Operation) -> StorageError {
    StorageError(operation, path: path, errno: .readOnlyFileSystem)
  }
}
