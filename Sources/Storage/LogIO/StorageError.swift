public import SystemPackage

/// A failed operation on a file or directory.
public struct StorageError: Error, Hashable, Sendable {
  /// The kind of operation that failed. The raw value is the verb used in error messages.
  public enum Operation: String, Sendable {
    /// Opening or creating a file, or opening a directory.
    case open
    /// Reading from a file.
    case read
    /// Writing to a file.
    case write
    /// Syncing a file.
    case sync
    /// Changing the size of a file.
    case truncate
    /// Preallocating space for a file.
    case allocate
    /// Renaming a file.
    case rename
    /// Removing a file.
    case remove
    /// Listing a directory.
    case list
    /// Acquiring or testing the directory lock.
    case lock
    /// Reading metadata.
    case stat
    /// Creating a directory.
    case makeDirectory = "mkdir"
    /// Syncing a directory.
    case syncDirectory = "sync the directory"
  }

  /// The operation that failed.
  public let operation: Operation
  /// The path of the file or directory, as the caller specified it.
  public let path: String
  /// The error that the system call returned.
  public let errno: Errno
  /// Whether a file was not found because the log has dropped it since it was scanned.
  package var wasDeletedByWriter = false
  /// Whether the disk has space that only the next snapshot may use.
  package var isSpaceReserved = false
  /// Whether `ENOSPC` means that the file system has no inode for another file.
  public internal(set) var isOutOfInodes = false
  /// The byte offset in the file, if the operation has one.
  public let offset: Int?

  /// Creates an error for a failed operation on `path`.
  public init(_ operation: Operation, path: String, errno: Errno, offset: Int? = nil) {
    self.operation = operation
    self.path = path
    self.errno = errno
    self.offset = offset
  }

  /// Creates the error that opening `file` would produce, given that it is not a regular file.
  public init(opening file: FileInfo, in directory: String) {
    let errno: Errno =
      switch file.kind {
      case .directory: .isDirectory
      case .symbolicLink: .tooManySymbolicLinkLevels
      case .regular, .other: .noSuchAddressOrDevice
      }
    self.init(.open, path: "\(directory)/\(file.name)", errno: errno)
  }

  /// Creates the error for a reader of a deleted file whose space the writer has taken back.
  package init(reclaimed path: String) {
    self.init(.read, path: path, errno: .noSuchFileOrDirectory)
    wasDeletedByWriter = true
  }

  /// The numeric value of `errno`.
  public var errorNumber: Int { Int(errno.rawValue) }
  /// Whether the file system or the user's disk quota is full (`ENOSPC` or `EDQUOT`).
  public var isOutOfSpace: Bool { errno == .noSpace || errno == .diskQuotaExceeded }
  /// Whether the process or the system has no free file descriptor (`EMFILE` or `ENFILE`).
  public var isOutOfDescriptors: Bool {
    errno == .tooManyOpenFiles || errno == .tooManyOpenFilesInSystem
  }
  /// Whether a file or directory sync failed.
  ///
  /// Do not retry the sync: a second attempt can succeed even though the data was lost.
  public var isSyncFailure: Bool { operation == .sync || operation == .syncDirectory }
  /// Whether the file or directory does not exist (`ENOENT`).
  public var isNotFound: Bool { errno == .noSuchFileOrDirectory }
  /// Whether the directory lock is already held, by this process or another.
  public var isLocked: Bool { operation == .lock && errno == .wouldBlock }
  /// Whether a read failed because of a device error or a file system integrity check (`EIO`,
  /// `EBADMSG` or `ENODATA`).
  public var isReadFailure: Bool {
    operation == .read && (errno == .ioError || errno == .badMessage || errno == .noData)
  }
  /// Whether the error is specific to this file.
  ///
  /// This is `false` for errors of the process or host that could affect any file: `EMFILE`,
  /// `ENFILE`, `ENOMEM` and `EBADF`.
  public var isFileSpecific: Bool {
    switch errno {
    case .tooManyOpenFiles, .tooManyOpenFilesInSystem, .noMemory, .badFileDescriptor: false
    default: true
    }
  }
  /// Whether locking failed because `LOCK` is not a regular file.
  public var isInvalidLockFile: Bool {
    operation == .lock
      && (errno == .isDirectory || errno == .tooManySymbolicLinkLevels
        || errno == .noSuchAddressOrDevice)
  }
  /// Whether an open, rename or removal failed without changing anything on disk.
  ///
  /// The cause is a name conflict, a missing file, insufficient permissions or too many open files.
  /// None of these indicates a device fault.
  public var hadNoEffect: Bool {
    guard operation == .open || operation == .rename || operation == .remove else { return false }
    switch errno {
    case .isDirectory, .notDirectory, .fileExists, .directoryNotEmpty, .noSuchFileOrDirectory,
      .noSuchAddressOrDevice, .tooManySymbolicLinkLevels, .permissionDenied, .notPermitted,
      .tooManyOpenFiles, .tooManyOpenFilesInSystem:
      return true
    default: return false
    }
  }
  /// Whether permission was denied (`EACCES` or `EPERM`).
  public var isPermissionDenied: Bool { errno == .permissionDenied || errno == .notPermitted }
  /// Whether an open failed because the path is a symbolic link.
  public var isSymbolicLink: Bool { operation == .open && errno == .tooManySymbolicLinkLevels }
  /// Whether an open failed because the path is a directory, symbolic link, pipe or device.
  public var isNotRegularFile: Bool {
    isSymbolicLink
      || operation == .open && (errno == .isDirectory || errno == .noSuchAddressOrDevice)
  }
}

extension StorageError: CustomStringConvertible {
  /// A human-readable message with the operation, path, cause and, if known, the remedy.
  public var description: String {
    let location = offset.map { " at byte \($0)" } ?? ""
    let remedy =
      if isInvalidLockFile {
        "; not a regular file: move it so that the log can create its lock file"
      } else if wasDeletedByWriter {
        "; a concurrent trim, truncation or rewrite has deleted it, so read again"
      } else if operation == .sync, isNotFound {
        "; the file was deleted, replaced or overwritten while the log was using it"
      } else if isSpaceReserved {
        "; the free space is kept for the next snapshot, so save it and trim the log, or add space"
      } else if isOutOfInodes {
        "; the file system has no free inodes (df -i), so delete other files on it"
      } else if errno == .tooManyOpenFiles {
        "; raise the open file limit (ulimit -n)"
      } else {
        ""
      }
    return "cannot \(operation.rawValue) \(path)\(location): \(errno)\(remedy)"
  }
}
