package import LogBuffers
package import LogFormat
package import LogIO
package import LogRecovery
public import LogStorage
public import Raft

/// The protocol, storage and maintenance options of a node.
public struct NodeOptions: Sendable {
  /// The Raft options. The defaults are those of `RaftOptions`, with a commit delay of 3 ms.
  public var raft = RaftOptions()
  /// The storage options. The sync mode must be `always`.
  ///
  /// The defaults are those of `EngineOptions`, except that `zeroFillBytes` is 64 KiB.
  public var engine = EngineOptions()
  /// The policy for automatic snapshots. The default, `nil`, uses the state machine's policy.
  public var snapshots: SnapshotPolicy?
  /// The duration of one scrub pass, which verifies the log, its metadata and the snapshots.
  ///
  /// Scrubbing finds corruption while peers still have the entries to repair it. The default is 24
  /// hours, and `nil` disables background scrubbing.
  public var scrubCycle: Duration? = .seconds(24 * 3600)
  /// The minimum size, in bytes, at which the leader sends a sealed segment to a lagging follower
  /// as a file.
  ///
  /// Smaller segments are replicated with AppendEntries. The default is 4 MiB.
  public var segmentTransferBytesMin = 4 << 20
  /// The payload of the no-op entry that this node appends when it becomes the leader.
  package var noopPayload = Bytes()
  /// Whether a retained entry can also enlarge the snapshot, which it cannot in a plain log.
  package var retainedEntriesAddState = false
  /// How long the state machine applies entries, or serves reads, before its other work gets a turn.
  /// Neither the size of the entries nor the limit on one read bounds that time.
  package var applyTimeSlice = Duration.milliseconds(20)
  /// Observes committed entries on their way to the state machine, for the simulator's checks.
  package var willApply: (@Sendable ([StoredBatch]) -> Void)?
  /// The size of the largest state that this node has memory for, or `nil` for no limit. The node
  /// only reports it to its peers; see `ClusterNode.stateBytesMax`.
  package var stateBytesMax: Int?
  /// See `NodeConfiguration.clusterName`.
  package var clusterName: ClusterName?

  /// Creates the default options.
  public init() {
    // Zero-fill in small steps. All members zero-fill at the same point in the log, so a large step
    // would delay their acknowledgements at the same time, and therefore delay commits.
    engine.zeroFillBytes = 64 << 10
    // Wait briefly before announcing a new commit index, so that the next AppendEntries request can
    // carry it. A separate message would wake a thread on the follower, and the reply would wake a
    // thread on the leader.
    raft.commitDelay = .milliseconds(3)
  }
}

