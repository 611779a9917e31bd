private import CLogPOSIX
package import SystemPackage

#if canImport(Darwin)
  internal import Darwin
#elseif canImport(Musl)
  internal import Musl
#else
  internal import Glibc
#endif

/// A `StorageDirectory` implemented with POSIX system calls.
public final class POSIXDirectory: StorageDirectory {
  /// The path that the directory was opened with.
  public let path: String
  let descriptor: Int32

  /// Opens the directory at `path`.
  ///
  /// - Parameters:
  ///   - path: An absolute path, or a path relative to the working directory.
  ///   - create: Whether to create the directory and any missing parents. New directory entries are
  ///     synced so that they survive a power failure.
  /// - Throws: `StorageError` if the directory cannot be created, opened or synced.
  public init(path: String, create: Bool = false) throws(StorageError) {
    self.path = path
    if create { try Self.makeDirectories(path) }
    descriptor = try openDirectory(path)
    // Sync even if the directory already existed. The process that created it may have been killed
    // before syncing the parent.
    if create { try Self.syncParent(of: path) }
  }

  deinit { _ = close(descriptor) }

  /// Opens a regular file. Fails if `name` is a symbolic link. New files have mode 0644, subject to
  /// the umask.
  public func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    let flags: Int32 =
      switch access {
      case .read: O_RDONLY
      case .update: O_RDWR
      case .create: O_RDWR | O_CREAT | O_EXCL
      }
    let fullPath = "\(path)/\(name)"
    let descriptor = try retrying(.open, fullPath) {
      // `O_NONBLOCK` prevents the call from hanging if the file is a FIFO.
      unsafe openat(self.descriptor, name, flags | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK, 0o644)
    }
    let file = POSIXFile(descriptor: descriptor, path: fullPath, name: name, in: self)
    try requireRegular(descriptor, .open, fullPath)
    if access == .create { passToOwner(descriptor) }
    if access == .read { DeletedFile.announceReader(descriptor, of: name) }
    return file
  }

  /// Whether the directory belongs to root.
  package var belongsToRoot: Bool {
    var status = stat()
    return unsafe fstat(descriptor, &status) == 0 && status.st_uid == 0
  }

  /// Gives a file that root has created to the owner of the directory, as SQLite does, so that a tool
  /// does not lock out the service.
  private func passToOwner(_ file: Int32) {
    var (directory, status) = (stat(), stat())
    guard geteuid() == 0, unsafe fstat(descriptor, &directory) == 0, directory.st_uid != 0,
      unsafe fstat(file, &status) == 0,
      // The owner could have linked another user's file into the directory.
      status.st_mode & S_IFMT == S_IFDIR || status.st_nlink == 1 && status.st_size == 0
    else { return }
    // This fails only where root has no privileges.
    _ = fchown(file, directory.st_uid, directory.st_gid)
  }

  /// Returns the directory's entries sorted by name, excluding `.` and `..`.
  public func list() throws(StorageError) -> [FileInfo] {
    var files: [FileInfo] = []
    try forEachFile { files.append($0) }
    return files.sorted { $0.name < $1.name }
  }

  /// Visits the entries of a directory that may be too large for `list`, in any order.
  package func forEachFile(_ visit: (FileInfo) -> Void) throws(StorageError) {
    // `fdopendir` takes ownership of its descriptor, so open a separate one.
    let copy = try retrying(.list, path) {
      unsafe openat(descriptor, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    }
    guard let stream = unsafe fdopendir(copy) else {
      let code = lastError()
      _ = close(copy)
      throw StorageError(.list, path: path, errno: code)
    }
    defer { unsafe closedir(stream) }
    while true {
      setErrno(0)
      guard let entry = unsafe readdir(stream) else {
        let code = lastError()
        if code.rawValue != 0 { throw StorageError(.list, path: path, errno: code) }
        break
      }
      let file = unsafe withUnsafePointer(to: &entry.pointee.d_name) { tuple in
        unsafe tuple.withMemoryRebound(to: CChar.self, capacity: 256) { unsafe info($0) }
      }
      if let file, file.name != ".", file.name != ".." { visit(file) }
    }
  }

  /// Returns the metadata of a directory entry, or `nil` if it was deleted after being listed.
  ///
  /// The name is a C string because conversion to `String` would alter invalid UTF-8.
  private func info(_ name: UnsafePointer<CChar>) -> FileInfo? {
    let text = unsafe String(cString: name)
    var status = stat()
    guard unsafe fstatat(descriptor, name, &status, AT_SYMLINK_NOFOLLOW) == 0 else {
      return lastError() == .noSuchFileOrDirectory
        ? nil : FileInfo(name: text, size: 0, kind: .other)
    }
    switch status.st_mode & S_IFMT {
    case S_IFREG: return FileInfo(name: text, size: Int(status.st_size))
    case S_IFDIR: return FileInfo(name: text, size: 0, kind: .directory)
    case S_IFLNK: return FileInfo(name: text, size: 0, kind: .symbolicLink)
    default: return FileInfo(name: text, size: 0, kind: .other)
    }
  }

  /// Renames a file, atomically replacing any existing file named `to`.
  public func rename(_ from: String, to: String) throws(StorageError) {
    let replaced = DeletedFile(to, in: self)
    _ = try retrying(.rename, "\(path)/\(from)") {
      unsafe renameat(descriptor, from, descriptor, to)
    }
    replaced?.keepWhileRead()
  }

  /// Deletes a file. A reader can finish a deleted segment or snapshot, unless the disk fills up.
  public func remove(_ name: String) throws(StorageError) {
    let file = DeletedFile(name, in: self)
    try unlink(name)
    file?.keepWhileRead()
  }

  /// Deletes a file that is not part of a log, and may be on a file system that hangs.
  package func unlink(_ name: String) throws(StorageError) {
    _ = try retrying(.remove, "\(path)/\(name)") { unsafe unlinkat(descriptor, name, 0) }
  }

  /// Deletes an empty subdirectory.
  package func removeDirectory(_ name: String) throws(StorageError) {
    _ = try retrying(.remove, "\(path)/\(name)") { unsafe unlinkat(descriptor, name, AT_REMOVEDIR) }
  }

  /// Creates a subdirectory unless the name already exists.
  public func makeDirectory(_ name: String) throws(StorageError) {
    try makeDirectory(name, mode: 0o755)
  }

  private func makeDirectory(_ name: String, mode: mode_t) throws(StorageError) {
    do {
      _ = try retrying(.makeDirectory, "\(path)/\(name)") { unsafe mkdirat(descriptor, name, mode) }
      let created = unsafe openat(descriptor, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW)
      passToOwner(created)
      _ = close(created)
    } catch  where error.errno == .fileExists {
    }
  }

  /// Makes the entries of `subdirectory` durable, or those of this directory if it is `nil`.
  public func sync(_ subdirectory: String?) throws(StorageError) {
    guard let subdirectory else {
      _ = try retrying(.syncDirectory, path) { fullSync(descriptor) }
      return
    }
    try Self.syncDirectory("\(path)/\(subdirectory)")
  }

  /// Syncs the directory, unless its file system is read-only and has no such operation.
  package func syncUnlessReadOnly() throws(StorageError) {
    do {
      try sync(nil)
    } catch {
      guard [.readOnlyFileSystem, .invalidArgument].contains(error.errno) else { throw error }
    }
  }

  private static func syncDirectory(_ path: String) throws(StorageError) {
    let directory = try openDirectory(path)
    defer { _ = close(directory) }
    _ = try retrying(.syncDirectory, path) { fullSync(directory) }
  }

  /// Syncs the parent of `path` if this process has permission to open it. Otherwise, the creator
  /// of the directory is responsible for the sync.
  ///
  /// The parent is resolved through `..` because the last component of `path` may be a symbolic
  /// link, `.` or `..`.
  private static func syncParent(of path: String) throws(StorageError) {
    do {
      try syncDirectory("\(path)/..")
    } catch {
      // An unreadable parent (mode 0711, for example) is acceptable. A failed sync is not.
      guard error.operation == .open, error.isPermissionDenied else { throw error }
    }
  }

  /// Returns a path that keeps its meaning if the process changes its working directory, or `path`
  /// if no string leads to that directory.
  package static func absolutePath(_ path: String) -> String {
    let current = unsafe getcwd(nil, 0)
    defer { unsafe free(current) }
    let base = unsafe current.flatMap { unsafe String(validatingCString: $0) } ?? ""
    let isUsable = unsafe !path.isEmpty && access(base, X_OK) == 0
    return FilePath(isUsable ? base : "").pushing(FilePath(path)).string
  }

  /// Creates `path` like `mkdir -p` and syncs the parent of each new directory. With `isPrivate`,
  /// only the owner can access a new directory at `path`.
  package static func makeDirectories(_ path: String, isPrivate: Bool = false) throws(StorageError)
  {
    var status = stat()
    if unsafe stat(path, &status) == 0 { return }
    let prefix = FilePath(path).removingLastComponent().string
    let parent = prefix.isEmpty ? "." : prefix
    if parent != path { try makeDirectories(parent) }
    let directory: POSIXDirectory
    do {
      directory = try POSIXDirectory(path: parent)
    } catch {
      throw StorageError(.makeDirectory, path: path, errno: error.errno)
    }
    let name = FilePath(path).lastComponent?.string ?? path
    try directory.makeDirectory(name, mode: isPrivate ? 0o700 : 0o755)
    try directory.sync(nil)
  }

  /// Acquires the writer lock by locking both the directory and its `LOCK` file.
  ///
  /// The file lock lets readers detect a writer without interfering with it. The directory lock
  /// excludes a second writer even if `LOCK` is deleted and recreated.
  ///
  /// - Throws: `StorageError`, with `EWOULDBLOCK` if another writer holds the lock.
  public func lock() throws(StorageError) -> any DirectoryLock {
    let lock = POSIXLock()
    try lockDirectory(for: lock)
    try requireNoRunningHost()
    try lockFile(for: lock)
    return lock
  }

  /// Locks the `LOCK` file for the host that owns this directory, and keeps no descriptor open.
  ///
  /// This excludes a writer that reaches the directory through a link or a mount, and so cannot see
  /// the host's lock.
  package func lockAsGroup() throws(StorageError) -> any DirectoryLock {
    let lock = POSIXLock()
    try lockDirectory(for: lock)
    try lockFile(for: lock)
    lock.replaceDescriptorsWithMapping()
    return lock
  }

  private func lockFile(for lock: POSIXLock) throws(StorageError) {
    let fullPath = "\(path)/\(POSIXLock.name)"
    let file = try retrying(.lock, fullPath) {
      unsafe openat(
        descriptor, POSIXLock.name, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK, 0o644)
    }
    lock.adopt(file)
    try requireRegular(file, .lock, fullPath)
    passToOwner(file)
    guard raftlog_try_lock(file) == 0 else { throw Self.lockFailure(fullPath) }
  }

  /// Excludes writers without appearing as one, because readers trust a writer to finish a torn tail.
  package func lockOutWriters() throws(StorageError) -> any DirectoryLock {
    let directoryLock = POSIXLock()
    guard try lockDirectory(for: directoryLock) else { return try lock() }
    if isLocked(POSIXLock.name) { throw StorageError(.lock, path: path, errno: .wouldBlock) }
    try requireNoRunningHost()
    return directoryLock
  }

  /// The file that marks the directory of a host of many groups.
  package static let hostFileName = "HOST"
  package static func hostFileContents(id: UInt64) -> String { "raftlog host \(id), format 1\n" }

  private var isInHost: Bool {
    unsafe faccessat(descriptor, "../\(Self.hostFileName)", F_OK, 0) == 0
  }

  /// Whether this is a group of a running host, whose lock covers all groups.
  private var isLockedByHost: Bool { isInHost && isLocked("../\(POSIXLock.name)") }

  /// Throws if this is a group of a running host, even if the `LOCK` files have been deleted.
  private func requireNoRunningHost() throws(StorageError) {
    guard isInHost else { return }
    let host = unsafe openat(descriptor, "..", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    defer { if host >= 0 { _ = close(host) } }
    if isLockedByHost || flock(host, LOCK_SH | LOCK_NB) != 0 && lastError() == .wouldBlock {
      throw StorageError(.lock, path: path, errno: .wouldBlock)
    }
  }

  /// Throws if anyone but the host at `hostPath` has locked this group.
  package func requireNoLock(exceptOfHostAt hostPath: String) throws(StorageError) {
    try lockDirectory(for: POSIXLock())
    var (parent, host) = (stat(), stat())
    let isOwn =
      unsafe fstatat(descriptor, "..", &parent, 0) == 0
      && fstatat(AT_FDCWD, hostPath, &host, 0) == 0
      && (parent.st_dev, parent.st_ino) == (host.st_dev, host.st_ino)
    if isLocked(POSIXLock.name) || !isOwn && isLockedByHost {
      throw StorageError(.lock, path: path, errno: .wouldBlock)
    }
  }

  /// Returns whether the file system can lock directories.
  @discardableResult
  private func lockDirectory(for lock: POSIXLock) throws(StorageError) -> Bool {
    // Use a separate descriptor, so that closing it releases the lock while this object stays open.
    let directory = try retrying(.lock, path) {
      unsafe openat(descriptor, ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    }
    lock.adopt(directory)
    guard flock(directory, LOCK_EX | LOCK_NB) != 0 else { return true }
    switch lastError() {
    case .notSupported, .invalidArgument, .badFileDescriptor, .noLocks:
      // This file system cannot lock directories. Rely on the `LOCK` file alone.
      return false
    default: throw Self.lockFailure(path)
    }
  }

  private static func lockFailure(_ path: String) -> StorageError {
    let code = lastError()
    let isBusy = code == .resourceTemporarilyUnavailable || code == .permissionDenied
    return StorageError(.lock, path: path, errno: isBusy ? .wouldBlock : code)
  }

  /// Returns whether a writer has locked the `LOCK` file, or false if that cannot be determined.
  public func isLocked() throws(StorageError) -> Bool { isLocked(POSIXLock.name) || isLockedByHost }

  private func isLocked(_ name: String) -> Bool {
    let file: Int32
    do {
      file = try retrying(.lock, "\(path)/\(name)") {
        unsafe openat(descriptor, name, O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK)
      }
    } catch {
      // No writer can hold a `LOCK` that is missing or is not a regular file. If access is denied,
      // the state is unknown and is reported as unlocked.
      return false
    }
    defer { _ = close(file) }
    return raftlog_is_locked(file) == 1
  }

  /// The number of bytes available on the directory's file system, or `UInt64.max` if unknown.
  public var freeBytes: UInt64 {
    let free = unsafe raftlog_free_bytes(path, descriptor)
    return free + min(DeletedFile.bytes(at: path), .max - free)
  }
  /// Whether so few files can be created that `freeBytes` is 0.
  package var lacksInodes: Bool { unsafe raftlog_lacks_inodes(path) != 0 }
}

/// Owns the locked descriptors. The kernel releases the locks if the process exits or crashes.
private final class POSIXLock: DirectoryLock, @unchecked Sendable {
  static let name = "LOCK"
  private var descriptors: [Int32] = []
  /// The address of a mapping of the locked file.
  private var mapping: Int?

  /// Takes ownership of `descriptor`, which is closed when the lock is released.
  func adopt(_ descriptor: Int32) { descriptors.append(descriptor) }

  /// Closes all descriptors. On Linux, a mapping keeps the last one's open file description and lock.
  func replaceDescriptorsWithMapping() {
    let address = unsafe Int(bitPattern: mmap(nil, 1, PROT_NONE, MAP_SHARED, descriptors.last!, 0))
    release()
    mapping = address == -1 ? nil : address
  }

  func release() {
    if let address = mapping.take() { _ = unsafe munmap(.init(bitPattern: address), 1) }
    for descriptor in descriptors { _ = close(descriptor) }
    descriptors = []
  }

  deinit { release() }
}

/// Throws unless `descriptor` refers to a regular file. `open` can also succeed on directories and
/// FIFOs, which would fail only on later I/O.
private func requireRegular(
  _ descriptor: Int32, _ operation: StorageError.Operation, _ path: String
) throws(StorageError) {
  var status = stat()
  _ = try retrying(.stat, path) { unsafe fstat(descriptor, &status) }
  let kind = status.st_mode & S_IFMT
  guard kind != S_IFREG else { return }
  throw StorageError(
    operation, path: path, errno: kind == S_IFDIR ? .isDirectory : .noSuchAddressOrDevice)
}

/// Opens a directory. This is a free function because `POSIXDirectory.open` shadows `open(2)`.
private func openDirectory(_ path: String) throws(StorageError) -> Int32 {
  try retrying(.open, path) { unsafe open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC) }
}

/// Returns the calling thread's `errno`.
package func lastError() -> Errno { Errno(rawValue: errno) }

private func setErrno(_ value: Int32) { errno = value }

/// Runs a system call, retrying on `EINTR`. Throws if it returns -1 with any other error.
func retrying(
  _ operation: StorageError.Operation, _ path: String, at offset: Int? = nil,
  _ call: () -> Int32
) throws(StorageError) -> Int32 {
  var hasRetried = false
  while true {
    let result = call()
    if result != -1 { return result }
    let code = lastError()
    if code != .interrupted {
      var error = StorageError(operation, path: path, errno: code, offset: offset)
      if !exchange(&hasRetried, with: true), DeletedFile.reclaim(after: error) { continue }
      if code == .noSpace, operation == .open || operation == .makeDirectory {
        let parent = FilePath(path).removingLastComponent().string
        error.isOutOfInodes = unsafe raftlog_lacks_inodes(parent.isEmpty ? "." : parent) != 0
      }
      throw error
    }
  }
}
