import NIOCore
import Synchronization
import SystemPackage

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// The production `HostPlatform`.
final class SystemPlatform: HostPlatform {
  let loops: [any NodeHost]
  /// A group has up to 16 descriptors, and three quarters of them stay with the application.
  let openGroupsMax = DescriptorLimit.current / 64
  let root: any StorageDirectory

  init(_ configuration: HostConfiguration) throws {
    root = try POSIXDirectory(path: configuration.directory, create: true)
    let group = configuration.eventLoopGroup
    let count = group.map { Array($0.makeIterator()).count } ?? System.coreCount
    loops = try (0...count).map {
      try TCPHost(
        logger: configuration.logger, certificates: $0 == 0 ? configuration.certificates : nil,
        eventLoopGroup: $0 == 0 ? nil : group, node: configuration.id,
        metrics: configuration.metrics, lanes: [])
    }
  }

  func makeThread() -> (any PoolThread)? { try? Worker() }
  func list() throws -> [String] { try root.list().map(\.name) }

  func directory(at path: String, create: Bool) throws -> (any StorageDirectory)? {
    do {
      try POSIXDirectory(path: path, create: create).requireNoLock(exceptOfHostAt: root.path)
      return GroupFiles(path: path)
    } catch {
      guard error.isNotFound, !create else { throw error }
      return nil
    }
  }

  func canMove(_ path: String) throws -> Bool {
    let (files, path) = (FileManager.default, FilePath(path))
    let source = try files.attributesOfItem(atPath: path.string)
    let host = try files.attributesOfItem(atPath: root.path + "/.")
    return path.lastComponent?.kind == .regular
      && source[.type] as? FileAttributeType == .typeDirectory
      && source[.systemNumber] as? AnyHashable == host[.systemNumber] as? AnyHashable
      && [path, path.appending("..")].allSatisfy { files.isWritableFile(atPath: $0.string) }
  }

  func move(_ path: String, to destination: String) throws {
    let base = path.hasPrefix("/") && destination.hasPrefix("/") ? "/" : "."
    try POSIXDirectory(path: base).rename(path, to: destination)
    // A replica that returned after a power failure could revive a deleted group.
    try root.sync(nil)
    // The source of an import must not return either.
    let parent = FilePath(path).removingLastComponent()
    if parent != FilePath(destination).removingLastComponent() {
      try POSIXDirectory(path: parent.isEmpty ? "." : parent.string).sync(nil)
    }
  }

  func remove(_ path: String) throws {
    let (parent, name) = (FilePath(path).removingLastComponent(), FilePath(path).lastComponent!)
    let directory = try POSIXDirectory(path: parent.string)
    // This also removes a symbolic link, which must not be followed.
    do {
      return try directory.remove(name.string)
    } catch {
      guard [.isDirectory, .notPermitted].contains(error.errno) else { throw error }
    }
    for file in try POSIXDirectory(path: path).list() { try remove("\(path)/\(file.name)") }
    try directory.removeDirectory(name.string)
  }
}

extension HostConfiguration {
  /// Groups open their files by path, and the process may change its working directory.
  var withAbsolutePath: HostConfiguration {
    var result = self
    result.directory = POSIXDirectory.absolutePath(directory)
    return result
  }
}

extension Worker: PoolThread {
  package func run(for lane: HostLane, of group: String, _ work: @escaping @Sendable () -> Void) {
    _ = enqueue(work)
  }

  package func exit() { stop() }
}

/// A directory that is open only while one of its files is.
private final class GroupFiles: StorageDirectory, DirectoryLock {
  private struct Cache { weak var directory: POSIXDirectory? }

  let path: String
  private let cache = Mutex(Cache())

  init(path: String) { self.path = path }

  private func base() throws(StorageError) -> POSIXDirectory {
    if let directory = cache.withLock({ $0.directory }) { return directory }
    let directory = try POSIXDirectory(path: path)
    cache.withLock { $0.directory = directory }
    return directory
  }

  func open(_ name: String, _ access: FileAccess) throws(StorageError) -> any StorageFile {
    try base().open(name, access)
  }
  func list() throws(StorageError) -> [FileInfo] { try base().list() }
  func rename(_ from: String, to: String) throws(StorageError) { try base().rename(from, to: to) }
  func remove(_ name: String) throws(StorageError) { try base().remove(name) }
  func makeDirectory(_ name: String) throws(StorageError) { try base().makeDirectory(name) }
  func sync(_ subdirectory: String?) throws(StorageError) { try base().sync(subdirectory) }
  var freeBytes: UInt64 { (try? base().freeBytes) ?? .max }
  func lock() throws(StorageError) -> any DirectoryLock {
    // A group must start on a full disk, where the host's lock has to do.
    do { return try base().lockAsGroup() } catch  where error.isOutOfSpace { return self }
  }
  func isLocked() -> Bool { true }
  func release() {}
}
