// Workspace: the directory that everything is made in.
//
// What must always hold: it is new, so nothing in it is anybody else's; it is gone when the program
// ends, whether it ends by itself or is interrupted.

import LogIO
import RaftLogToolSupport
import Synchronization
import SystemPackage

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

final class Workspace: Sendable {
  /// The directory that was made here.
  private let path: String
  /// Those around it that had to be made too, the innermost first.
  private let parents: [String]
  private let disk: Disk

  /// Makes a new directory in `data`, or in the current directory.
  init(_ data: String?) throws {
    let base = data ?? "."
    parents = Self.missing(base)
    _ = try POSIXDirectory(path: base, create: true)
    path = "\(base)/logbench.\(getpid())"
    guard unsafe mkdir(path, 0o755) == 0 else {
      throw StorageError(.makeDirectory, path: path, errno: SystemError.last)
    }
    disk = Disk(of: path)
  }

  /// The directories on the way to `path` that are not there, the innermost first.
  private static func missing(_ path: String) -> [String] {
    var missing: [String] = []
    var path = FilePath(path)
    var status = stat()
    while !path.isEmpty, unsafe stat(path.string, &status) != 0, errno == ENOENT {
      missing.append(path.string)
      path.removeLastComponent()
    }
    return missing
  }

  /// What the machine has done until now, the disk of this directory included.
  var machineTime: MachineTime { .now(disk) }

  /// The path of a file or directory that is not there yet.
  func file(_ name: String) -> String {
    discard(name)
    return "\(path)/\(name)"
  }

  /// The path of a new directory.
  func directory(_ name: String) throws -> String {
    let path = file(name)
    _ = try POSIXDirectory(path: path, create: true)
    return path
  }

  /// Removes a file or directory, if it is there.
  func discard(_ name: String) { DirectoryTree.remove("\(path)/\(name)") }

  func remove() {
    DirectoryTree.remove(path)
    for parent in parents { _ = unsafe rmdir(parent) }
  }

  /// From now on an interrupted program removes the workspace before it ends. To be called before
  /// other threads are started: they must not take the signals themselves.
  func removeWhenInterrupted() {
    let signals = SignalSet.ending
    signals.block()
    // Without the thread there is no clean end, but there is one: signals are taken as usual.
    let isStarted = BlockingThread.start { self.endWhenInterrupted(signals) }
    if !isStarted { signals.unblock() }
  }

  private func endWhenInterrupted(_ signals: SignalSet) {
    let signal = signals.wait()
    Interruption.begin()
    ChildProcess.endAll()
    remove()
    StandardError.progress("")
    _exit(128 + signal)
  }
}

/// The end of a program that was interrupted, which one thread brings about.
enum Interruption {
  private static let hasBegun = Atomic(false)

  static var isUnderWay: Bool { hasBegun.load(ordering: .acquiring) }

  fileprivate static func begin() { hasBegun.store(true, ordering: .releasing) }

  /// Returns only if nothing was interrupted: what fails because its files are being taken away is
  /// nobody's concern any more.
  static func stopIfUnderWay() {
    while isUnderWay { pause() }
  }
}
