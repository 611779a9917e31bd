import CLogPOSIX
import LogIO
import RaftLogToolSupport
import Synchronization
import SystemPackage

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

#if canImport(Darwin)
  import Darwin
#elseif canImport(Musl)
  import Musl
#else
  import Glibc
#endif

/// The temporary directory that holds all files of a benchmark run.
///
/// The directory is always newly created, so removing it cannot delete the user's files.
final class Workspace: Sendable {
  private let path: String
  /// The ancestor directories that `init` had to create, innermost first.
  private let createdParents: [String]
  private let disk: Disk

  /// Creates a workspace inside `parent`, or inside the current directory if `parent` is `nil`.
  init(_ parent: String?) throws {
    let base = parent ?? "."
    createdParents = Self.missingDirectories(base)
    _ = try POSIXDirectory(path: base, create: true)
    path = "\(base)/logbench.\(getpid())"
    guard unsafe mkdir(path, 0o755) == 0 else {
      throw StorageError(.makeDirectory, path: path, errno: lastError())
    }
    disk = Disk(of: path)
  }

  /// Returns the directories in `path` that do not exist yet, innermost first.
  private static func missingDirectories(_ path: String) -> [String] {
    var missing: [String] = []
    var path = FilePath(path)
    var status = stat()
    while !path.isEmpty, unsafe stat(path.string, &status) != 0, errno == ENOENT {
      missing.append(path.string)
      path.removeLastComponent()
    }
    return missing
  }

  /// The current counters for the host's CPUs and the workspace's disk.
  var hostCounters: HostCounters { .now(disk) }

  /// The space available on the workspace's file system.
  var freeBytes: Int { Int(clamping: unsafe raftlog_free_bytes(path, -1)) }

  /// Returns the disk space allocated to a file, or to a directory and its contents.
  static func allocatedBytes(_ path: String) -> Int {
    var status = stat()
    guard unsafe lstat(path, &status) == 0 else { return 0 }
    let names = (try? FileManager.default.contentsOfDirectory(atPath: path)) ?? []
    return names.reduce(Int(status.st_blocks) * 512) { $0 + allocatedBytes("\(path)/\($1)") }
  }

  /// Returns the path of `name` in the workspace, after deleting anything already at that path.
  func freshPath(_ name: String) -> String {
    discard(name)
    return "\(path)/\(name)"
  }

  /// Creates an empty directory in the workspace and returns its path.
  func makeDirectory(_ name: String) throws -> String {
    let path = freshPath(name)
    _ = try POSIXDirectory(path: path, create: true)
    return path
  }

  /// Deletes a file or directory if it exists.
  func discard(_ name: String) { DirectoryTree.remove("\(path)/\(name)") }

  func remove() {
    DirectoryTree.remove(path)
    for parent in createdParents { _ = unsafe rmdir(parent) }
  }

  /// Starts a thread that handles termination signals by removing the workspace and exiting.
  ///
  /// Call this before starting any other thread, so that all threads inherit the signal mask.
  func removeWhenInterrupted() {
    let signals = SignalSet.termination
    signals.block()
    // If the thread cannot start, unblock the signals so that they still terminate the process.
    let isStarted = BlockingThread.start { self.cleanUpOnSignal(signals) }
    if !isStarted { signals.unblock() }
  }

  private func cleanUpOnSignal(_ signals: SignalSet) {
    let signal = signals.wait()
    Interruption.begin()
    ChildProcess.killAll()
    remove()
    StandardError.progress("")
    _exit(128 + signal)
  }
}

/// Tracks whether the signal-handling thread is shutting the process down.
enum Interruption {
  private static let hasBegun = Atomic(false)

  static var isInProgress: Bool { hasBegun.load(ordering: .acquiring) }

  fileprivate static func begin() { hasBegun.store(true, ordering: .releasing) }

  /// Blocks forever if a shutdown is in progress.
  ///
  /// This keeps the caller from reporting errors caused by the removal of the workspace.
  static func blockIfInProgress() {
    while isInProgress { pause() }
  }
}
