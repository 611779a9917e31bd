import ArgumentParser
import CLogPOSIX
import LogArchive
import LogFormat
import LogIO
import LogInspection
import LogRecovery
import LogStorage
import RaftLog
import RaftLogToolSupport

/// The `raftlog restore` command.
struct RestoreCommand: RaftlogCommand {
  static let configuration = CommandConfiguration(
    commandName: "restore",
    abstract: "Creates a new single-node cluster or a standalone log from an archive.",
    discussion: """
      The data directory must be empty or must not exist. By default, the command restores \
      everything in the archive. `walinspect ls ARCHIVE` lists the restore points, and \
      `walinspect dump ARCHIVE` shows the index and time of each command.

      Restore ONE node, start it, and add empty nodes to it. The new cluster has a new identity, \
      so it needs a new archive, and the old nodes cannot join it. Stop them first, so that \
      clients cannot write to both clusters.
      """)

  @Option(
    help: .init("The archive: a directory or s3://BUCKET/PREFIX.", valueName: "url"),
    completion: .directory)
  var from: String

  @OptionGroup var data: DataOptions

  @Option(help: .init("The last entry to restore.", valueName: "index"))
  var toIndex: LogIndex?

  @Option(
    help: .init(
      "Restore the entries written at or before this time, such as 2026-03-01T14:30:00Z.",
      valueName: "time"),
    transform: LogTime.parse)
  var toTime: LogTime?

  @Flag(help: "Omit the entries that a standalone log has trimmed, so that it fits where it did.")
  var skipTrimmed = false

  @OptionGroup var history: HistoryOption

  @Option(help: "The node's ID in the new cluster.")
  var id: NodeID = 1

  @Option(help: .init("The node's peer address in the new cluster.", valueName: "host:port"))
  var address = "127.0.0.1:7001"

  @Option(
    help: .init(
      "The name of the new cluster. An archive does not record one. (default: none)",
      valueName: "name"))
  var clusterName: ClusterName?

  func validate() throws {
    if toIndex != nil, toTime != nil {
      throw ValidationError("Specify either --to-index or --to-time.")
    }
    if id == 0 || id > Int64.max {
      throw ValidationError("--id must be at least 1 and below 2^63.")
    }
    if PeerAddress.hostAndPort(address)?.port ?? 0 == 0 {
      throw ValidationError("--address must be HOST:PORT, such as 10.0.0.2:7001.")
    }
  }

  func execute() throws -> ExitStatus {
    // Otherwise each thread of the pipeline keeps its own freed buffers.
    raftlog_use_one_malloc_arena()
    let archive = try Archive(url: from)
    if archive.store is DirectoryArchiveStore, isPath(data.path, within: archive.store.location) {
      throw CommandFailure(.usage, "\(data.path) is inside the archive; choose another directory")
    }
    let catalog = try archive.catalog(history.value)
    if clusterName != nil, !catalog.history.isCluster {
      throw CommandFailure(.usage, "\(from) holds a standalone log; omit --cluster-name")
    }
    let isServer = try archive.holdsKeyspace(catalog)
    var restore = Restore(from: archive, catalog: catalog)
    (restore.id, restore.address) = (id, address)
    restore.skipsTrimmedEntries = skipTrimmed
    restore.clusterName = clusterName?.description
    if let toIndex { restore.index = toIndex }
    if let toTime { restore.index = try archive.index(at: toTime, in: catalog) }
    restore.time = toTime
    let progress = ProgressLine("restoring")
    let group = try restore.run(dataDirectory: data.path, progress: progress.show(fraction:))
    progress.clear()
    try StandardOutput.line(
      "Restored \(catalog.history.label) through index \(restore.index) into \(data.path).")
    try? archive.read(restore.index...restore.index, in: catalog) { entries in
      try StandardOutput.line("The last entry is from \(entries[0].time).")
      return false
    }
    if !catalog.history.isCluster,
      let view = LogView(try StableScan(POSIXDirectory(path: data.path))), view.firstIndex > 1
    {
      try StandardOutput.line("The entries before \(view.firstIndex) had been trimmed.")
    }
    warnIfOwnedByRoot(data.path)
    if isServer {
      let selection = history.value.map { " --history \($0)" } ?? ""
      StandardError.line(
        "warning: keys and stream records that have passed their expiry or age limit are deleted "
          + "when the node starts; `walinspect dump \(from)\(selection) --payload --key PATTERN` "
          + "shows the archived commands that wrote them")
    }
    if catalog.history.isCluster {
      try? warnIfNextSnapshotMayNotFit(in: data.path)
      let name = clusterName?.option ?? ""
      try StandardOutput.line(
        """
        The new cluster is \(group).
        Start its node with this command, or your application with the same ID and peer:
          raftlog serve --id \(id) --data \(data.path) --peers \(id)=\(address) --client HOST:PORT\(name)
        Replace HOST:PORT with the node's client address.
        Start further nodes with empty directories and --join \(address)\(name),
        then add them with `raftlog members add`.
        The new cluster cannot write to this archive. Give --archive a new location.
        """)
    }
    return .clean
  }
}

/// Warns if a new node lacks the space to turn the entries after its snapshot into state.
///
/// This is no error, because only applying the entries shows how much state they add. Stream records
/// add almost none, and must fit where they did before.
func warnIfNextSnapshotMayNotFit(in path: String) throws {
  let directory = try POSIXDirectory(path: path)
  let files = try directory.list()
  let snapshot = files.first { SnapshotName($0.name) != nil }
  let index = snapshot.flatMap { SnapshotName($0.name)?.index } ?? 0
  let starts = files.compactMap { SegmentName($0.name)?.firstIndex }
  let start = starts.filter { $0 <= index + 1 }.max() ?? 1
  let later = files.filter { SegmentName($0.name)?.firstIndex ?? 0 >= start }
  let needed = later.reduce(EngineOptions().reserveBytes + (snapshot?.size ?? 0)) { $0 + $1.size }
  guard directory.freeBytes < needed else { return }
  StandardError.line(
    "warning: \(path) has \(directory.freeBytes) bytes free, and the next snapshot can need "
      + "\(needed); if the node reports a full disk, add space, because deletions may not help")
}
