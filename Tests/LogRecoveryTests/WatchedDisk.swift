import LogIO
import SimulatedIO
import TestSupport

/// A disk wrapper that lets a test act as a concurrent writer during a scan.
final class WatchedDisk: ForwardingDirectory, @unchecked Sendable {
  let disk: SimulatedDisk
  /// Called with the file name before each file is opened.
  var onOpen: (String) -> Void = { _ in }
  /// The results of successive calls to `isLocked()`. The last result repeats.
  var locked: [Bool]

  init(_ disk: SimulatedDisk, locked: [Bool]) {
    self.disk = disk
    self.locked = locked
  }

  var directory: any StorageDirectory { disk }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    onOpen(name)
    return try disk.open(name, access)
  }

  func isLocked() throws(StorageError) -> Bool {
    locked.count > 1 ? locked.removeFirst() : locked[0]
  }
}
