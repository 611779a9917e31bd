import ArgumentParser
import LogArchive
import LogInspection
import LogRecovery
import RaftLogToolSupport

#if canImport(FoundationEssentials)
  import FoundationEssentials
#else
  import Foundation
#endif

/// The `raftlog backup` command.
struct BackupCommand: RaftlogCommand {
  static let configuration = CommandConfiguration(
    commandName: "backup",
    abstract: "Copies a cluster node's or a standalone log's data to an archive.",
    discussion: """
      Run this command on the host of any member. The node or log may be running, and is not \
      modified. The backup has the newest snapshot and the committed entries. Repeat the command \
      with the same archive to add only the new data. See also `raftlog restore`.
      """)

  @OptionGroup var data: DataOptions

  @Option(
    help: .init("The archive: a directory or s3://BUCKET/PREFIX.", valueName: "url"),
    completion: .directory)
  var to: String

  @Option(
    help: .init(
      """
      After the backup, delete the data that is needed only for restore points older than this, \
      such as 7d.
      """, valueName: "duration"))
  var retention = "off"

  func validate() throws {
    if retention != "off", TimeSpan(retention) == nil {
      throw ValidationError("--retention must be off, or a positive integer with ms, s, m, h or d.")
    }
  }

  func execute() throws -> ExitStatus {
    let archive = try Archive(url: to, outside: data.path)
    let progress = ProgressLine("backing up")
    let backup = try archive.backUp(dataDirectory: data.path, progress: progress.show(fraction:))
    progress.clear()
    var catalog = backup.catalog
    if let ended = backup.endedHistory {
      try StandardOutput.line(
        "The log was truncated or has no entries in common with history \(ended), so this is a "
          + "full backup in a new history.")
    }
    try StandardOutput.line(
      "Backed up \(catalog.history.label) through index \(backup.lastIndex): "
        + "added \(backup.added.summary).")
    if let age = TimeSpan(retention)?.duration {
      let now = Archive.now
      try archive.prune(&catalog, before: now - min(now, UInt64(age / .milliseconds(1))))
      let pruned = Set(backup.catalog.objects).subtracting(catalog.objects)
      try StandardOutput.line("Pruned \(pruned.summary).")
    }
    for line in catalog.summary { try StandardOutput.line(line) }
    return .clean
  }
}

extension Archive {
  /// Creates an archive, unless it would be lost together with a data directory.
  init(url: String, outside dataDirectory: String) throws(ArchiveError) {
    try self.init(url: url)
    guard store is DirectoryArchiveStore, isPath(store.location, within: dataDirectory) else {
      return
    }
    throw ArchiveError(
      .invalidLocation,
      "\(store.location) is part of the data directory \(dataDirectory); keep the archive on "
        + "other storage")
  }
}

/// Returns whether `path` is `directory` or lies below it. Neither needs to exist.
func isPath(_ path: String, within directory: String) -> Bool {
  resolvedComponents(of: path).starts(with: resolvedComponents(of: directory))
}

/// Resolves symbolic links, `.` and `..` like `realpath`, but the path does not need to exist.
private func resolvedComponents(of path: String) -> [Substring] {
  let files = FileManager.default
  let absolute = path.hasPrefix("/") ? path : "\(files.currentDirectoryPath)/\(path)"
  var remaining = Array(absolute.split(separator: "/").reversed())
  var resolved: [Substring] = []
  // Linux follows at most this many links, so a path with more cannot be opened.
  var linksLeft = 40
  while let name = remaining.popLast() {
    let current = "/" + (resolved + [name]).joined(separator: "/")
    if name == ".." {
      _ = resolved.popLast()
    } else if linksLeft > 0, let target = try? files.destinationOfSymbolicLink(atPath: current) {
      linksLeft -= 1
      if target.hasPrefix("/") { resolved = [] }
      remaining += target.split(separator: "/").reversed()
    } else if name != "." {
      resolved.append(name)
    }
  }
  return resolved
}
