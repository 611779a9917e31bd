public import LogBuffers

/// The file system interface of a log's data directory, either real or simulated.
///
/// File names are relative to the directory and are either plain names or `quarantine/<name>`. Each
/// operation completes or throws; implementations handle short writes and `EINTR` internally.
/// Changes are not guaranteed to be durable until the caller syncs them.
public protocol StorageDirectory: AnyObject, Sendable {
  /// The directory's path, for diagnostics.
  var path: String { get }

  /// Opens a regular file.
  ///
  /// If `name` refers to another type of file, the error is `EISDIR`, `ELOOP` or `ENXIO`, never
  /// `ENOENT`.
  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile
  /// Returns the directory's immediate entries of all file types, sorted by name.
  ///
  /// Invalid UTF-8 in a name is replaced by U+FFFD, so such a name cannot be used to open the file.
  func list() throws(StorageError) -> [FileInfo]
  /// Renames a file, atomically replacing any existing file named `to` (`rename`).
  func rename(_ from: String, to: String) throws(StorageError)
  /// Deletes a file (`unlink`).
  func remove(_ name: String) throws(StorageError)
  /// Creates a subdirectory (`mkdir`). Succeeds if the subdirectory already exists.
  func makeDirectory(_ name: String) throws(StorageError)
  /// Makes the entries of this directory or a subdirectory durable (`fsync` or `F_FULLFSYNC`).
  func sync(_ subdirectory: String?) throws(StorageError)
  /// Acquires the exclusive writer lock without blocking. Throws if the lock is already held.
  func lock() throws(StorageError) -> any DirectoryLock
  /// Returns whether the writer lock is held, without acquiring it. Returns false if `LOCK` is not
  /// a regular file.
  func isLocked() throws(StorageError) -> Bool
  /// The number of bytes available on the directory's file system, or `UInt64.max` if unknown.
  var freeBytes: UInt64 { get }
}

extension StorageDirectory {
  /// Always `UInt64.max`. This default suits directories that cannot measure their free space.
  public var freeBytes: UInt64 { .max }
}

/// The mode in which a file is opened.
public enum FileAccess: Sendable {
  /// Opens an existing file for reading.
  case read
  /// Opens an existing file for reading and writing.
  case update
  /// Creates a file for reading and writing. Fails if the file already exists.
  case create
}

/// The name, size and type of a directory entry.
public struct FileInfo: Hashable, Sendable {
  /// A file type.
  public enum Kind: Hashable, Sendable {
    /// A regular file.
    case regular
    /// A directory.
    case directory
    /// A symbolic link.
    case symbolicLink
    /// A FIFO, socket or device, or a file whose type could not be determined.
    case other
  }

  /// The file name, without a directory path.
  public var name: String
  /// The size in bytes of a regular file, or 0 for other file types.
  public var size: Int
  /// The file type.
  public var kind: Kind

  /// Creates a description of a directory entry.
  public init(name: String, size: Int, kind: Kind = .regular) {
    self.name = name
    self.size = size
    self.kind = kind
  }

  /// Whether the entry is a regular file.
  public var isRegular: Bool { kind == .regular }
}

/// An open file in a `StorageDirectory`. All offsets and sizes are in bytes.
public protocol StorageFile: AnyObject, Sendable {
  /// Reads `count` bytes at `offset` (`pread`). Returns fewer bytes only at the end of the file.
  func read(_ count: Int, at offset: Int) throws(StorageError) -> Bytes
  /// Writes all of `bytes` at `offset` (`pwrite`). After an error, any part may have been written.
  func write(_ bytes: Bytes, at offset: Int) throws(StorageError)
  /// Writes all of `bytes` at `offset`, followed by up to `count` zeros.
  ///
  /// The range after `bytes` must already read as zeros. Writing the zeros initializes preallocated
  /// blocks, so later writes to those blocks can be synced without a metadata update.
  func write(_ bytes: Bytes, at offset: Int, trailingZeros count: Int) throws(StorageError)
  /// Advises the kernel to evict the file's cached pages, so that later reads come from the device
  /// (`posix_fadvise`).
  func dropPageCache()
  /// Makes the file's data and size durable (`fdatasync` or `F_FULLFSYNC`).
  func sync() throws(StorageError)
  /// Returns the file size.
  func size() throws(StorageError) -> Int
  /// Sets the file size (`ftruncate`).
  func truncate(to size: Int) throws(StorageError)
  /// Extends the file to `size` with preallocated space that reads as zeros (`fallocate`). Fails
  /// with `ENOSPC` if the disk is full.
  func extendWithZeros(to size: Int) throws(StorageError)
  /// Whether the file has been deleted, renamed or replaced since it was opened.
  var isDeleted: Bool { get }
}

/// Holds the directory's lock until it is released or deinitialized.
public protocol DirectoryLock: AnyObject, Sendable {
  /// Releases the lock.
  func release()
}

extension StorageFile {
  /// Always `false`. This default suits files that no other process can reach.
  public var isDeleted: Bool { false }
  /// Does nothing. This default suits in-memory files, which have no page cache.
  public func dropPageCache() {}
  /// Writes only `bytes`. This default suits files that do not benefit from zero-filling.
  public func write(
    _ bytes: Bytes, at offset: Int, trailingZeros count: Int
  ) throws(StorageError) {
    try write(bytes, at: offset)
  }
}
