import CoreMetrics
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Logging
import Raft
import RaftNode

/// Writes a node's log messages and metrics. Reporting never affects the node's behavior.
///
/// Call its methods on the event loop, unless they state otherwise.
final class NodeReporter: @unchecked Sendable {
  /// The maximum number of mismatched incarnations to log. The limit bounds memory and log volume,
  /// because any peer that can connect can invent incarnations.
  private static let reportedIncarnationsMax = 100
  /// How long a node with missing entries waits for a leader before it asks for an operator.
  private static let missingEntriesDelay = Duration.seconds(5)
  private static let missingEntriesInterval = Duration.seconds(60)
  /// The difference between two clocks from which the node warns.
  private static let clockSkewMin = Duration.seconds(1)

  private static let replacement =
    "replace the member with `raftlog members replace` or ClusterNode.add(_:at:replacing:)"

  /// Logs recovery findings and non-fatal I/O errors. Thread-safe.
  let storage: StorageReporter
  private let logger: Logger
  private var lacksInodes = false
  private var metrics: NodeMetrics
  // Copies of the timers in `metrics`, for use on the lanes. Reading `metrics` from a lane would be
  // a data race, because the event loop mutates it.
  private let writeTimer: Timer
  private let applyTimer: Timer
  private var reportedIncarnations: Set<UID> = []
  private var lastReadError: String?
  /// The roles that have been logged since the term or the leader last changed.
  private var reportedRoles: (term: Term, leader: NodeID?, roles: Set<RoleKind>) = (0, nil, [])
  /// The time at which to log the missing entries, or `nil` if the node is not waiting for any.
  private var missingEntriesTime: Duration?
  private var reportedVersion = 1
  private var skewedPeers: Set<NodeID> = []
  private var hasBeenReady = false
  private var hasReportedOptions = false
  /// The reason in the latest `node is not ready` message, until the node is ready again.
  private var reportedUnreadiness: Readiness.Reason?

  init(_ options: ReplicatedLogOptions) {
    var logger = options.logger
    logger[metadataKey: "node"] = "\(options.id)"
    self.logger = logger
    storage = StorageReporter(logger)
    metrics = NodeMetrics(options.id, options.metrics)
    writeTimer = metrics.writeDuration
    applyTimer = metrics.applyDuration
  }

  // MARK: Measurements

  func record(_ status: Status, _ storage: StorageStatus) { metrics.record(status, storage) }

  /// Records the duration of a disk job on the writer lane. Thread-safe.
  func recordWrite(_ duration: Duration) { writeTimer.record(duration) }

  /// Records the time taken to read and apply a batch. Thread-safe.
  func recordApply(_ duration: Duration) { applyTimer.record(duration) }

  func scrubbed(bytes: Int) { metrics.scrubbedBytes.increment(by: bytes) }

  func record(activeVersion version: Int) {
    guard exchange(&reportedVersion, with: version) != version else { return }
    logger.notice("version is active", metadata: ["version": "\(version)"])
  }

  /// Exports how far each peer's clock is ahead of this node's, and logs a large difference once.
  func record(clockSkews skews: [NodeID: Duration]) {
    metrics.record(clockSkews: skews)
    for (peer, skew) in skews.sorted(by: { $0.key < $1.key }) {
      let size = max(skew, .zero - skew)
      if size > Self.clockSkewMin, skewedPeers.insert(peer).inserted {
        logger.warning(
          "the clock of a peer differs from this node's",
          metadata: [
            "peer": "\(peer)", "offset_seconds": "\(skew.components.seconds)",
            "remedy": "synchronize the clocks of all members, for example with NTP",
          ])
      } else if size < Self.clockSkewMin / 2, skewedPeers.remove(peer) != nil {
        logger.notice("the clock of a peer agrees again", metadata: ["peer": "\(peer)"])
      }
    }
  }

  // MARK: Readiness

  /// Exports the readiness, and logs its changes apart from those of a normal start or shutdown.
  func record(_ readiness: Readiness) {
    metrics.isReady.record(readiness.isReady ? 1 : 0)
    guard let reason = readiness.reason else {
      hasBeenReady = true
      if reportedUnreadiness.take() != nil { logger.notice("node is ready") }
      return
    }
    guard hasBeenReady || ![.starting, .joining, .catchingUp].contains(reason),
      reason != .shuttingDown, exchange(&reportedUnreadiness, with: reason) != reason
    else { return }
    logger.warning(
      "node is not ready", metadata: ["reason": "\(reason)", "detail": "\(readiness.message)"])
  }

  /// Thread-safe.
  func waitingForDescriptor(_ error: StorageError) {
    logger.warning("waiting for a file descriptor", metadata: ["error": "\(error)"])
  }

