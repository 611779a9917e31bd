import LogBuffers
package import LogIO
package import SimulatedIO

/// A thread-safe wrapper around a `SimulatedDisk`, for testing a log that runs its own threads.
///
/// One mutex serializes all calls, including file operations and the release of the directory lock.
package final class SharedDisk: StorageDirectory {
  package let path = "simulated"
  /// Uses a pthread mutex so that Thread Sanitizer can see the synchronization.
  private let disk = BargingMutex(SimulatedDisk())

  package init() {}

  /// Runs `body` with exclusive access to the disk, for example to inject faults.
  package func withDisk<T: Sendable>(_ body: (SimulatedDisk) -> T) -> T {
    disk.withLock { body($0) }
  }

  package func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    try disk.withLock { (disk) throws(StorageError) in
      SharedFile(self, try disk.open(name, access))
    }
  }

  package func list() throws(StorageError) -> [FileInfo] {
    try disk.withLock { (disk) throws(StorageError) in try disk.list() }
  }

  package func rename(_ from: String, to: String) throws(StorageError) {
    try disk.withLock { (disk) throws(StorageError) in try disk.rename(from, to: to) }
  }

  package func remove(_ name: String) throws(StorageError) {
    try disk.withLock { (disk) throws(StorageError) in try disk.remove(name) }
  }

  package func makeDirectory(_ name: String) throws(StorageError) {
    try disk.withLock { (disk) throws(StorageError) in try disk.makeDirectory(name) }
  }

  package func sync(_ subdirectory: String?) throws(StorageError) {
    try disk.withLock { (disk) throws(StorageError) in try disk.sync(subdirectory) }
  }

  package func lock() throws(StorageError) -> any DirectoryLock {
    let lock = try disk.withLock { (disk) throws(StorageError) in try disk.lock() }
    return SharedLock(self, lock)
  }

  package func isLocked() throws(StorageError) -> Bool {
    try disk.withLock { (disk) throws(StorageError) in try disk.isLocked() }
  }

  fileprivate func withLock<T: Sendable>(
    _ body: () throws(StorageError) -> T
  ) throws(StorageError) -> T {
    try disk.withLock { (_) throws(StorageError) in try body() }
  }
}

private final class SharedLock: DirectoryLock {
  private let disk: SharedDisk
  private let lock: any DirectoryLock

  init(_ disk: SharedDisk, _ lock: any DirectoryLock) {
    self.disk = disk
    self.lock = lock
  }

  func release() { disk.withDisk { _ in lock.release() } }

  deinit { release() }
}

private final class SharedFile: StorageFile {
  private let disk: SharedDisk
  private let file: any StorageFile

  init(_ disk: SharedDisk, _ file: any StorageFile) {
    self.disk = disk
    self.file = file
  }

  func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes {
    try disk.withLock { () throws(StorageError) in try file.read(count, at: offset) }
  }
  func write(_ bytes: Bytes, at offset: Int) throws(StorageError) {
    try disk.withLock { () throws(StorageError) in try file.write(bytes, at: offset) }
  }
  func write(_ bytes: Bytes, at offset: Int, trailingZeros count: Int) throws(StorageError) {
    try disk.withLock { () throws(StorageError) in
      try file.write(bytes, at: offset, trailingZeros: count)
    }
  }
  func sync() throws(StorageError) {
    try disk.withLock { () throws(StorageError) in try file.sync() }
  }
  func size() throws(StorageError) -> Int {
    try disk.withLock { () throws(StorageError) in try file.size() }
  }
  func truncate(to size: Int) throws(StorageError) {
    try disk.withLock { () throws(StorageError) in try file.truncate(to: size) }
  }
  func extendWithZeros(to size: Int) throws(StorageError) {
    try disk.withLock { () throws(StorageError) in try file.extendWithZeros(to: size) }
  }
}
