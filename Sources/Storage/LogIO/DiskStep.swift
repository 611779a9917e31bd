// DiskStep: one operation on the disk, as a value. DiskJob: steps in an order that must hold.
//
// The engine decides, and emits jobs; somebody else carries them out. A crash may come between any
// two steps, and the simulator tries them all: that is why steps are values and not calls.

package import LogBuffers

/// One operation on a file or on the directory.
package enum DiskStep: Sendable, Hashable {
  /// A new file with room for so many bytes, which reads as zeros; an old file of that name is removed first.
  case create(String, zeros: Int)
  /// Writes bytes, and up to so many zeros behind them, where there is nothing yet: it is the same to whoever reads, and
  /// spares the next syncs some work.
  case write(String, Bytes, at: Int, trailingZeros: Int = 0)
  case sync(String)
  case truncate(String, to: Int)
  case rename(String, to: String)
  /// Removes a file; one that is not there is fine.
  case remove(String)
  case makeDirectory(String)
  case syncDirectory(String?)
  /// Copies a file from `offset` to its end into a new file; used to save bytes before a cut.
  case copy(String, from: Int, to: String)
  /// Lets go of the open file, whatever it is called.
  case close(String)

  /// The file that the step operates on, or `nil` for a step on a directory.
  ///
  /// This is the old name for a rename, and the destination for a copy.
  package var fileName: String? {
    switch self {
    case .create(let name, _), .write(let name, _, _, _), .sync(let name), .truncate(let name, _),
      .rename(let name, _), .remove(let name), .copy(_, _, let name), .close(let name):
      name
    case .makeDirectory, .syncDirectory: nil
    }
  }
}

/// Names a job, so that its completion can be told to whoever emitted it.
package struct JobID: Hashable, Sendable, Comparable {
  package let rawValue: UInt64
  package init(_ rawValue: UInt64) { self.rawValue = rawValue }
  package static func < (a: JobID, b: JobID) -> Bool { a.rawValue < b.rawValue }
}

/// Steps to be carried out in order; the first that fails ends the job.
package struct DiskJob: Sendable {
  package let id: JobID
  package var steps: [DiskStep]

  package init(id: JobID, steps: [DiskStep]) {
    self.id = id
    self.steps = steps
  }
}
