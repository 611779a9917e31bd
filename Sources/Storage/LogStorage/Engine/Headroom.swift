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
  /// The size of the last attempt to create the file.
  private var attemptedBytes = 0

  /// A file that was created on a nearly full disk must grow once space returns. The request varies
  /// with the free space, so it must exceed the last attempt by a quarter.
  var needsCreation: Bool { requestedBytes ?? 0 > attemptedBytes + attemptedBytes / 4 }

  /// Requests a file of `bytes`, or no file if `bytes` is 0.
  ///
  /// - Returns: Whether the caller must delete the file.
  mutating func request(bytes: Int) -> Bool {
    guard exchange(&requestedBytes, with: bytes) != 0, bytes == 0 else { return false }
    (self.bytes, attemptedBytes) = (0, 0)
    return true
  }

  /// Returns the task that creates the file, if it is needed and fits in `allowance`. The task does
  /// not sync, because the node recreates the file whenever it starts.
  mutating func nextTask(allowance: Int) -> BackgroundTask? {
    guard needsCreation, let size = requestedBytes, size - bytes <= allowance else { return nil }
    (bytes, attemptedBytes) = (size, size)
    return BackgroundTask(
      work: .createHeadroom, steps: [.create(Self.fileName, zeros: size), .close(Self.fileName)])
  }

  mutating func didFailToCreate() { bytes = 0 }

  /// Allows another attempt to create the file, after disk space was freed.
  mutating func resume() { attemptedBytes = bytes }
}
