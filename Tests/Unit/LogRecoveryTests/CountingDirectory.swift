import LogBuffers
import LogIO
import TestSupport

/// A directory wrapper that counts the bytes read from each file.
///
/// The counters are not synchronized, so tests must read from a single thread.
final class CountingDirectory: ForwardingDirectory, @unchecked Sendable {
  let directory: any StorageDirectory
  /// The number of bytes read so far, by file name.
  private(set) var bytesRead: [String: Int] = [:]

  init(_ directory: any StorageDirectory) { self.directory = directory }

  fileprivate func recordRead(_ bytes: Int, of name: String) {
    bytesRead[name, default: 0] += bytes
  }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    CountingFile(try directory.open(name, access), name, self)
  }
}

private final class CountingFile: ForwardingFile {
  let file: any StorageFile
  private let name: String
  private let directory: CountingDirectory

  init(_ file: any StorageFile, _ name: String, _ directory: CountingDirectory) {
    self.file = file
    self.name = name
    self.directory = directory
  }

  func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
    let bytes = try file.read(count, at: offset)
    directory.recordRead(bytes.count, of: name)
    return bytes
  }
}
