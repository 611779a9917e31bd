#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// Creates and removes scratch directories.
package enum DirectoryTree {
  /// Removes a file, or a directory and its contents. Errors are ignored.
  package static func remove(_ path: String) {
    // Retry, because removal fails if other threads are still creating files, as they may be after
    // a termination signal.
    for _ in 0..<100 where FileManager.default.fileExists(atPath: path) {
      try? FileManager.default.removeItem(atPath: path)
    }
  }

  /// Creates a private directory in `$TMPDIR` and returns its path.
  package static func makeTemporary(_ prefix: String) throws(CommandFailure) -> String {
    let parent = Environment.value("TMPDIR") ?? "/tmp"
    let path = "\(parent)/\(prefix).\(UUID().uuidString.prefix(8))"
    do {
      try FileManager.default.createDirectory(
        atPath: path, withIntermediateDirectories: false, attributes: [.posixPermissions: 0o700])
    } catch {
      throw CommandFailure(
        .ioError, "cannot create a directory in \(parent); set TMPDIR to a writable directory")
    }
    return path
  }
}
