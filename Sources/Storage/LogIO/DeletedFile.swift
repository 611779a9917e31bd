import Synchronization
import SystemPackage

#if canImport(Darwin)
  internal import Darwin
#elseif canImport(Musl)
  internal import Musl
#else
  internal import Glibc
#endif

/// A deleted segment or snapshot that still takes space, because a reader has it open.
///
/// That space counts as free, and the file is emptied when a write needs it. A slow or stopped reader
/// therefore cannot fill the disk. Readers in any process announce themselves with a shared lock.
final class DeletedFile: Sendable {
  private static let all = Mutex<[DeletedFile]>([])
  private static let isPolling = Mutex(false)

  private let descriptor: Int32
  private let directory: String
  private let device: dev_t

  /// Opens a file that is about to be deleted. Call `keepWhileRead` after that.
  init?(_ name: String, in directory: POSIXDirectory) {
    guard Self.isTracked(name), Self.all.withLock({ $0.count }) < DescriptorLimit.current / 4 else {
      return nil
    }
    let flags = O_WRONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK
    let descriptor = unsafe openat(directory.descriptor, name, flags)
    guard descriptor >= 0 else { return nil }
    var status = stat()
    _ = unsafe fstat(descriptor, &status)
    (self.descriptor, self.directory, device) = (descriptor, directory.path, status.st_dev)
  }

  deinit { _ = close(descriptor) }

  static func announceReader(_ descriptor: Int32, of name: String) {
    if isTracked(name) { _ = flock(descriptor, LOCK_SH | LOCK_NB) }
  }

  func keepWhileRead() {
    // A file with another link is somebody's copy.
    guard isBeingRead, status?.st_nlink == 0 else { return }
    Self.all.withLock { $0.append(self) }
    // Without a thread, the next deletion tries again, and `reclaim` still frees the space.
    Self.isPolling.withLock { $0 = $0 || BlockingThread.start { Self.closeWhenUnread() } }
  }

  /// The space that `reclaim` would free on the file system of `path`.
  static func bytes(at path: String) -> UInt64 {
    files(at: path).reduce(0) { $0 + 512 * UInt64($1.status?.st_blocks ?? 0) }
  }

  /// Empties the files if a write failed for lack of space, and returns whether to try it once more.
  static func reclaim(after error: StorageError) -> Bool {
    guard error.isOutOfSpace, !error.isSyncFailure else { return false }
    let files = files(at: FilePath(error.path).removingLastComponent().appending(".").string)
    for file in files where file.status?.st_size != 0 {
      // Without this sync, the empty file could reappear after a power failure.
      guard (try? POSIXDirectory(path: file.directory).sync(nil)) != nil else { continue }
      _ = ftruncate(file.descriptor, 0)
    }
    return !files.isEmpty
  }

  private static func isTracked(_ name: String) -> Bool {
    name.hasSuffix(".wal") || name.hasPrefix("snapshot")
  }

  private static func files(at path: String) -> [DeletedFile] {
    let files = all.withLock { $0 }
    var status = stat()
    guard !files.isEmpty, unsafe stat(path, &status) == 0 else { return [] }
    return files.filter { $0.device == status.st_dev }
  }

  private var status: stat? {
    var status = stat()
    return unsafe fstat(descriptor, &status) == 0 ? status : nil
  }

  private var isBeingRead: Bool {
    flock(descriptor, LOCK_EX | LOCK_NB) != 0 && lastError() == .wouldBlock
  }

  private static func closeWhenUnread() {
    var continues = true
    while continues {
      BlockingThread.sleep(for: .milliseconds(100))
      for file in all.withLock({ $0 }) where !file.isBeingRead {
        all.withLock { $0.removeAll { $0 === file } }
      }
      isPolling.withLock {
        continues = !all.withLock { $0.isEmpty }
        $0 = continues
      }
    }
  }
}