  /// Thread-safe.
  func waitingForStateMachine() {
    logger.warning(
      "shutdown is waiting for the state machine",
      metadata: ["remedy": "unblock its call, or kill the process, which loses no committed entry"])
  }

  // MARK: Startup

  func waitingForInitialMembers(_ missing: [NodeID]) {
    guard !missing.isEmpty else { return }
    logger.notice(
      "waiting for all initial members to bootstrap the cluster",
      metadata: ["nodes": "\(missing.map(String.init).joined(separator: " "))"])
  }

  func bootstrapped(_ group: UID) {
    logger.notice("cluster bootstrapped", metadata: ["group": "\(group)"])
  }

  func storingInitialState() { logger.notice("storing the initial state") }

  func joining(through addresses: [PeerAddress]) {
    logger.notice(
      "contacting the cluster to join",
      metadata: ["addresses": "\(addresses.map(\.address).joined(separator: " "))"])
  }

  /// Counts a finding of recovery. `storage` has already logged it.
  func count(_ finding: Finding, addsCorruptFile: Bool) {
    metrics.countFinding(finding.verdict)
    if addsCorruptFile { metrics.corruptFiles.increment() }
  }

  func started(_ node: borrowing Node, at address: PeerAddress?) {
    let (group, last, boot) = (node.group, node.lastPosition, node.boot.counter)
    logger.notice(
      "node started", metadata: ["group": "\(group)", "last": "\(last)", "boot": "\(boot)"])
    if node.status.configuration.configuration.members.isEmpty, let address {
      logger.notice(
        "waiting to be added to the cluster",
        metadata: [
          "command": "RAFT ADD \(address.id) \(address.address)",
          "alternative": "raftlog members replace OLD_ID \(address) --at CLIENT_ADDRESS",
          "embedded": "add(\(address.id), at: \"\(address.address)\") on the leader",
        ])
    }
    if let record = node.lossRecord { lossRecordChanged(to: record, last: last.index) }
  }

  // MARK: Lost entries

  func lossRecordChanged(to record: LossRecord?, last: LogIndex) {
    guard let record else {
      return logger.notice("loss record cleared", metadata: ["last": "\(last)"])
    }
    logger.warning(
      "node may have lost acknowledged entries; it cannot lead until it has caught up",
      metadata: ["missing": "\(record.missingEntries(after: last))", "term": "\(record.term)"])
  }

  /// Names the missing entries and the remedy if they keep the node from campaigning and no other
  /// node leads. Call this periodically.
  func reportMissingEntries(of node: borrowing Node, at now: Duration) {
    let missing = [
      node.unknownConfigurationRange.map { "entries \($0.lowerBound)-\($0.upperBound)" },
      node.lossRecord?.missingEntries(after: node.lastPosition.index),
    ].compactMap(\.self)
    guard !missing.isEmpty, node.status.leader == nil else {
      missingEntriesTime = nil
      return
    }
    let time = missingEntriesTime ?? now + Self.missingEntriesDelay
    missingEntriesTime = time <= now ? now + Self.missingEntriesInterval : time
    guard time <= now else { return }
    let action =
      "start all members; if they elect no leader, stop them and run `raftlog recover-quorum`"
    logger.error(
      "no leader is available to restore missing entries",
      metadata: ["missing": "\(missing.joined(separator: " and "))", "action": "\(action)"])
  }

  func lostRetainedEntries(_ range: ClosedRange<LogIndex>) {
    logger.error(
      "retained entries are missing",
      metadata: [
        "missing": "\(RangeFormat.entries(range))", "action": "\(ScrubRequests.remedyForMissing)",
      ])
  }

  // MARK: Consensus

  func roleChanged(to role: RoleKind, term: Term, leader: NodeID?) {
    guard role != .halted else { return }
    if leader != nil { metrics.leaderChanged() }
    // Without a leader, a node enters the same roles again after every election timeout.
    if reportedRoles.term != term || reportedRoles.leader != leader {
      reportedRoles = (term, leader, [])
    }
    guard reportedRoles.roles.insert(role).inserted else { return }
    logger.notice(
      "role changed",
      metadata: [
        "role": "\(role.rawValue)", "term": "\(term)",
        "leader": "\(leader.map(String.init) ?? "none")",
      ])
  }

  func steppedDown(_ reason: StepDownReason) {
    logger.notice("leader stepped down", metadata: ["reason": "\(reason)"])
  }

  func followerLostEntries(_ peer: NodeID, acknowledged: LogPosition, present: LogPosition) {
    metrics.followerLosses.increment()
    logger.warning(
      "follower lost acknowledged entries",
      metadata: [
        "peer": "\(peer)", "acknowledged": "\(acknowledged)", "present": "\(present)",
        "action": "if its data directory was restored from a copy, \(Self.replacement)",
      ])
  }

