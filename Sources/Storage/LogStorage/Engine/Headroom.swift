import LogIO
import LogRecovery

/// Manages a file that holds back disk space for a cluster node, which decides when to release it.
///
/// After another process has filled the disk, this space takes the entries that were already
/// accepted, the deletions, and the snapshot that lets the log be compacted. The `SpaceReserve`
/// stays untouched, because manifest rewrites and recovery depend on it.
struct Headroom {
  static var fileName: String { DirectoryEvidence.FileNames.headroom }

  /// The size of the file, including a file that is being created.
  private(set) var bytes = 0
  /// The requested size. It is `nil` until the first request, when a file of an earlier boot may
  /// still exist.
  private var requestedBytes: Int?
  private(set) var needsCreation = false

  /// Requests a file of `bytes`, or no file if `bytes` is 0. An existing file keeps its size.
  ///
  /// - Returns: Whether the caller must delete the file.
  mutating func request(bytes: Int) -> Bool {
    defer { requestedBytes = bytes }
    guard requestedBytes.map({ ($0 > 0) != (bytes > 0) }) ?? true else { return false }
    (self.bytes, needsCreation) = (0, bytes > 0)
    return bytes == 0
  }

  /// Returns the task that creates the file, if it is needed and fits in `allowance`. The task does
  /// not sync, because the node recreates the file whenever it starts.
  mutating func nextTask(allowance: Int) -> BackgroundTask? {
    guard needsCreation, let size = requestedBytes, size <= allowance else { return nil }
    (bytes, needsCreation) = (size, false)
    return BackgroundTask(
      work: .createHeadroom, steps: [.create(Self.fileName, zeros: size), .close(Self.fileName)])
  }

  mutating func didFailToCreate() { bytes = 0 }

  /// Allows another attempt to create the file, after disk space was freed.
  mutating func resume() { needsCreation = bytes == 0 && requestedBytes ?? 0 > 0 }
}
