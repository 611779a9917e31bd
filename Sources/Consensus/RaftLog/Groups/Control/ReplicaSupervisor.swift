import Logging
import Raft
import Synchronization

/// The task that creates, starts, restarts and deletes one replica, as its `GroupRecord` says.
///
/// Invariants:
/// - A log on disk starts without the directory group. Nothing is created or deleted until this host's
///   copy of the directory has been current once, because it then covers all that the host has done.
/// - A new data directory has a new incarnation, so a lost replica cannot found its group again.
/// - A replica that has moved away is deleted only if the group has settled without it while this host
///   ran. A directory that was rolled back therefore deletes no last copy.
final class ReplicaSupervisor: @unchecked Sendable {
  private struct State {
    var signal = Promise<Void, Never>()
    var running: (node: ClusterNode, replica: ReplicaHost, directory: any StorageDirectory)?
    var failure: (any Error)?
    /// The place in the queue of groups that wait to start.
    var ticket: Gate.Ticket?
    var queuedChange: (ticket: Gate.Ticket, revision: Int)?
    /// The `GroupRecord.settledIndex` with which the node has started, if that may be outdated.
    var uncheckedIndex: LogIndex?
    var successor: NodeID?
  }

  /// What a data directory contains.
  private enum Contents: Equatable { case log, incarnation(UID) }

  /// The evidence that the group can do without this replica, should the record not list it.
  private enum Release { case unproven, requested, proven }

  let group: GroupIdentity
  let runtime: HostRuntime
  private let lane: LanePool.Lane
  private let state = Mutex(State())

  // These properties belong to the task.
  private var stored: (directory: any StorageDirectory, contents: Contents)?
  /// The node of a founder, which enrolls with its version before it can start.
  private var unstarted: ClusterNode?
  /// The last reason for which a change of members was rejected, such as an old program.
  private var refusal: String?
  private var restart = (time: Duration.zero, delay: Duration.seconds(1))
  private var foundingDeadline: Duration?
  /// Whether the log is empty, so that its node must wait for the record.
  private var needsOrigin = false
  /// How long the move with this revision waits for old members that are down.
  var gapWait: (term: Term, revision: Int, end: Duration)?
  /// The last host that this leader has tried to add. One that is refused must not block the others.
  var lastCandidate: NodeID = 0
  private var hasReportedStart = false
  /// See `SharedHost.lastCommit`.
  private var lastCommit: (incarnation: UID, index: LogIndex)?
  private var isDeleting = false
  /// When each host that has failed to take over may be asked again.
  private var successorRetries: [NodeID: Duration] = [:]
  private var release: Release

  init(_ group: GroupIdentity, isStored: Bool, in runtime: HostRuntime) {
    release = isStored ? .unproven : .proven
    (self.group, self.runtime) = (group, runtime)
    lane = LanePool.Lane(.background, of: group, in: runtime.pool(for: .background))
  }

  var localID: NodeID { runtime.configuration.id }
  var node: ClusterNode? { state.withLock { $0.running?.node } }
  var replica: ReplicaHost? { state.withLock { $0.running?.replica } }
  var failure: (any Error)? { state.withLock { $0.failure } }
  var isDisabled: Bool {
    group != .directory
      && (runtime.isRemoved || runtime.configuration.disabledGroups.contains(group.name))
  }

  /// The node, once it has opened its log, and until it stops.
  var openNode: ClusterNode? {
    guard let (node, replica, _) = state.withLock({ $0.running }), node.outcome == nil else {
      return nil
    }
    return replica.state.withLock { $0.leadership } == nil ? nil : node
  }

  /// The open node, unless it may be an old copy that neither a peer nor the directory has checked.
  var servingNode: ClusterNode? {
    guard state.withLock({ $0.uncheckedIndex }) != nil, !hasMetPeer else { return openNode }
    return runtime.doubt == nil && runtime.view(of: group) == nil ? openNode : nil
  }

  private var hasMetPeer: Bool { replica?.state.withLock { $0.hasMetPeer } ?? false }

  /// The place in the queue of groups that wait to change their members.
  var queuedChange: (ticket: Gate.Ticket, revision: Int)? {
    get { state.withLock { $0.queuedChange } }
    set { state.withLock { $0.queuedChange = newValue } }
  }

  /// The host to which the leadership is being transferred.
  var successor: NodeID? {
    get { state.withLock { $0.successor } }
    set { state.withLock { $0.successor = newValue } }
  }

