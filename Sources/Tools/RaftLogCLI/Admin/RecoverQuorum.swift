import ArgumentParser
import LogFormat
import LogIO
import LogInspection
import LogRecovery
import LogStorage
import Logging
import Raft
import RaftLog
import RaftLogToolSupport
import RaftNode
import SystemPackage

/// The `raftlog recover-quorum` command.
///
/// The source log is never modified, and the new one is written in a `StagedDirectory`.
struct RecoverQuorum: RaftlogCommand {
  static let configuration = CommandConfiguration(
    commandName: "recover-quorum",
    abstract: "Creates a new cluster from one surviving node after permanent quorum loss. "
      + "Can lose acknowledged writes.",
    discussion: """
      WARNING: Use this command only if the old cluster can never regain a quorum. Acknowledged \
      writes that the chosen node does not have are LOST. Uncommitted entries in its log become \
      committed.

      1. Stop ALL surviving nodes.
      2. Run this command without --into on each surviving data directory. This dry
         run prints the node's last entry and changes nothing. Skip nodes that were
         removed or replaced earlier, because their logs are out of date.
      3. Choose the node whose last entry has the highest term. If several nodes
         have that term, choose the one with the highest index.
      4. On that ONE node, run the command again with --into. It creates a new
         single-node cluster in that directory and leaves --data unchanged.
      5. Start the new node with the printed command, then add empty nodes to it.

      If the directory is damaged, the new cluster keeps the entries before the first unreadable \
      one. The dry run prints the range that is discarded, and --into requires --accept-loss \
      for that range. Some of its entries may be readable. Show them with \
      `walinspect dump DIR --from N --payload`, or export their raw payloads with \
      `walinspect salvage`. If a lost write may have replaced entries that the new cluster \
      keeps, --into requires --accept-stale as well.

      NEVER start a node on an old data directory again. The old nodes could elect their own leader \
      and accept writes independently of the new cluster (split brain).
      """)

  @OptionGroup var data: DataOptions

  @Option(
    help: .init(
      """
      The data directory of the new cluster. It must be empty or must not exist. Without this \
      option, the command is a dry run.
      """, valueName: "directory"), completion: .directory)
  var into: String?

  @Option(
    help: .init("The node's new peer address. (default: its old address)", valueName: "host:port"))
  var address: String?

  @Option(help: "The node's ID in the new cluster. (default: its old ID)")
  var id: NodeID?

  @Option(help: .init("The name of the new cluster. (default: the old name)", valueName: "name"))
  var clusterName: ClusterName?

  @Option(
    parsing: .singleValue,
    help: .init(
      "Entries of this node to discard: FIRST-LAST, or FIRST- for FIRST and all later entries.",
      valueName: "range"))
  var acceptLoss: [AcceptedLoss] = []

  @Flag(help: "Commit entries that a lost write may have truncated or replaced.")
  var acceptStale = false

  private var target: String? { into.map { FilePath($0).lexicallyNormalized().string } }

  func validate() throws {
    if let id, id == 0 || id > Int64.max {
      throw ValidationError("--id must be at least 1 and below 2^63.")
    }
    if let address, PeerAddress.hostAndPort(address)?.port ?? 0 == 0 {
      throw ValidationError("--address must be HOST:PORT, such as 10.0.0.2:7001.")
    }
    if into == "" { throw ValidationError("--into must not be empty.") }
    // Staging deletes the files of an earlier attempt, so it must not reach the source.
    if let target, isPath(target, within: data.path) || isPath(data.path, within: target) {
      throw ValidationError(
        "--into \(target) and --data \(data.path) overlap; choose a separate directory for --into.")
    }
    for part in FilePath(target ?? "").components.map(\.string) {
      let prefixes = part.indices.filter { part[$0] == "." }.map { String(part[..<$0]) }
      guard let group = prefixes.first(where: { GroupIdentity($0) != nil }) else { continue }
      throw ValidationError(
        "a host deletes \(part) together with group \(group); choose another name for --into.")
    }
  }

