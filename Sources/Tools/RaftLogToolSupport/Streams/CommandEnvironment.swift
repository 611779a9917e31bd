package import LogIO
import Synchronization
import SystemPackage

/// Captured output and optional in-memory directories for a command that runs inside another
/// program, such as a test.
///
/// The environment is task-local and applies to one run. Without an environment, commands use the
/// process's standard streams and the file system.
package final class CommandEnvironment: Sendable {
  /// The environment of the current command, or `nil` if the command runs as its own process.
  @TaskLocal package static var current: CommandEnvironment?

  private struct CapturedStreams {
    var output: [UInt8] = []
    var errors: [UInt8] = []
  }

  private let captured = Mutex(CapturedStreams())
  private let directories: [String: any StorageDirectory]?

  /// Creates an environment with empty capture buffers.
  ///
  /// - Parameter directories: The only directories that the command can access, keyed by path, or
  ///   `nil` to use the file system.
  package init(directories: [String: any StorageDirectory]?) { self.directories = directories }

  /// The bytes written to standard output so far.
  package var output: [UInt8] { captured.withLock { $0.output } }
  /// The bytes written to standard error so far.
  package var errors: [UInt8] { captured.withLock { $0.errors } }

  /// Whether the directories are in memory, where no other process can modify them.
  var isInMemory: Bool { directories != nil }

  /// Captures a write to standard output or standard error. Returns `false` for other descriptors.
  func capture(_ bytes: RawSpan, for descriptor: Int32) -> Bool {
    guard descriptor == 1 || descriptor == 2 else { return false }
    let copy = unsafe bytes.withUnsafeBytes { unsafe Array($0) }
    captured.withLock { streams in
      if descriptor == 1 { streams.output += copy } else { streams.errors += copy }
    }
    return true
  }
}

extension CommandEnvironment {
  /// Opens the directory at `path`.
  package static func directory(_ path: String) throws(StorageError) -> any StorageDirectory {
    guard let directories = current?.directories else { return try POSIXDirectory(path: path) }
    if let directory = directories[path] { return directory }
    throw StorageError(
      .open, path: path, errno: file(path) == nil ? .noSuchFileOrDirectory : .notDirectory)
  }

  /// Resolves `path` to an in-memory directory and a file name. Returns `nil` if no in-memory
  /// directory contains the file.
  package static func file(_ path: String) -> (directory: any StorageDirectory, name: String)? {
    guard let slash = path.lastIndex(of: "/"),
      let directory = current?.directories?[String(path[..<slash])]
    else { return nil }
    let name = String(path[path.index(after: slash)...])
    guard let files = try? directory.list(), files.contains(where: { $0.name == name }) else {
      return nil
    }
    return (directory, name)
  }
}