  /// Makes the task look at the record and the node again.
  func signal() {
    state.withLock { $0.signal }.succeed(())
    if let (ticket, revision) = queuedChange, !isWanted(revision) { ticket.succeed(()) }
    // The task may be waiting for a request that a deleted group can no longer answer.
    guard group != .directory, let (record, isIssued) = runtime.view(of: group) else { return }
    if isIssued, record?.isDeleted != false { openNode?.interrupt() }
  }

  /// Restarts a node whose log has been deleted, which it would not notice in its sleep. This blocks.
  func checkFiles() {
    guard let (node, _, directory) = state.withLock({ $0.running }), openNode === node,
      directory.hasLostItsLog
    else { return }
    node.interrupt()
  }

  /// Starts the replica before those for which no request waits.
  func expedite() { state.withLock { $0.ticket.take() }.map(runtime.starts.expedite) }

  func run() async {
    if group != .directory { _ = await runtime.opening.resultUnlessCancelled() }
    var backoff = Duration.zero
    while !Task.isCancelled {
      let signal = Promise<Void, Never>()
      state.withLock { $0.signal = signal }
      var delay: Duration?
      do {
        if try await deleteIfReleased() { return runtime.forget(self) }
        delay = try await maintain()
        backoff = .zero
      } catch {
        let isRefused =
          (error as? ReplicatedLogError)?.code == .invalidRequest
          || (error as? GroupError)?.code == .replicaFailed
        let isNews = isRefused && exchange(&refusal, with: "\(error)") != "\(error)"
        runtime.logger(for: group).log(
          level: isNews ? .warning : .debug, "group maintenance postponed",
          metadata: ["error": "\(error)"])
        backoff = min(max(backoff * 2, .milliseconds(20)), .seconds(2))
        delay = backoff
      }
      runtime.didVisit(group)
      if let delay { runtime.loop.execute(after: delay) { signal.succeed(()) } }
      _ = await signal.resultUnlessCancelled()
    }
    await stopNode()
  }

  /// Takes the next steps, and returns the time after which to continue without a signal.
  private func maintain() async throws -> Duration? {
    if let successor {
      try? await transferLeadership { $0.id == successor && !$0.lacksSpace }
      self.successor = nil
    }
    if let outcome = node?.outcome {
      if case .failure(let error) = outcome { didFail(error) }
      await stopNode()
    }
    if isDisabled { await stopNode() }
    guard !isDisabled, release != .requested else { return nil }
    // An unknown replica must not give way to an empty group of the same name either.
    if let error = runtime.foreignReplica(named: group.name),
      runtime.isForeign(group) || runtime.view(of: group)?.record.map({ $0.groupID == nil }) == true
    {
      await stopNode()
      didFail(error)
      return nil
    }
    if node == nil {
      guard runtime.loop.now >= restart.time else { return restart.time - runtime.loop.now }
      let ticket = Gate.Ticket()
      state.withLock { $0.ticket = ticket }
      if group == .directory { ticket.succeed(()) }
      do {
        try await runtime.starts.pass(ticket) { try await start() }
      } catch  where !Task.isCancelled {
        didFail(error)
        return .zero
      }
    }
    if openNode != nil, !exchange(&hasReportedStart, with: true) {
      state.withLock { $0.failure = nil }
      runtime.publish(.started(group), about: group)
    }
    runtime.didVisit(group)
    if group == .directory, runtime.view(of: group) == nil { try await runtime.catchUp() }
    guard let record = runtime.view(of: group)?.record else { return nil }
    // The node has started before its record was known. With the record, it may refuse this log.
    if group != .directory, node != nil, let index = state.withLock({ $0.uncheckedIndex }) {
      let id = replica?.state.withLock { $0.identity?.group }
      if id != record.groupID?.uid || index != record.settledIndex && !hasMetPeer {
        await stopNode()
        return .zero
      }
      state.withLock { $0.uncheckedIndex = nil }
      replica?.isChecked.store(true, ordering: .relaxed)
    }
    if record.awaitsSource(on: localID), node != nil || stored?.contents == .log {
      try await runtime.change(group, .takeSource)
      return .zero
    }
    if group != .directory, let delay = try await enroll(record) { return delay }
    try await reconcileMembers()
    // A leader that steps down gets no signal, but may still owe its report.
    return record.awaits(localID) ? runtime.electionTimeout : nil
  }