  func execute() throws -> ExitStatus {
    let directory = try POSIXDirectory(path: data.path)
    guard try !directory.isLocked() else {
      throw CommandFailure(.locked, "\(data.path) is locked; stop the node first")
    }
    let lock = into == nil ? nil : try Self.lock(directory)
    defer { lock?.release() }
    var recovery = try QuorumRecovery(from: directory)
    if let clusterName { recovery.clusterName = clusterName }
    // A removed node can still be the only survivor with the acknowledged writes.
    let listed = recovery.members.members.first { $0.incarnation == recovery.incarnation }
    let member = recovery.isRemoved || directory.isOnOutdatedHost ? nil : listed
    let (stale, doubts) = try recovery.staleEntries()
    try printSummary(recovery, listed, isMember: member != nil, stale: stale, doubts: doubts)
    let losses = [recovery.retainedLoss, recovery.loss].compactMap(\.self)
    let acceptOptions =
      losses.map { " --accept-loss \($0.argumentValue)" }.joined()
      + (stale.isEmpty ? "" : " --accept-stale")
    guard let target else {
      var options = "--into DIRECTORY"
      if member == nil { options += " --id ID --address HOST:PORT" }
      options += acceptOptions
      try StandardOutput.line(
        "Dry run: nothing was changed. Add \(options) to create the new cluster.")
      return .clean
    }
    guard let id = id ?? member?.id, let peerAddress = address ?? member?.address else {
      throw CommandFailure(
        .usage,
        "the node in \(data.path) is not known to be a member; recover a member, or add --id and "
          + "--address")
    }
    guard acceptLoss.map(\.loss).cover(losses), acceptStale || stale.isEmpty else {
      let effects =
        losses.map { "discard \($0)" } + stale.map { "commit a possibly stale version of \($0)" }
      throw CommandFailure(
        .corrupt,
        "nothing was created because the new cluster would \(effects.joined(separator: " and ")); "
          + "recover from another member, or retry with\(acceptOptions)")
    }
    let group = try StagedDirectory(path: target).publish { staging in
      try writeLog(recovery, id, at: peerAddress, in: staging)
    }
    try? warnIfNextSnapshotMayNotFit(in: target)
    let name = recovery.clusterName?.option ?? ""
    let peers = peerAddress.isEmpty ? "" : " --peers \(id)=\(peerAddress)"
    try StandardOutput.line(
      """
      Created cluster \(group) in \(target).
      Start your application on that directory, with this node as its only member. For a server,
      run this command, adding any other options that it had before:
        raftlog serve --id \(id) --data \(target)\(peers) --client HOST:PORT\(name)
      Replace HOST:PORT with the node's client address. For a hosted group, call importGroup instead.
      The new cluster cannot write to the old archive. Give --archive a new location.
      """)
    guard !peerAddress.isEmpty else { return .clean }
    try StandardOutput.line(
      """
      Start further nodes with empty directories and --join \(peerAddress)\(name),
      then add them with `raftlog members add`.
      """)
    return .clean
  }

  /// Locks the directory against writers. Returns `nil` on a read-only file system, such as a
  /// rescued disk, which needs no lock.
  private static func lock(_ directory: POSIXDirectory) throws -> (any DirectoryLock)? {
    do {
      return try directory.lockOutWriters()
    } catch  where error.errno == .readOnlyFileSystem {
      return nil
    }
  }

  private func printSummary(
    _ recovery: QuorumRecovery, _ survivor: Member?, isMember: Bool, stale: [Loss], doubts: [Doubt]
  ) throws {
    let name = survivor.map { "\($0.id)" } ?? "(unknown ID)"
    let others = recovery.members.members.filter { $0.id != survivor?.id }.map {
      "\($0.id) at \($0.address)"
    }
    let members = ["\(name) on \(data.path)"] + others
    try StandardOutput.line(
      """
      node                \(name) of cluster \(recovery.group)
      last entry          index \(recovery.last.index), term \(recovery.last.term)
      snapshot index      \(recovery.snapshot.index)
      kept                the log through \(recovery.last.index), including uncommitted entries
      lost                any entries that only other nodes have (e.g. after \(recovery.last.index))
      """)
    for finding in recovery.survivor.findings {
      try StandardOutput.line("finding             \(finding)")
    }
    for range in recovery.unreadable { try StandardOutput.line("unreadable          \(range)") }
    for doubt in doubts { try StandardOutput.line("warning             \(doubt)") }
    if !isMember {
      try StandardOutput.line(
        "warning             this node is not known to be a member; if it was removed, was rolled "
          + "back or had not joined, the cluster may have continued without it")
    }
    if recovery.survivor.log.diagnosis.evidence.newestVote == nil, clusterName == nil {
      try StandardOutput.line(
        "warning             any cluster name was lost with the vote files; set it with "
          + "--cluster-name")
    }
    for range in stale {
      try StandardOutput.line("stale to accept     \(range), not known to be committed")
    }
    if let loss = recovery.retainedLoss {
      let reason =
        recovery.boundary == recovery.survivor.log.boundary
        ? "the node has compacted them, and may lack the later entries that moved or deleted them"
        : recovery.survivor.incompleteRetainedRange != nil
          ? "the node has yet to receive some of them; prefer a node that has caught up"
          : "the last of them is unreadable; to keep the others, start the cluster and release only "
            + "that entry (on a server, delete its records with XDEL)"
      try StandardOutput.line("loss to accept      retained \(loss), because \(reason)")
    }
    if let loss = recovery.loss {
      let reason = recovery.openEndedLossReason ?? "entry \(loss.first) is unreadable"
      try StandardOutput.line("loss to accept      \(loss), because \(reason)")
      try StandardOutput.line(
        """
        discarded           all entries in that range, even readable ones; show them with:
                              walinspect dump \(data.path) --from \(loss.first) --payload
        """)
    }
    try StandardOutput.line("do not restart      any of these nodes with its old data directory:")
    for member in members {
      try StandardOutput.line(String(repeating: " ", count: 22) + "node \(member)")
    }
  }

  private func writeLog(
    _ recovery: QuorumRecovery, _ id: NodeID, at peerAddress: String,
    in staging: POSIXDirectory
  ) throws -> UID {
    let progress = ProgressLine("writing the new log")
    let (first, last) = (recovery.boundary.index, recovery.last.index)
    var logger = Logger(label: "raftlog") { StreamLogHandler.standardError(label: $0) }
    // Hide the `info` message that the directory is empty, which is expected here.
    logger.logLevel = .notice
    return try recovery.createCluster(
      id, at: peerAddress, in: staging, options: NodeOptions(),
      seed: .random(in: 0 ... .max),
      reporter: StorageReporter(logger)
    ) { progress.show(Int($0 - first), of: Int(last - first)) }
  }
}
