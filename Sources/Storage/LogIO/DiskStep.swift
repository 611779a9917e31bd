package import LogBuffers

/// One operation on a file or directory.
///
/// The engine returns steps instead of performing I/O, and a `DiskExecutor` runs them. This lets
/// the simulator inject a crash between any two steps.
package enum DiskStep: Sendable, Hashable {
  /// Creates a file with `zeros` preallocated bytes that read as zeros, replacing any existing
  /// file.
  case create(String, zeros: Int)
  /// Writes bytes at an offset, then zero-fills up to `trailingZeros` bytes of unwritten space.
  ///
  /// The zero fill is invisible to readers and only makes later syncs faster.
  case write(String, Bytes, at: Int, trailingZeros: Int = 0)
  /// Makes the contents and size of a file durable.
  case sync(String)
  /// Sets the size of a file in bytes.
  case truncate(String, to: Int)
  /// Renames a file atomically, replacing any existing destination.
  case rename(String, to: String)
  /// Removes a file if it exists.
  case remove(String)
  /// Creates a subdirectory.
  case makeDirectory(String)
  /// Syncs a subdirectory, or the log's directory if the name is `nil`.
  case syncDirectory(String?)
  /// Copies a file from an offset onward into a new file, to preserve data before discarding it.
  case copy(String, from: Int, to: String)
  /// Closes the executor's handle for a file, if it has one.
  case close(String)
  /// Runs a task that only reads.
  case perform(AnyDiskTask)

  /// The file that the step operates on, or `nil` for a step on a directory.
  ///
  /// This is the old name for a rename, and the destination for a copy.
  package var fileName: String? {
    switch self {
    case .create(let name, _), .write(let name, _, _, _), .sync(let name), .truncate(let name, _),
      .rename(let name, _), .remove(let name), .copy(_, _, let name), .close(let name):
      name
    case .makeDirectory, .syncDirectory, .perform: nil
    }
  }
}

/// Identifies a job when its result is reported.
package struct JobID: Hashable, Sendable, Comparable {
  package let rawValue: UInt64
  package init(_ rawValue: UInt64) { self.rawValue = rawValue }
  package static func < (a: JobID, b: JobID) -> Bool { a.rawValue < b.rawValue }
}

/// A list of steps to execute in order, stopping at the first failure.
package struct DiskJob: Sendable {
  package let id: JobID
  package var steps: [DiskStep]

  package init(id: JobID, steps: [DiskStep]) {
    self.id = id
    self.steps = steps
  }
}