  /// Transfers leadership, if an eligible voter keeps up. Writes wait for a transfer, so it must not fail often.
  func transferLeadership(where isEligible: (Status.Peer) -> Bool) async throws {
    guard let node, let first = try await node.status() else { return }
    func successor(in status: Status?) -> NodeID? {
      status?.successor {
        isEligible($0) && $0.match >= first.commit && runtime.network.isUp($0.id)
          && successorRetries[$0.id] ?? .zero <= runtime.loop.now
      }
    }
    if successor(in: first) == nil {
      // The contact times of a sleeping leader do not show which followers would respond.
      replica?.wake(ifConnectedToAny: first.peers.filter(isEligible).map(\.id))
      try await runtime.pause(for: runtime.electionTimeout / 15)
    }
    guard let target = successor(in: try await node.status()) else { return }
    successorRetries[target] = runtime.loop.now + runtime.electionTimeout * 10
    try await node.preparedRuntime.changeCluster(.transferLeadership(to: target), in: first.term)
    successorRetries = [:]
  }

  // MARK: Starting and stopping

  private func start() async throws {
    // One group that hangs must not keep the host from becoming ready.
    runtime.loop.execute(after: runtime.configuration.stallTimeout) { [weak runtime, group] in
      runtime?.didVisit(group)
    }
    let record = runtime.view(of: group)?.record
    // Even an outdated record has the right origin, if it has one.
    let known = runtime.directory.withLock { $0.record(of: group) }
    state.withLock { $0.uncheckedIndex = record == nil ? known?.settledIndex ?? 0 : nil }
    if stored == nil { stored = try await lane.perform { [self] in try inspect(record) } }
    guard let (directory, contents) = stored,
      contents == .log && !needsOrigin || record?.origin != nil || group == .directory,
      record?.awaitsSource(on: localID) != true
    else { return }
    stored = nil
    let opened = Promise<Void, Never>()
    let replica = ReplicaHost(group, in: runtime) {
      [weak self, floor = runtime.disk.floor] in
      floor.endRecovery(of: directory)
      opened.succeed(())
      self?.signal()
    }
    replica.lastCommit = lastCommit
    replica.isChecked.store(record != nil || group == .directory, ordering: .relaxed)
    let origin = group == .directory ? nil : known?.origin ?? .unknown
    let node = try await lane.perform { [self, unstarted = unstarted.take()] in
      let node = try unstarted ?? runtime.makeNode(of: group, hasLog: contents == .log)
      try node.prepare(in: directory, origin: origin) { replica }
      return node
    }
    replica.attach(node.preparedRuntime)
    state.withLock { $0.running = (node, replica, directory) }
    try node.start()
    _ = await opened.resultUnlessCancelled()
    // The first leader of a group takes its version from the record.
    guard case .unknown? = origin, (try? await node.status())?.last.index == 0 else { return }
    needsOrigin = true
    await stopNode()
    signal()
  }

  /// Opens the data directory. If it is missing, and the record allows it, creates it.
  private func inspect(_ record: GroupRecord?) throws -> (any StorageDirectory, Contents)? {
    let (platform, path) = (runtime.platform, runtime.disk.path(of: group))
    if let source = record?.source, record?.awaitsSource(on: localID) == true,
      try platform.directory(at: path, create: false) == nil,
      try platform.directory(at: source.path, create: false) != nil,
      try runtime.source(at: source.path, for: group.name) == source
    {
      try platform.move(source.path, to: path)
    }
    if try platform.directory(at: path, create: false)?.list().isEmpty != false {
      try checkLoss(in: record)
    }
    let mayCreate = group == .directory || record?.involves(localID) == true
    guard var directory = try platform.directory(at: path, create: mayCreate) else { return nil }
    if group != .directory { directory = runtime.disk.floor.limiting(directory) }
    let names = try directory.list().map(\.name)
    if names.contains(ManifestHeader.names[0]),
      !names.contains(DirectoryEvidence.FileNames.bootstrap)
    {
      return (directory, .log)
    }
    guard mayCreate || names.contains(where: { SegmentName($0) != nil }) else { return nil }
    var random = SplitMix64(seed: runtime.loop.nextRandom())
    guard
      case .bootstrapping(let file) = try NodeOpener.bootstrapState(of: directory, using: &random)
    else { return (directory, .log) }
    if record?.incarnation(on: localID)?.uid != file.incarnation { try checkLoss(in: record) }
    return (directory, .incarnation(file.incarnation))
  }

