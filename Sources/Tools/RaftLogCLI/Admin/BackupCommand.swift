import ArgumentParser
import Dispatch
import LogArchive
import LogIO
import LogInspection
import LogRecovery
import RaftClusterTools
import RaftLog
import RaftLogToolSupport
import Synchronization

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

      The exit status is 0 only if the backup has every write that the directory shows as possibly \
      acknowledged. It is 3 if some are missing, and 4 if the archive has a fork or reachable \
      nodes in --at have applied different entries. A member may lag without knowing it, so pass \
      --at, or check the printed time.
      """)

  @OptionGroup var data: DataOptions

  @Option(
    help: .init("The archive: a directory or s3://BUCKET/PREFIX.", valueName: "url"),
    completion: .directory)
  var to: String

  @Option(
    help: .init(
      """
      Delete the data that only restore points older than this need, such as 7d. Ages count from \
      the last entry.
      """, valueName: "duration"))
  var retention = "off"

  @Option(
    help: .init(
      "First give up this side of a fork, as named by the error of an earlier backup.",
      valueName: "id"))
  var abandon: [String] = []

  @Option(
    help: .init(
      "Require all writes that the cluster at these client addresses has acknowledged.",
      valueName: "host:port,..."))
  var at: String?

  @OptionGroup var credentials: CredentialOptions

  func validate() throws {
    try at.map(ConnectionOptions.validate)
    if to == "-" { throw ValidationError("--to must be a directory or a URL, not a stream.") }
    if abandon.contains(where: { ArchiveHistory($0) == nil }) {
      throw ValidationError("--abandon must be an ID that `walinspect ls` shows for the archive.")
    }
    if retention != "off", TimeSpan(retention) == nil {
      throw ValidationError("--retention must be off, or a positive integer with ms, s, m, h or d.")
    }
  }

  func execute() throws -> ExitStatus {
    let archive = try Archive(url: to, outside: data.path)
    let progress = ProgressLine("backing up")
    let directory = try POSIXDirectory(path: data.path)
    let age = TimeSpan(retention)?.duration
    let client = try at.map { try AdminClient(at: $0, credentials) }
    func makeJob() throws -> BackupJob {
      let job = BackupJob(
        directory, to: archive, retention: age, progress: progress.show(fraction:))
      job.abandoned = abandon.compactMap { ArchiveHistory($0) }
      if let client { try confirmCommit(of: job, with: client) }
      return job
    }
    var job = try makeJob()
    let isNew = (try? POSIXDirectory(path: archive.store.location)) == nil
    var result = Result(catching: job.run)
    // After an election, the directory has an epoch that the cluster has yet to confirm.
    for _ in 0..<3 {
      guard case .failure(let error as ArchiveError) = result, error.code == .foreign,
        let next = try? makeJob(), next.epochs != job.epochs
      else { break }
      (job, result) = (next, Result(catching: next.run))
    }
    progress.clear()
    if case .failure = result, job.pruned.count > 0 {
      try StandardOutput.line("Pruned \(job.pruned.summary).")
    }
    let backup = try result.get()
    try StandardOutput.line(
      "Backed up \(backup.catalog.history.label) through index \(backup.lastIndex): "
        + "added \(backup.added.summary).")
    if backup.time > .epoch { try StandardOutput.line("The last entry is from \(backup.time).") }
    if age != nil { try StandardOutput.line("Pruned \(backup.pruned.summary).") }
    for line in backup.catalog.summary { try StandardOutput.line(line) }
    try StandardOutput.line("To check the earlier points too, run `walinspect verify`.")
    if let corruption = job.corruption {
      StandardError.line("warning: \(corruption); the backup could not replace it")
    }
    if isNew, !directory.belongsToRoot { warnIfOwnedByRoot(archive.store.location) }
    return .clean
  }

  /// Takes the commit index from a node that has just served a linearizable read.
  private func confirmCommit(of job: BackupJob, with client: AdminClient) throws {
    if client.nodes.count > 1 { try blocking { await client.fetchStatuses() }.refuseSplits() }
    var problems: [String] = []
    for node in client.nodes {
      let report = blocking { await client.fetchStatus(of: node, isConfirmed: true) }
      if let committed = report.committed, let group = report["cluster"].flatMap({ UID($0) }),
        !report.epochs.epochs.isEmpty
      {
        return (job.committed, job.epochs, job.group) = (committed, report.epochs, group)
      }
      problems.append(
        "\(node.address): \(report.error?.description ?? AdminClient.unexpectedReply)")
    }
    throw CommandFailure(
      .ioError,
      "cannot confirm the commit index (\(problems.joined(separator: "; "))); omit --at to back up "
        + "what the directory has")
  }
}

/// Warns about a directory that a service without privileges cannot use.
func warnIfOwnedByRoot(_ path: String) {
  guard (try? POSIXDirectory(path: path))?.belongsToRoot == true else { return }
  StandardError.line(
    "warning: \(path) belongs to root; if the service runs as another user, run `chown -R` on it")
}

extension Archive {
  /// Creates an archive, unless it would be lost together with a data directory.
  init(url: String, outside dataDirectory: String) throws(ArchiveError) {
    try self.init(url: url)
    if let name = url.split(separator: "/").last, ArchiveHistory("\(name).0") != nil {
      throw ArchiveError(
        .invalidLocation, "\(store.location) is part of an archive; omit its last component")
    }
    guard store is DirectoryArchiveStore else { return }
    // Resolving links accesses the archive's file system, which must not keep a node from starting.
    let isInside = Atomic(false)
    let done = DispatchSemaphore(value: 0)
    _ = BlockingThread.start { [path = store.location] in
      isInside.store(isPath(path, within: dataDirectory), ordering: .releasing)
      done.signal()
    }
    guard done.wait(timeout: .now() + 1) == .success, isInside.load(ordering: .acquiring) else {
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