/// A recovered node that can start once its state machine has been restored.
package struct OpenedNode: ~Copyable {
  package let id: NodeID
  package let incarnation: UID
  package let options: NodeOptions
  /// The snapshot from which to restore the state machine, or `nil` to start with an empty state.
  package let snapshot: SnapshotFile?
  package var engine: LogEngine
  let baseConfiguration: ConfigurationEntry
  let configurations: [ConfigurationEntry]
  let olderSnapshots: [SnapshotName: Int]
  /// The corrupt snapshots that recovery skipped and quarantined.
  package let corruptSnapshots: [CorruptSnapshot]
  /// The conditions that recovery found in the directory.
  package let findings: [Finding]
  let unreadable: RangeSet<LogIndex>
  let unknownConfigurations: RangeSet<LogIndex>

  /// The last index covered by `snapshot`, or 0 if there is no snapshot.
  package var snapshotIndex: LogIndex { snapshot?.info.position.index ?? 0 }

  /// Whether the log ends where `NewLog` left it. A leader would have begun its term with a no-op.
  package var isNewlyRecovered: Bool {
    let (terms, last) = (engine.terms, engine.lastIndex)
    return configurations.last?.index == last && terms.term(at: last - 1) ?? .max < terms.lastTerm
  }

  /// Whether every entry is readable and will commit, because no other member can replace it.
  package var isLogFinal: Bool {
    let members = (configurations.last ?? baseConfiguration).configuration.members
    return members.map(\.incarnation) == [incarnation] && unreadable.isEmpty
      && engine.lossRecord == nil
  }

  /// Starts the node.
  ///
  /// - Parameters:
  ///   - applied: The last index that the state machine has applied. This is `snapshotIndex`, or a
  ///     later index if the state machine persists its own state.
  ///   - seed: The random seed for UIDs and election timeouts.
  ///   - now: The current time, on the monotonic clock used for `Node.step`.
  package consuming func start(applied: LogIndex, seed: UInt64, at now: Duration) -> Node {
    let info = snapshotIndex > 0 ? snapshot?.info : nil
    // A state machine that persists its state may be ahead of a damaged log. The node then delivers
    // entries from the snapshot onward, and the state machine skips the entries that it has already
    // applied.
    var lossRecord = engine.lossRecord
    let members = (configurations.last ?? baseConfiguration).configuration.members
    if applied > max(engine.lastIndex, snapshotIndex), engine.lastIndex > 0, members.count > 1,
      lossRecord?.upperBound?.index ?? 0 < applied
    {
      // Only durable entries are applied, so this proves a loss that recovery could not detect.
      lossRecord = LossRecord(term: engine.hardState.term, upperBound: nil).merged(with: lossRecord)
      // A newly opened engine accepts every save.
      _ = try? engine.save(lossRecord: lossRecord)
    }
    let isDamaged = lossRecord != nil || !unknownConfigurations.isEmpty
    let applied = isDamaged ? min(applied, snapshotIndex) : applied
    var recovered = RecoveredState(
      id: id, incarnation: incarnation, boot: engine.boot, hardState: engine.hardState,
      terms: engine.terms, snapshot: info, base: baseConfiguration, configurations: configurations,
      applied: applied, lossRecord: lossRecord)
    recovered.commitHint = engine.commitHint
    recovered.unknownConfigurations = unknownConfigurations
    var raft = options.raft
    raft.proposalBatchBytesMax = engine.options.proposalBatchBytesMax + Layout.bodyHeader
    let core = RaftCore(recovered, options: raft, seed: seed, at: now)
    let store = SnapshotStore(newest: snapshot?.info, older: olderSnapshots)
    let nodeSeed = seed ^ 0x9E37_79B9_7F4A_7C15
    let repairer = Repairer(
      suspects: segmentsToScrub, cycle: options.scrubCycle, seed: nodeSeed, at: now)
    let cache = EntryCache(after: engine.lastIndex)
    let state = NodeState(
      core: core, engine: engine, entryCache: cache, snapshots: store, applied: applied,
      random: SplitMix64(seed: nodeSeed))
    var node = Node(state, repairer: repairer, options: options, at: now)
    if let snapshot { node.space.stateBytes[snapshot.info.uid] = snapshot.stateBytes }
    return node
  }

  /// The amount of the log that a node scrubs right after it starts.
  private static var startupScrubBytes: Int { 1 << 30 }

  /// The segments with known damage, followed by the newest ended segments if scrubbing is enabled.
  /// Recovery does not read the entries before the snapshot, which a lagging peer may still need.
  private var segmentsToScrub: [SegmentRecord] {
    let files = Set(findings.filter { $0.verdict.preventsOpen || $0.failure != nil }.map(\.file))
    let ended = engine.manifest.segments.dropLast()
    let damaged = ended.filter {
      files.contains($0.fileName)
        || !unreadable.isDisjoint(RangeSet($0.firstIndex..<$0.end!.index + 1))
    }
    guard options.scrubCycle != nil else { return damaged }
    let start = engine.startIndex(ofLastBytes: Self.startupScrubBytes)
    return damaged + ended.filter { $0.end!.index >= start }
  }
}

