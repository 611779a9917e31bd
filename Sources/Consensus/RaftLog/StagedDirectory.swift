import LogArchive
package import LogIO
import LogRecovery
import RaftNode

/// A locked data directory in which `restore` or `recover-quorum` creates a log.
///
/// The log is written in a staging subdirectory, and its files are then moved up. The data
/// directory itself may be a mount point, which cannot be renamed.
///
/// Invariant: the staging directory is durable before any file of the log exists, and is removed
/// only after all of them are durable in their final place. `DirectoryEvidence` refuses a directory
/// that has it, so its removal is the commit point. While it has a `LOCK` file, nothing has been moved
/// up, so a log beside it is somebody else's.
package final class StagedDirectory {
  private typealias FileNames = DirectoryEvidence.FileNames

  private let directory: POSIXDirectory
  private let staging: POSIXDirectory
  private let lock: any DirectoryLock

  /// Locks the directory and marks it as unfinished.
  ///
  /// - Parameter path: A directory that is missing, empty or left by an unfinished attempt.
  /// - Throws: `ArchiveError` with `invalidTarget` for any other directory, or `StorageError`.
  package init(path: String) throws {
    let directory = try POSIXDirectory(path: path, create: true)
    // Check before locking too, because locking creates a file.
    try Self.requireUnused(directory)
    let lock = try directory.lock()
    try Self.requireUnused(directory)
    try directory.makeDirectory(FileNames.staging)
    try directory.sync(nil)
    staging = try POSIXDirectory(path: "\(path)/\(FileNames.staging)")
    self.directory = directory
    self.lock = lock
  }

  deinit { lock.release() }

  /// Publishes the log that `writeLog` writes and syncs in an empty directory. After an error from
  /// `writeLog`, the caller may try again.
  package func publish<Value>(_ writeLog: (POSIXDirectory) throws -> Value) throws -> Value {
    try clear()
    let value: Value
    do {
      value = try writeLog(staging)
    } catch {
      // The disk may be full, so free the space now.
      try? clear()
      // The advice in a log's error, to reopen the log, does not apply here.
      throw (error as? LogError)?.storageError ?? error
    }
    try staging.remove(FileNames.lock)
    try staging.sync(nil)
    for file in try staging.list() {
      try directory.rename("\(FileNames.staging)/\(file.name)", to: file.name)
    }
    try directory.sync(nil)
    try directory.removeDirectory(FileNames.staging)
    try directory.sync(nil)
    return value
  }

  private static func requireUnused(_ directory: POSIXDirectory) throws {
    let files = try directory.list()
    // An interrupted attempt may have moved some of its files out of the staging directory.
    let isUnfinished = files.contains { $0.name == FileNames.staging && $0.kind == .directory }
    let hasMovedFiles =
      isUnfinished && (try? directory.open("\(FileNames.staging)/\(FileNames.lock)", .read)) == nil
    let unrelated = files.first {
      ![FileNames.lock, "lost+found"].contains($0.name)
        && !(isUnfinished && $0.name == FileNames.staging || hasMovedFiles && isNodeFile($0.name))
    }
    guard let unrelated else { return }
    throw ArchiveError(
      .invalidTarget,
      "\(directory.path) is not empty (found \(unrelated.name)); choose an empty or new directory"
        + (isUnfinished && !hasMovedFiles
          ? ", or delete only \(FileNames.staging) to keep a log there" : ""))
  }

  /// Deletes the files of an earlier attempt.
  private func clear() throws {
    for file in try staging.list() { try staging.remove(file.name) }
    let moved = try directory.list().filter { isNodeFile($0.name) && $0.name != FileNames.lock }
    for file in moved { try directory.remove(file.name) }
    // Those files must not return beside the marker.
    if !moved.isEmpty { try directory.sync(nil) }
    _ = try staging.open(FileNames.lock, .create)
  }
}
