import LogIO
import SimulatedIO
import TestSupport

/// A disk wrapper that lets a test act as a concurrent writer during a scan.
final class InterceptingDisk: ForwardingDirectory, @unchecked Sendable {
  let disk: SimulatedDisk
  /// Called with the file name before each file is opened.
  var onOpen: (String) -> Void = { _ in }
  /// The results of successive calls to `isLocked()`. The last result repeats.
  var lockStates: [Bool]

  init(_ disk: SimulatedDisk, lockStates: [Bool]) {
    self.disk = disk
    self.lockStates = lockStates
  }

  var directory: any StorageDirectory { disk }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    onOpen(name)
    return try disk.open(name, access)
  }

  func isLocked() throws(StorageError) -> Bool {
    lockStates.count > 1 ? lockStates.removeFirst() : lockStates[0]
  }
}
