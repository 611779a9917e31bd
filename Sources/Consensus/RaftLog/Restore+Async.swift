import LogArchive
public import LogFormat

extension Restore {
  /// Writes the data directory.
  ///
  /// All data is verified. If an object is damaged, the restore uses other objects that lead to the
  /// same index, if there are any. After a failure, a cancellation or a crash, the directory cannot
  /// be opened as a log, and a restore into it can be repeated.
  ///
  /// - Parameters:
  ///   - path: A directory that is empty or does not exist.
  ///   - progress: Called on another thread with the completed fraction, from 0 through 1.
  /// - Returns: The new group ID.
  /// - Throws: `ArchiveError`, with `nearestIndex` if `index` cannot be restored. `LogError` or
  ///   `StorageError` if the directory cannot be written.
  @discardableResult
  public func run(
    dataDirectory path: String, progress: @escaping @Sendable (Double) -> Void = { _ in }
  ) async throws -> UID {
    try await archive.offload { archive in
      var restore = self
      restore.archive = archive
      return try restore.run(dataDirectory: path, progress: progress)
    }
  }
}
