public import LogBuffers
import LogFormat
import LogIO

/// An `ArchiveStore` in a directory, which may be on a network file system.
///
/// An object is written under a temporary name, synced and then renamed. The store keeps no file
/// open between calls, so it resumes when an unavailable file system returns.
public struct DirectoryArchiveStore: ArchiveStore {
  /// The suffix of files that are being written, or whose writer crashed.
  static let partialSuffix = ".partial"

  /// The files that mark the directory of a log or a host, which cannot also be an archive.
  package static let signsOfData = ManifestHeader.names + [POSIXDirectory.hostFileName]

  /// The path of the directory.
  public let location: String
  private let root: String

  /// Creates a store without accessing it. The first `put` creates the directory, with mode 0700.
  public init(path: String) { (location, root) = (path, POSIXDirectory.absolutePath(path)) }

  /// Writes, syncs and renames a file, then syncs its directory.
  public func put(_ name: String, size: Int, chunks: () throws -> Bytes?) throws {
    let (path, name) = split(name)
    try POSIXDirectory.makeDirectories(root, isPrivate: true)
    if Self.signsOfData.contains(where: { (try? POSIXDirectory(path: root).open($0, .read)) != nil }
    ) {
      throw ArchiveError(
        .invalidLocation, "\(location) is a data directory; keep the archive on other storage")
    }
    let directory = try POSIXDirectory(path: path, create: true)
    let temporary = "\(name).\(Hex.string(UInt64.random(in: 0 ... .max)))\(Self.partialSuffix)"
    let file = try directory.open(temporary, .create)
    do {
      var offset = 0
      while let chunk = try chunks() {
        try file.write(chunk, at: offset)
        offset += chunk.count
      }
      try file.sync()
      // The archive is rarely read, and must not displace the log from the page cache.
      file.dropPageCache()
      try directory.rename(temporary, to: name)
    } catch {
      try? directory.unlink(temporary)
      throw error
    }
    try directory.sync(nil)
  }

  /// Reads part of a file.
  public func get(_ name: String, range: Range<Int>) throws -> Bytes? {
    let (path, name) = split(name)
    return try ifExists {
      try POSIXDirectory(path: path).open(name, .read).read(range.count, at: range.lowerBound)
    }
  }

  /// Lists the files of each cluster or log. A directory that does not exist is empty.
  public func list(_ visit: (String, Int) throws -> Void) throws {
    for group in try ifExists({ try POSIXDirectory(path: root).list() }) ?? []
    where !group.isRegular && ArchiveHistory.isDirectory(group.name) {
      var result = Result<Void, any Error>.success(())
      let directory = try POSIXDirectory(path: "\(root)/\(group.name)")
      // A backup reuses listed objects, whose writer may have died before its sync.
      try directory.syncUnlessReadOnly()
      try directory.forEachFile { file in
        guard case .success = result else { return }
        // An object that is not a regular file is listed too, so that reading it is an error.
        result = Result { try visit("\(group.name)/\(file.name)", file.size) }
      }
      try result.get()
    }
  }

  /// Removes a file. If it reappears after a power failure, it is pruned again.
  public func delete(_ name: String) throws {
    let (path, name) = split(name)
    try ifExists { try POSIXDirectory(path: path).unlink(name) }
  }

  private func split(_ name: String) -> (path: String, name: String) {
    guard let slash = name.lastIndex(of: "/") else { return (root, name) }
    return ("\(root)/\(name[..<slash])", String(name[slash...].dropFirst()))
  }

  private func ifExists<Value>(_ body: () throws -> Value) throws -> Value? {
    do {
      return try body()
    } catch let error as StorageError where error.isNotFound {
      return nil
    }
  }
}