  /// Warns once. Nothing in an empty or old directory could tell such a node that it has peers.
  func optionsNameNoPeer() {
    guard !exchange(&hasReportedOptions, with: true) else { return }
    logger.warning(
      "the options name no other member",
      metadata: [
        "remedy": """
        list all members in --peers or NodeConfiguration.members; otherwise this node leads a \
        second cluster if its directory is ever wiped or rolled back
        """
      ])
  }

  func rolledBack(witness: NodeID) {
    logger.error(
      "data directory was rolled back; a peer has seen a boot or an entry that it does not record",
      metadata: [
        "peer": "\(witness)", "action": "\(Self.replacement)",
      ])
  }

  /// Warns that a peer's incarnation differs from the incarnation in the configuration. Each
  /// incarnation is logged once, up to a total of `reportedIncarnationsMax`.
  func incarnationMismatch(_ peer: NodeID, _ incarnation: UID) {
    guard reportedIncarnations.count < Self.reportedIncarnationsMax,
      reportedIncarnations.insert(incarnation).inserted
    else { return }
    logger.warning(
      "peer incarnation mismatch; ignoring its votes and acknowledgements",
      metadata: [
        "peer": "\(peer)", "incarnation": "\(incarnation)", "action": "\(Self.replacement)",
      ])
  }

  func replicasCompared(at index: LogIndex, differing: [NodeID]) {
    metrics.differingReplicas.record(differing.count)
    guard !differing.isEmpty else {
      return logger.info("replicas agree", metadata: ["index": "\(index)"])
    }
    logger.error(
      "replicas differ",
      metadata: [
        "index": "\(index)", "nodes": "\(differing.map(String.init).joined(separator: " "))",
        "action": "find the cause, make a correct node the leader, and \(Self.replacement)",
      ])
  }

  // MARK: Storage

  func diskFull(_ error: LogError) {
    logger.error("disk full; only deletions are accepted", metadata: ["error": "\(error)"])
  }

  func record(lacksInodes: Bool) {
    guard !exchange(&self.lacksInodes, with: lacksInodes), lacksInodes else { return }
    logger.error("the file system has no free inodes (df -i); delete other files on it")
  }

  func diskSpaceAvailable() { logger.notice("disk space is available again") }

  func fileCorrupt(_ file: String, fault: String, unreadable: [ClosedRange<LogIndex>]) {
    metrics.corruptFiles.increment()
    let entries = unreadable.map { "\($0.lowerBound)-\($0.upperBound)" }.joined(separator: ", ")
    logger.error(
      "corrupt file detected",
      metadata: [
        "file": "\(file)", "fault": "\(fault)",
        "unreadable": "\(entries.isEmpty ? "none" : entries)",
      ])
  }

  func entriesUnrepairable(_ file: String, _ entries: ClosedRange<LogIndex>) {
    let action =
      "start all members; if none has an intact copy, stop them and run `raftlog recover-quorum`"
    logger.error(
      "no reachable peer has an intact copy of corrupt entries",
      metadata: [
        "file": "\(file)", "entries": "\(entries.lowerBound)-\(entries.upperBound)",
        "action": "\(action)",
      ])
  }

  func fileRepaired(_ file: String) {
    metrics.repairedFiles.increment()
    logger.notice("corrupt file repaired", metadata: ["file": "\(file)"])
  }

  func entriesUnreadable(_ error: LogError) {
    // The read is retried every second until the entries are repaired.
    guard exchange(&lastReadError, with: error.message) != error.message else { return }
    logger.warning("cannot read committed entries", metadata: ["error": "\(error)"])
  }

  /// Reports a snapshot from the leader. The log continues at `firstIndex`, which is at or before
  /// the snapshot's index if the state machine retains entries.
  func snapshotInstalled(at index: LogIndex, firstIndex: LogIndex) {
    logger.info(
      "snapshot installed", metadata: ["index": "\(index)", "first_index": "\(firstIndex)"])
  }

  func snapshotFailed(_ reason: String) {
    logger.error("snapshot failed", metadata: ["reason": "\(reason)"])
  }
}

extension LossRecord {
  /// Describes the entries that may be missing from a log that ends at `last`.
  fileprivate func missingEntries(after last: LogIndex) -> String {
    guard let bound = upperBound else { return "entries after \(last)" }
    // The lost entries may have replaced entries of an earlier term that the log still contains.
    guard bound.index > last else { return "entries through \(bound.index) of term \(bound.term)" }
    return "entries \(last + 1)-\(bound.index)"
  }
}
