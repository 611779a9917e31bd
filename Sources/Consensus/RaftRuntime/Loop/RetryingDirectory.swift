import LogIO
import Synchronization

/// Wraps a directory so that an operation waits for a free file descriptor instead of failing.
///
/// A failed write to the log halts the node, but `EMFILE` and `ENFILE` leave the disk unchanged and
/// end when a socket or file is closed. Until then, the node reports a stalled disk.
final class RetryingDirectory: ForwardingDirectory {
  let directory: any StorageDirectory
  private let sleep: @Sendable (Duration) -> Void
  private let report: @Sendable (StorageError) -> Void
  private let isWaitingEnabled = Atomic(true)

  /// - Parameters:
  ///   - directory: The directory to wrap.
  ///   - sleep: Blocks the calling thread.
  ///   - report: Called once for each operation that has to wait.
  init(
    _ directory: any StorageDirectory, sleep: @escaping @Sendable (Duration) -> Void,
    report: @escaping @Sendable (StorageError) -> Void
  ) {
    self.directory = directory
    self.sleep = sleep
    self.report = report
  }

  /// Makes current and future operations fail instead of waiting. Thread-safe.
  func stopWaiting() { isWaitingEnabled.store(false, ordering: .relaxed) }

  private func retrying<Value>(_ operation: () throws(StorageError) -> Value) throws(StorageError)
    -> Value
  {
    var isReported = false
    while true {
      do {
        return try operation()
      } catch {
        guard error.isOutOfDescriptors, isWaitingEnabled.load(ordering: .relaxed) else {
          throw error
        }
        if !exchange(&isReported, with: true) { report(error) }
        sleep(.milliseconds(10))
      }
    }
  }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    try retrying { () throws(StorageError) in try directory.open(name, access) }
  }

  func list() throws(StorageError) -> [FileInfo] {
    try retrying { () throws(StorageError) in try directory.list() }
  }

  func sync(_ subdirectory: String?) throws(StorageError) {
    try retrying { () throws(StorageError) in try directory.sync(subdirectory) }
  }
}