/// Initializes and recovers the data directory of a node.
///
/// The caller must hold the directory's lock. All recovered state is durable before it is returned,
/// so a later power failure cannot undo it.
package enum NodeOpener {
  /// Recovers the log, completes any interrupted snapshot installation and loads the
  /// configurations.
  ///
  /// If the directory has no log, this creates one for a node with an empty configuration.
  ///
  /// - Parameters:
  ///   - id: The ID of the node.
  ///   - directory: The directory that contains the log and the snapshots.
  ///   - group: The group ID that the directory must have.
  ///   - options: The options of the node.
  ///   - seed: The random seed for UIDs.
  ///   - reporter: Receives the recovery findings and tolerated I/O errors.
  /// - Throws: `LogError` if the sync mode is not `always`, if `NodeRecovery` refuses the
  ///   directory, if it has another cluster name, or if the log cannot be read or reset.
  package static func open(
    _ id: NodeID, _ directory: any StorageDirectory, group: UID, options: NodeOptions, seed: UInt64,
    reporter: StorageReporter
  ) throws(LogError) -> OpenedNode {
    guard options.engine.syncMode == .always else {
      throw LogError(
        .invalidOptions,
        "a cluster member must sync entries before acknowledging them; set the sync mode to "
          + "`always`")
    }
    try options.engine.validate()
    var recovery: NodeRecovery?
    let plan = try LogOpener.recover(directory, seed: seed, reporter: reporter) {
      (seed) throws(LogError) in
      let plan = try planRecovery(
        directory, group: group, options.engine, seed: seed, recovery: &recovery)
      try requireName(options.clusterName, of: plan.opened, in: directory)
      return plan
    }
    try recovery?.snapshots.quarantineCorruptSnapshots(in: directory)
    var engine = LogEngine(plan.opened, options: options.engine, seed: seed ^ 0xD1B5_4A32)
    engine.exemptNextSegmentFromQuota()
    let snapshot = recovery?.snapshot
    if let info = snapshot?.info {
      do { try completeInstallation(info, &engine, directory) } catch {
        // The engine does not know of the headroom yet, or of a reserve that was reduced.
        guard error.code == .diskFull, LogOpener.releaseReserve(directory) else { throw error }
        try completeInstallation(info, &engine, directory)
      }
    }
    for warning in engine.drainWarnings() { reporter.report(warning: warning) }
    let committed =
      snapshot?.info.configuration ?? ConfigurationEntry(index: 0, configuration: Configuration())
    let compacted = engine.firstIndex - 1
    // The base normally represents the configuration in effect before the log's first entry. The
    // snapshot's configuration may be more recent than that, but is safe to use instead: it is
    // committed, so a truncation cannot make an earlier configuration active again.
    let base = ConfigurationEntry(
      index: min(committed.index, compacted), configuration: committed.configuration)
    let isInLog = committed.index > compacted && committed.index <= engine.lastIndex
    let configurations = (isInLog ? [committed] : []) + (recovery?.configurations ?? [])
    var older: [SnapshotName: Int] = [:]
    for file in try LogError.wrapping({ try directory.list() }) {
      guard let name = SnapshotName(file.name), recovery?.snapshots.older.contains(name) == true
      else { continue }
      older[name] = file.size
    }
    return OpenedNode(
      id: id, incarnation: plan.opened.manifest.incarnation, options: options, snapshot: snapshot,
      engine: engine, baseConfiguration: base, configurations: configurations,
      olderSnapshots: older,
      corruptSnapshots: recovery?.snapshots.corrupt ?? [], findings: plan.findings,
      unreadable: recovery?.unreadable ?? RangeSet(),
      unknownConfigurations: recovery?.unknownConfigurations ?? RangeSet())
  }

  /// Throws unless the log was created with this cluster name. A missing name is not a wildcard,
  /// because a directory with a name could then be swapped with one without.
  static func requireName(
    _ name: ClusterName?, of log: OpenedLog, in directory: any StorageDirectory
  ) throws(LogError) {
    guard log.clusterName != name else { return }
    throw LogError(
      .foreign,
      "\(directory.path) belongs to \(ClusterName.phrase(log.clusterName)), but this node is "
        + "configured for \(ClusterName.phrase(name)); check the data directory and the name "
        + "(`--cluster-name` or NodeConfiguration.clusterName). A name is set only by creating, "
        + "restoring or recovering a cluster")
  }

  /// Returns the plan that a node would execute when it starts with the default options, or throws
  /// the error with which it would refuse the directory. This method only reads, and needs no lock.
  ///
  /// `recovery` receives the state of a member's log, even if the member then refuses to start.
  package static func dryRun(
    _ directory: any StorageDirectory, recovery: inout NodeRecovery?
  ) throws(LogError) -> RecoveryPlan {
    let stored = try readBootstrapState(of: directory)
    guard let group = stored.group else {
      let agreed = stored.file?.initialConfiguration.map { UID(initialConfiguration: $0) }
      return try LogOpener.dryRun(directory, group: agreed, isMember: true)
    }
    return try planRecovery(
      directory, group: group, NodeOptions().engine, seed: LogOpener.dryRunSeed, recovery: &recovery
    )
  }

  /// Plans the recovery of a member's directory and sets `result`. If the directory has no log, the
  /// plan creates one and `result` is not set.
  private static func planRecovery(
    _ directory: any StorageDirectory, group: UID, _ engine: EngineOptions, seed: UInt64,
    recovery result: inout NodeRecovery?
  ) throws(LogError) -> RecoveryPlan {
    var options = LogOpener.makeRecoveryOptions(engine, group: group)
    options.isMember = true
    var random = SplitMix64(seed: seed)
    do {
      let diagnosis = Diagnosis(try DirectoryEvidence.collect(directory))
      guard !diagnosis.isUninitialized || diagnosis.evidence.hasSnapshot else {
        return try RecoveryPlan.make(
          for: diagnosis, in: directory, options: options, using: &random)
      }
      let found = try NodeRecovery.group(of: diagnosis)
      guard found == group else {
        throw LogError(
          .foreign,
          "\(directory.path) belongs to another cluster (group ID \(found), expected \(group))")
      }
      let recovery = try NodeRecovery(diagnosis, in: directory)
      result = recovery
      if let refusal = recovery.refusal { throw refusal }
      return try RecoveryPlan.make(
        for: recovery.log, findings: recovery.findings, in: directory, options: options,
        using: &random)
    } catch {
      throw LogError(wrapping: error)
    }
  }

  /// Makes the node a member by writing a snapshot with the initial configuration.
  ///
  /// The directory must already contain an empty log, which records the node's incarnation. The
  /// snapshot is at index 0, or at `foundingPosition` if it has a `state`.
  ///
  /// - Throws: `LogError` with the code `foreign` if the directory has no log with this group ID,
  ///   `unexpectedIndex` if it already has entries or a snapshot, or `storage` if the write fails.
  ///   Any error from `state` or `checkCancellation`.
  package static func writeInitialSnapshot(
    _ configuration: Configuration, group: UID, uid: UID, in directory: any StorageDirectory,
    state: StateCapture? = nil, checkCancellation: @escaping () throws -> Void = {}
  ) throws {
    try requireEmptyLog(directory, group)
    let position = state == nil ? LogPosition() : foundingPosition
    let name = SnapshotName(index: position.index, term: position.term)
    let header = SnapshotHeader(
      group: group, uid: uid, name: name, configurationIndex: 0,
      configuration: configuration.encoded)
    do {
      _ = try SnapshotWriter.write(
        state ?? { _ in }, header: header, in: directory, checkCancellation: checkCancellation)
      try directory.rename(SnapshotWriter.temporaryFileName, to: name.description)
      try directory.sync(nil)
    } catch {
      // The partial file may have filled the disk.
      try? directory.remove(SnapshotWriter.temporaryFileName)
      throw (error as? StorageError).map { LogError($0) } ?? error
    }
  }

  /// Throws unless the directory contains an empty log and no snapshot.
  ///
  /// This check protects the configuration of an existing member. If that configuration were
  /// replaced, the node would disagree with its peers on which members form a quorum.
  private static func requireEmptyLog(
    _ directory: any StorageDirectory, _ group: UID
  ) throws(LogError) {
    let evidence = try LogError.wrapping { try DirectoryEvidence.collect(directory) }
    guard let state = evidence.manifest?.state, state.group == group else {
      throw LogError(.foreign, "\(directory.path) does not contain a log of cluster \(group)")
    }
    let isEmpty = state.firstIndex == 1 && evidence.segments.allSatisfy(\.isEmpty)
    guard isEmpty, !evidence.hasSnapshot else {
      throw LogError(
        .unexpectedIndex,
        "\(directory.path) already belongs to a cluster; use an empty directory for a new cluster")
    }
  }

  /// Completes a snapshot installation that a crash has interrupted.
  ///
  /// A node can crash after publishing a snapshot from the leader but before resetting its log. The
  /// log may then end before the snapshot's boundary, or have a different term at that index. In
  /// both cases, this method resets the log to start after the boundary.
  private static func completeInstallation(
    _ info: SnapshotInfo, _ engine: inout LogEngine, _ directory: any StorageDirectory
  ) throws(LogError) {
    let position = info.boundary
    guard position.index >= engine.firstIndex,
      engine.terms.term(at: position.index) != position.term
    else { return }
    let ticket = try engine.reset(after: position.index, term: position.term)
    // The snapshot may have filled the disk, in which case the engine has to make room.
    var driver = SynchronousDriver(directory: directory, onFailure: .reportToEngine)
    try driver.run(&engine, untilDurable: ticket)
  }
}
