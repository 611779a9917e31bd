import LogBuffers
package import LogIO

/// Wraps a directory so that file reads, writes and syncs go through an `IOThrottle`.
///
/// Only the timing of the operations changes.
package final class ThrottledDirectory: ForwardingDirectory {
  package let directory: any StorageDirectory
  private let throttle: IOThrottle

  package init(_ directory: any StorageDirectory, _ throttle: IOThrottle) {
    self.directory = directory
    self.throttle = throttle
  }

  package func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    ThrottledFile(try directory.open(name, access), throttle)
  }
}

private final class ThrottledFile: ForwardingFile {
  let file: any StorageFile
  private let throttle: IOThrottle

  init(_ file: any StorageFile, _ throttle: IOThrottle) {
    self.file = file
    self.throttle = throttle
  }

  func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
    try throttle.run { () throws(StorageError) in try file.read(count, at: offset) }
  }

  func write(_ bytes: Bytes, at offset: Int) throws(StorageError) {
    try throttle.run { () throws(StorageError) in try file.write(bytes, at: offset) }
  }

  func sync() throws(StorageError) {
    try throttle.run { () throws(StorageError) in try file.sync() }
  }
}
