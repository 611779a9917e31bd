package import LogBuffers

/// A wrapper that forwards operations to `directory` by default.
package protocol ForwardingDirectory: StorageDirectory {
  var directory: any StorageDirectory { get }
}

extension ForwardingDirectory {
  package var path: String { directory.path }
  package var freeBytes: UInt64 { directory.freeBytes }

  package func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    try directory.open(name, access)
  }
  package func list() throws(StorageError) -> [FileInfo] { try directory.list() }
  package func rename(_ from: String, to: String) throws(StorageError) {
    try directory.rename(from, to: to)
  }
  package func remove(_ name: String) throws(StorageError) { try directory.remove(name) }
  package func makeDirectory(_ name: String) throws(StorageError) {
    try directory.makeDirectory(name)
  }
  package func sync(_ subdirectory: String?) throws(StorageError) {
    try directory.sync(subdirectory)
  }
  package func lock() throws(StorageError) -> any DirectoryLock { try directory.lock() }
  package func isLocked() throws(StorageError) -> Bool { try directory.isLocked() }
}

/// A wrapper that forwards operations to `file` by default.
package protocol ForwardingFile: StorageFile {
  var file: any StorageFile { get }
}

extension ForwardingFile {
  package func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
    try file.read(count, at: offset)
  }
  package func write(_ bytes: Bytes, at offset: Int) throws(StorageError) {
    try file.write(bytes, at: offset)
  }
  package var isDeleted: Bool { file.isDeleted }
  package func dropPageCache() { file.dropPageCache() }
  package func sync() throws(StorageError) { try file.sync() }
  package func size() throws(StorageError) -> Int { try file.size() }
  package func truncate(to size: Int) throws(StorageError) { try file.truncate(to: size) }
  package func extendWithZeros(to size: Int) throws(StorageError) {
    try file.extendWithZeros(to: size)
  }
}
