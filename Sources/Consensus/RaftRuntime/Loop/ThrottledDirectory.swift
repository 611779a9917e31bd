import LogBuffers
package import LogIO

/// Wraps a directory so that file reads, writes and syncs go through an `IOThrottle`.
///
/// Only the timing of the operations changes.
package final class ThrottledDirectory: StorageDirectory {
  private let base: any StorageDirectory
  private let throttle: IOThrottle

  package init(_ base: any StorageDirectory, _ throttle: IOThrottle) {
    self.base = base
    self.throttle = throttle
  }

  package var path: String { base.path }
  package var freeBytes: UInt64 { base.freeBytes }

  package func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    ThrottledFile(try base.open(name, access), throttle)
  }

  package func list() throws(StorageError) -> [FileInfo] { try base.list() }
  package func rename(_ from: String, to: String) throws(StorageError) {
    try base.rename(from, to: to)
  }
  package func remove(_ name: String) throws(StorageError) { try base.remove(name) }
  package func makeDirectory(_ name: String) throws(StorageError) { try base.makeDirectory(name) }
  package func sync(_ subdirectory: String?) throws(StorageError) { try base.sync(subdirectory) }
  package func lock() throws(StorageError) -> any DirectoryLock { try base.lock() }
  package func isLocked() throws(StorageError) -> Bool { try base.isLocked() }
}

private final class ThrottledFile: StorageFile {
  private let base: any StorageFile
  private let throttle: IOThrottle

  init(_ base: any StorageFile, _ throttle: IOThrottle) {
    self.base = base
    self.throttle = throttle
  }

  func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
    try throttle.run { () throws(StorageError) in try base.read(count, at: offset) }
  }

  func write(_ bytes: Bytes, at offset: Int) throws(StorageError) {
    try throttle.run { () throws(StorageError) in try base.write(bytes, at: offset) }
  }

  func sync() throws(StorageError) {
    try throttle.run { () throws(StorageError) in try base.sync() }
  }

  func dropPageCache() { base.dropPageCache() }
  func size() throws(StorageError) -> Int { try base.size() }
  func truncate(to size: Int) throws(StorageError) { try base.truncate(to: size) }
  func extendWithZeros(to size: Int) throws(StorageError) { try base.extendWithZeros(to: size) }
}