  /// Reports that the recorded replica is gone, and throws if the other members cannot replace it.
  private func checkLoss(in record: GroupRecord?) throws {
    guard let record, record.groupID != nil, record.incarnation(on: localID) != nil else { return }
    let mayBeJoining = !record.isSettled && record.hosts.contains(localID)
    guard record.replicas.count > (mayBeJoining ? 1 : 2), record.source?.replica.host != localID
    else {
      throw LogError(
        .corrupt,
        "the log in \(runtime.disk.path(of: group)) is missing; stop the host and put back the "
          + "original, not an older copy. Otherwise start all members, and if none of them serves the "
          + "group, recover or restore it")
    }
    runtime.logger(for: group).warning("replica lost; copying it from the other members")
  }

  private func stopNode() async {
    unstarted.take()?.stop()
    guard let node else { return }
    if (try? runtime.ending.currentResult?.get()) == nil { node.interrupt() }
    // The loop of a simulated host that was killed runs nothing more.
    if runtime.loop.execute({}) { node.stop() } else { node.preparedRuntime.abandon() }
    try? await node.releaseResources()
    lastCommit = replica?.lastCommit
    state.withLock { $0.running = nil }
    hasReportedStart = false
    if group == .directory { runtime.directoryDidStop() }
  }

  /// Reports a failure, and schedules a restart unless an operator has to investigate first.
  private func didFail(_ error: any Error) {
    let now = runtime.loop.now
    let delay = now - restart.time > .seconds(60) ? .seconds(1) : restart.delay
    let isFinal = (error as? NodeError)?.code == .inconsistent
    restart = (now + (isFinal ? .seconds(Int32.max) : delay), min(delay * 2, .seconds(30)))
    let previous = state.withLock { exchange(&$0.failure, with: error) }
    if previous.map({ "\($0)" }) != "\(error)" { runtime.didFail(group, error) }
  }

  // MARK: Following the directory

  /// Records this data directory, and ends the wait for other founders. Returns nil once that is done.
  private func enroll(_ record: GroupRecord) async throws -> Duration? {
    var incarnation = replica?.state.withLock { $0.identity?.incarnation }
    if case .incarnation(let new)? = stored?.contents { incarnation = new }
    let known = record.incarnation(on: localID)
    if let incarnation, incarnation != known?.uid {
      if record.groupID == nil, node == nil, unstarted == nil {
        // `start` tries again, and reports the error.
        unstarted = try? await lane.perform { [self] in
          try runtime.makeNode(of: group, hasLog: false)
        }
      }
      let new = GroupRecord.Replica(
        host: localID, incarnation: .init(incarnation), version: unstarted?.supportedVersion)
      try await runtime.change(group, .enroll(new, replacing: known, revision: record.revision))
      return .zero
    }
    guard record.groupID == nil, record.replicas.count > record.hosts.count / 2 else { return nil }
    let (now, absent) = (
      runtime.loop.now, record.hosts.filter { record.incarnation(on: $0) == nil }
    )
    let deadline = foundingDeadline ?? now + runtime.electionTimeout * 2
    foundingDeadline = deadline
    if now < deadline, absent.contains(where: runtime.network.isUp) { return deadline - now }
    try await runtime.change(group, .found)
    return .zero
  }

  private func isReleased(by record: GroupRecord) async throws -> Bool {
    guard !record.involves(localID) else {
      release = .proven
      return false
    }
    guard release == .unproven else { return release == .proven || record.isSettled }
    await stopNode()
    try await runtime.change(group, .confirm)
    release = .requested
    runtime.logger(for: group).notice(
      "unlisted replica kept until the listed members have a leader",
      metadata: ["members": "\(record.hosts)"])
    return false
  }

  /// Deletes the replica, and returns true, if its group was deleted or has settled without it.
  private func deleteIfReleased() async throws -> Bool {
    guard group != .directory, let (record, isIssued) = runtime.view(of: group), isIssued
    else { return false }
    if let record, !record.isDeleted, !isDeleting, try await !isReleased(by: record) {
      return false
    }
    (isDeleting, stored, restart.time) = (true, nil, .zero)
    await stopNode()
    do {
      if try await lane.perform({ [self] in try runtime.disk.delete(group) }) {
        runtime.logger(for: group).info("replica deleted")
        runtime.publish(.removed(group), about: group)
      }
    } catch {
      didFail(error)
      throw error
    }
    isDeleting = false
    if let record, record.isDeleted, record.incarnation(on: localID) != nil {
      // A leader may serve reads for as long as this replica's last promise lasts.
      try await runtime.pause(for: .milliseconds(150))
      try await runtime.change(group, .drop(localID))
    }
    return true
  }
}
