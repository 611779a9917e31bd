package import LogBuffers
package import LogFormat
import LogIO
package import LogRecovery
import LogStorage
package import Raft

/// One member of a cluster, which connects the Raft core to the log storage engine.
///
/// A node is a deterministic state machine with no I/O, no clock and only seeded randomness. Its
/// driver passes each event to `step(_:at:into:)` and executes the resulting effects. Production
/// and the simulator run the same node with different drivers.
///
/// The node routes events and effects between the core, the engine and four components with private
/// state: `Compactor`, `Repairer`, `FileSender` and `FileReceiver`.
///
/// Invariants:
/// - Entries are submitted to the engine in the step in which the core appends them, unless the
///   disk is full.
/// - A message that depends on a write is sent only after that write is durable.
/// - The state machine receives only entries that are both committed and durable on this node.
package struct Node: ~Copyable {
  /// The core, the engine and everything else that the components work on.
  var state: NodeState
  /// Decides which entries may be deleted.
  var compactor = Compactor()
  /// Finds and repairs corrupt files.
  var repairer: Repairer
  /// Sends snapshots and segments to lagging followers.
  var sender: FileSender
  /// Stores and installs the snapshots and segments that the leader sends.
  var receiver = FileReceiver()
  /// The core's writes that are not durable yet, and the messages that wait for them.
  var writes = DurabilityTracker()
  /// Decides when the next snapshot is due.
  var schedule: SnapshotSchedule
  /// Supplies the times of new entries. The driver sets its bounds between steps.
  package var clock: LogClock
  /// The applied entries that the state machine still needs.
  var retention = Retention()
  /// The result of the last check of the quota and the disk's capacity.
  var space = SpaceState()
  /// The retry state while writes fail for lack of space, and `nil` otherwise.
  var diskFull: DiskFullState?
  /// The first index that local readers still need, or `LogIndex.max`. It must be positive. The
  /// driver sets it between steps, and sends `NodeEvent.unpinned` after raising it.
  package var firstPinned = LogIndex.max
  /// The driver sets this between steps, and sends `NodeEvent.unpinned` after raising its index.
  package var archiveHold = ArchiveHold()
  /// The size from which an appended batch sets `isWriterHeld`.
  package var heldBatchBytesMin = Int.max
  /// While this is set, no writer job starts. Receiving a large batch copies it, and so does framing
  /// it, so the driver polls its sockets in between. It then clears this, and steps the node.
  package var isWriterHeld = false
  /// The total size of the batches that have been appended since the node started.
  package internal(set) var appendedBytes = 0
  /// The last index of the log when the node started.
  let recoveredLastIndex: LogIndex
  /// See `NodeOptions.noopPayload`.
  let noopPayload: Bytes
  /// Replaces `noopPayload` in a no-op entry that directly follows the recovered log, as that of a
  /// cluster's first leader does. It is applied before any new command or linearizable read. The
  /// driver sets this before the first step.
  package var openingPayload: Bytes?
  /// Events to pass to the core after the effects of its current step have been executed.
  var deferredEvents: [Event] = []
  /// Whether a sync of a snapshot or received file has failed. If so, the node does not record a
  /// clean shutdown in the log, because later syncs could report success without persisting data.
  var hasSyncFailed = false
  /// A halt to report to the driver once the request with `ticket` is durable.
  var pendingHalt: (reason: HaltReason, ticket: Ticket)?
  /// Whether the commit index has advanced since it was last passed to the engine.
  var isCommitHintOutdated = false
  /// The index of the configuration whose size was last passed to the engine.
  private var countedConfiguration: LogIndex?
  /// The configuration for which `VoteFile.isSoleVoter` was last decided.
  private var votersConfiguration = (index: LogIndex.max, isCommitted: false)
  /// Whether the engine has started to close the log and has not finished.
  private var isClosing = false
  /// Whether a peer has reported a rollback during this boot.
  private var isRollbackKnown = false
  /// The incarnation of this node's last leader, which an outdated configuration may not list.
  private var lastLeader: UID?
  /// An empty array for the core's effects, whose capacity saves an allocation in each step.
  private var coreEffects: [Effect] = []

  /// The entries or file data that accompany an event. The core handles only metadata, so the node
  /// keeps this data and uses it when executing the core's effects.
  enum Attachment {
    case none
    case entries(PayloadBatch)
    case packet(Packet)
    case fetchCompleted([StoredBatch])
    indirect case segment(VerifiedSegment)
  }

  init(
    _ state: consuming NodeState, repairer: consuming Repairer, options: NodeOptions,
    at now: Duration
  ) {
    let (policy, newest) = (options.snapshots ?? SnapshotPolicy(), state.snapshots.newest)
    schedule = SnapshotSchedule(
      policy.adjustedForQuota(state.engine.options.bytesMax),
      bytesSinceSnapshot: state.engine.bytes(after: newest?.position.index ?? 0))
    recoveredLastIndex = state.engine.lastIndex
    let endsWithSnapshot = state.engine.lastIndex <= newest?.position.index ?? 0
    clock = LogClock(
      continuing: (endsWithSnapshot ? newest?.time : nil) ?? state.engine.time, at: now)
    self.state = state
    self.repairer = repairer
    sender = FileSender(segmentBytesMin: options.segmentTransferBytesMin)
    noopPayload = options.noopPayload
    space.retainedEntriesAddState = options.retainedEntriesAddState
    self.state.engine.waitsForManifestSpace = true
    if let newest { retention.didRestore(from: newest) }
  }

  // MARK: State

  // `_read` lends these values without copying them.
  var core: RaftCore { _read { yield state.core } }
  var engine: LogEngine { _read { yield state.engine } }
  var snapshots: SnapshotStore { _read { yield state.snapshots } }
  var now: Duration { state.now }

  /// The index of the last entry that the state machine has applied. It is ahead of the log while
  /// the node is receiving the entries that its snapshot retains.
  package var applied: LogIndex { state.applied }
  package var id: NodeID { core.id }
  package var group: UID { engine.group }
  /// The identity of this node's data directory.
  package var incarnation: UID { engine.manifest.incarnation }
  package var status: Status {
    var status = core.status
    let covered = snapshotIndex ?? 0
    status.lacksRetainedEntries =
      lacksRetainedEntries || durableIndex < covered && snapshots.newest?.boundary.index != covered
    return status
  }
  package var beliefs: Beliefs { core.beliefs }
  package var boot: Boot { engine.boot }
  /// The most recent boots of the data directory, ending with the current boot.
  package var boots: [Boot] { engine.manifest.boots }
  /// The time at which the next `NodeEvent.deadline` is due, or `nil` if no timer is running.
  package var deadline: Duration? {
    var time = Duration.earlier(core.deadline, isWriterHeld ? nil : engine.deadline)
    time = .earlier(time, diskFull?.retryDeadline)
    // A halted node does not scrub or repair.
    if core.roleKind == .halted { return time }
    if let check = space.deadline { time = .earlier(time, check) }
    if let reclaim = compactor.deadline { time = .earlier(time, reclaim) }
    return .earlier(time, repairer.deadline)
  }

  /// Locates the entries from `index` through `last`, in the cache or on disk.
  ///
  /// - Returns: A source from which to read the entries, or `nil` if the entry at `index` is
  ///   neither cached nor in the log on disk. The source may end before `last`.
  package func entries(
    from index: LogIndex, through last: LogIndex, bytesMax: Int
  ) -> EntrySource? {
    repairer.entries(from: index, through: last, bytesMax: bytesMax, state)
  }

  /// See `LogEngine.timeSeek`.
  package var timeSeek: TimeSeek { engine.timeSeek }

  // MARK: Stepping

  /// Handles one event.
  ///
  /// - Parameters:
  ///   - event: The event to handle.
  ///   - now: The current monotonic time, which must not be negative.
  ///   - effects: The array to which the resulting effects are appended.
  package mutating func step(
    _ event: consuming NodeEvent, at now: Duration, into effects: inout [NodeEffect]
  ) {
    state.now = max(state.now, now)
    swap(&state.effects, &effects)
    handle(event)
    finishStep()
    swap(&state.effects, &effects)
  }

  private mutating func handle(_ event: consuming NodeEvent) {
    switch event {
    case .received(let packet, let incarnation): receive(packet, from: incarnation)
    case .deadline:
      retryWritesIfDue()
      reclaimSpaceIfDue()
      if let check = space.deadline, check <= now { checkSpace() }
      if let deadline = core.deadline, deadline <= now { step(.deadline) }
    case .propose(let id, let payloads, let options): propose(id, payloads, options)
    case .read(let id): step(.read(id))
    case .changeMembers(let id, let change): step(.changeMembers(id, change))
    case .transferLeadership(let id, let target): step(.transferLeadership(id, to: target))
    case .jobCompleted(let job, let error): jobCompleted(job, error)
    case .fetched(let fetch, let result): fetchCompleted(fetch, result)
    case .entryUnreadable(let index, let isRequired):
      perform(repairer.entryUnreadable(index, isRequired: isRequired, state))
    case .segmentScrubbed(let uid, let result):
      perform(repairer.segmentScrubbed(uid, result, &state))
    case .filesScrubbed(let result): perform(repairer.filesScrubbed(result, &state))
    case .removalReported(let isRemoved): state.engine.setRemoved(isRemoved)
    case .scrub: repairer.scrubAll(state)
    case .readsStalled: step(.readsStalled)
    case .sleep: if diskFull == nil { step(.sleep) }
    case .wake: step(.wake)
    case .limitCache(let bytes): step(.limitCache(bytes: bytes))
    case .releaseSpace(let endingHolds): releaseSpace(endingHolds: endingHolds)
    case .capacityMeasured(let bytes): didMeasure(capacity: bytes)
    case .applied(let index, let firstRetained, let lastDataIndex, let liveData):
      let growth = (liveData?.snapshotBytes ?? 0) - (retention.liveData?.snapshotBytes ?? 0)
      // The first report after a start or an installation replaces a guess. So does the first one
      // after the replay, because unapplied entries do not count as live data.
      let isFirst =
        !retention.isReported || applied < recoveredLastIndex && index >= recoveredLastIndex
      retention.didApply(through: index, firstRetained: firstRetained, liveData: liveData)
      space.bytesUntilCheck = isFirst ? 0 : space.bytesUntilCheck - 2 * abs(growth)
      state.applied = max(applied, index)
      limitRepacking()
      step(.applied(index, lastDataIndex: lastDataIndex))
      if space.bytesUntilCheck <= 0 { checkSpace() }
      takeSnapshotIfDue()
    case .cleanerBlocked(let isBlocked): step(.cleanerBlocked(isBlocked))
    case .captureFailed: schedule.didFail(.other, at: now)
    case .unpinned:
      guard core.roleKind != .halted else { break }
      compact(on: .unpinned)
      takeSnapshotIfDue()
    case .snapshotCaptured(let index, let firstRetained, let time):
      snapshotCaptured(at: index, firstRetained: firstRetained, time: time)
    case .snapshotSaved(let uid, let result): snapshotSaved(uid, result)
    case .segmentVerified(let uid, let result): segmentVerified(uid, result)
    case .snapshotVerified(let uid, let isValid, let stateBytes, let boundary):
      space.stateBytes = space.stateBytes.filter { $0.key == snapshots.newest?.uid }
      space.stateBytes[uid] = stateBytes
      snapshotVerified(uid, isValid: isValid, boundary: boundary)
    case .snapshotRestored(let uid): snapshotRestored(uid)
    case .fileUnavailable(let uid):
      repairer.suspectSnapshot(uid, state)
      step(.fileUnavailable(uid))
    case .notSent(let envelope):
      switch envelope.message {
      case .propose(let request): step(.notForwarded(request.proposal.id))
      case .repair(let request) where request.first > 0: perform(repairer.continueFetch(&state))
      default: break
      }
    case .peerObservedTerm(let term):
      repairer.peerBecameAvailable()
      let stored = durableState.term
      if term > stored { step(.stop(.voteLost(observed: term, stored: stored))) }
    case .peerObservedRollback(let peer):
      // Peers repeat the report in every handshake, even after this node has caught up.
      guard !isRollbackKnown else { break }
      isRollbackKnown = true
      state.report(.rolledBack(witness: peer))
      let wasSoleVoter = core.isSoleVoter
      step(.rolledBack)
      if wasSoleVoter { step(.stop(.outdatedSoleVoter)) }
    case .receivedPartialMessage(let peer, let incarnation):
      if core.incarnation(of: peer) == incarnation || lastLeader == incarnation {
        step(.receivedPartialMessage(peer))
      }
    case .handshakeCompleted(let peer): repairer.didHear(from: peer, state.core)
    case .unreachable(let peer): step(.unreachable(peer))
    case .reconnectionFailed(let peer): step(.reconnectionFailed(peer))
    case .stateMachineFailed(let fault): step(.stop(.stateMachine(fault)))
    case .close: close()
    }
  }

  /// Passes `event` to the core and executes the resulting effects. `attachment` supplies the
  /// entries or file data that those effects write or send.
  mutating func step(_ event: consuming Event, with attachment: Attachment = .none) {
    var effects: [Effect] = []
    swap(&effects, &coreEffects)
    state.core.step(event, at: now, into: &effects)
    // A damaged node keeps its record until it is repaired.
    let index = core.configurationIndex
    if case let current = (index, index <= core.commitIndex), current != votersConfiguration,
      !core.mayHaveOutdatedConfiguration
    {
      votersConfiguration = current
      // This must precede an entry that adds a voter. If it fails, so does that entry.
      let isSoleVoter = core.isSoleVoter
      try? state.engine.save(isSoleVoter: isSoleVoter)
    }
    for effect in effects { execute(effect, with: attachment) }
    effects.removeAll(keepingCapacity: true)
    swap(&effects, &coreEffects)
  }

  /// Performs the step of a repair that involves the core, if there is one.
  mutating func perform(_ request: Repairer.Request?) {
    switch request {
    case nil: break
    case .step(let event): step(event)
    case .continueFetch(let events):
      for event in events { step(event) }
      perform(repairer.continueFetch(&state))
    case .compact(let last):
      compact(on: .corruption(through: last))
      repairer.postponeRepair(&state)
    case .loseEntry(let index, let peers, let haltReason):
      step(.entryLost(index, compactedBy: peers))
      if let haltReason, core.roleKind == .leader { step(.stop(haltReason)) }
      repairer.postponeRepair(&state)
    }
  }

  /// Ends a step by advancing repairs, handling storage completions and starting new disk jobs.
  private mutating func finishStep() {
    if isSpaceCheckDue { checkSpace() }
    if core.roleKind != .halted {
      if let event = repairer.advanceFiles(&state) { step(event) }
      if let request = repairer.advance(&state) { perform(request) }
      if isReplayBroken { takeSnapshotIfDue() }
    }
    var job = isWriterHeld ? nil : state.engine.nextJob(.writer, now: now)
    // Asking for a writer job can itself complete or fail a request, so poll the engine again after
    // each such call.
    while handleDeferredEvent() || pollStorage() {
      if !isWriterHeld { job = job ?? state.engine.nextJob(.writer, now: now) }
    }
    if let job { state.effects.append(.execute(.writer, job)) }
    repairer.finishRequestedScrub()
    updateWatermarkHints()
    if let job = state.engine.nextJob(.background, now: now) {
      state.effects.append(.execute(.background, job))
    }
    if let job = state.snapshotLane.nextJob() { state.effects.append(.execute(.snapshots, job)) }
    if let halt = pendingHalt, engine.durableTicket >= halt.ticket || engine.poison != nil {
      pendingHalt = nil
      state.effects.append(.halt(halt.reason))
    }
    // A storage failure also ends the shutdown, because a clean close is no longer possible.
    if isClosing, engine.isClosed || engine.poison != nil || hasSyncFailed {
      isClosing = false
      state.effects.append(.closed)
    }
    // Evict the entries that are durable and that the core no longer expects to be cached. Use the
    // core's durable index, because during a pending truncation the engine's durable index still
    // counts the old entries, whose replacements are not on disk yet.
    state.entryCache.trim(before: min(core.tailFirstIndex, core.durableIndex + 1))
  }

  /// Passes the commit hint and the size of the cluster to the engine.
  private mutating func updateWatermarkHints() {
    // Wait until the term is durable. After restarting in an earlier term, this node could follow a
    // deposed leader that lacks the committed entry, and would halt because of the hint.
    if isCommitHintOutdated, engine.hardState.term == core.term, let commit = core.durableCommit {
      isCommitHintOutdated = false
      state.engine.setCommitHint(commit, now: now)
    }
    if countedConfiguration != core.configurationIndex, !core.mayHaveOutdatedConfiguration {
      countedConfiguration = core.configurationIndex
      state.engine.setMemberCount(core.incarnation(of: id) == incarnation ? core.memberCount : 0)
    }
  }

  /// Passes the oldest deferred event to the core. Returns `false` if there is none.
  private mutating func handleDeferredEvent() -> Bool {
    guard !deferredEvents.isEmpty else { return false }
    step(deferredEvents.removeFirst())
    return true
  }

  /// Halts the core and starts to close the log, which first completes the pending writes. If a
  /// storage failure prevents a clean close, this method emits `closed` immediately.
  private mutating func close() {
    step(.stop(.closed))
    diskFull = nil
    guard !hasSyncFailed else { return state.effects.append(.closed) }
    do throws(LogError) {
      _ = try state.engine.close()
      isClosing = true
    } catch {
      state.effects.append(.closed)
    }
  }

  /// Handles a message from a peer.
  ///
  /// If the sender's incarnation differs from the one in the configuration, the sender's votes and
  /// acknowledgements are dropped. This prevents a node with a wiped disk from voting twice in one
  /// term. Requests from such a sender are still handled, because this node's configuration may be
  /// out of date.
  private mutating func receive(_ packet: Packet, from incarnation: UID) {
    let peer = packet.envelope.from
    repairer.didHear(from: peer, state.core)
    if packet.envelope.message.requiresMatchingIncarnation, let known = core.incarnation(of: peer),
      known != incarnation
    {
      state.report(.incarnationMismatch(peer, incarnation))
      return
    }
    switch packet.envelope.message {
    case .repair(let request): repairer.serve(request, from: peer, &state)
    case .repairReply(let reply):
      if reply.first == 0 {
        adoptInitialConfiguration(from: packet.batches, isLater: reply.compacted > 0)
      }
      perform(repairer.receive(reply, packet, from: incarnation, &state))
    case .append:
      step(.received(packet.envelope), with: .packet(packet))
      guard packet.envelope.term == term, core.leaderHint == peer else { return }
      lastLeader = incarnation
      clock.follow(packet.clock, at: now)
    default:
      step(.received(packet.envelope), with: .packet(packet))
      if case .chunkReply(let reply) = packet.envelope.message { repairer.receive(reply, state) }
      if callsForNewSnapshot(packet.envelope.message) { takeSnapshotIfDue(isAwaited: true) }
    }
  }

  /// Returns whether a follower's reply shows that only a later snapshot can let it catch up.
  ///
  /// Followers repeat these replies. A declined snapshot may just be too large, as the next may be,
  /// so it is replaced only while nothing can commit, which limits that to one snapshot.
  private func callsForNewSnapshot(_ message: Message) -> Bool {
    switch message {
    case .appendReply(let reply):
      guard case .entryLost(let index) = reply.result else { return false }
      return snapshots.newest?.boundary.index ?? 0 < index && index <= releasedIndex
    case .chunkReply(let reply): return reply.received == nil && core.isQuorumWaitingForSnapshot
    default: return false
    }
  }

  /// Returns the reason to reject an empty or oversized proposal, or `nil` if it is acceptable.
  package static func rejectionReason(for payloads: [Bytes], _ use: SpaceUse, entryBytesMax: Int)
    -> RejectionReason?
  {
    if payloads.isEmpty { return .malformed }
    // The limit may have been higher when the data that the cleaner moves was accepted.
    if use != .cleaning, let oversized = payloads.first(where: { $0.count > entryBytesMax }) {
      return .tooLarge(bytes: oversized.count, limit: entryBytesMax)
    }
    // A proposal must fit in one batch, and in one message if it is forwarded to the leader.
    guard payloads.count <= Layout.batchEntriesMax else {
      return .tooManyEntries(entries: payloads.count, limit: Layout.batchEntriesMax)
    }
    let bytes = PayloadBatch(payloads, kind: .data).bytes
    return bytes > Layout.entryBytesMax ? .tooLarge(bytes: bytes, limit: Layout.entryBytesMax) : nil
  }

  private mutating func propose(
    _ id: RequestID, _ payloads: [Bytes], _ options: ProposalOptions
  ) {
    var entries = PayloadBatch(payloads, kind: options.kind)
    // Moved records must not grow, as they would if a sample missed that they are compressible.
    if options.spaceUse == .cleaning { entries.compression = .thorough }
    if let reason = Self.rejectionReason(
      for: payloads, options.spaceUse, entryBytesMax: engine.options.entryBytesMax)
    {
      state.effects.append(.resolve(id, .rejected(reason)))
      return
    }
    var proposal = Proposal(
      id: id, count: payloads.count, bytes: entries.bytes, fence: options.fence)
    proposal.expectedLastIndex = options.expectedLastIndex
    proposal.kind = options.kind
    (proposal.spaceUse, proposal.stateBytes) = (options.spaceUse, options.stateBytes)
    // A batch is freed only as a whole, so a trim into a huge one would not end a full disk.
    if options.spaceUse == .growth, payloads.count > 1 { proposal.spaceUse = .records }
    step(.propose(proposal), with: .entries(entries))
  }

  private mutating func fetchCompleted(_ fetch: FetchID, _ result: Result<[StoredBatch], LogError>)
  {
    guard let pending = state.fetches.finish(fetch) else { return }
    if case .failure(let error) = result, !error.isTransient || pending.peer == id {
      perform(repairer.entryUnreadable(pending.first, isRequired: false, state))
    }
    let batches = (try? result.get()) ?? []
    if pending.peer == id {
      for batch in batches {
        if let event = ConfigurationRepair.event(forRepaired: batch, core) { step(event) }
      }
      return
    }
    if let peer = pending.peer {
      return repairer.sendReply(pending.first, with: batches, to: peer, &state)
    }
    // After a short or failed read, the core gets the remaining entries from another source or
    // retries on the follower's next reply.
    step(
      .fetched(
        fetch, last: batches.last?.indices.upperBound ?? 0,
        bytes: batches.reduce(0) { $0 + $1.batch.bytes.count }),
      with: .fetchCompleted(batches))
  }
}

extension Node {
  package var term: Term { core.term }
  /// The time to allow for an exchange with peers that includes a few consecutive writes.
  package var operationTimeout: Duration { core.operationTimeout }
  package var isAsleep: Bool { core.isAsleep }
  package var roleKind: RoleKind { core.roleKind }
  package var hasAppliedEntryOfCurrentTerm: Bool { core.terms.term(at: applied) == term }
  /// See `RaftCore.haveAllPeersReplied(after:)`.
  package func haveAllPeersReplied(after time: Duration) -> Bool {
    core.haveAllPeersReplied(after: time)
  }
  /// The loss record, which is set while this node may have lost acknowledged entries.
  package var lossRecord: LossRecord? { core.lossRecord }
  /// Returns whether the log ends before an index that this node acknowledged in `term`, and no
  /// loss record covers that. Only the leader of a later term can remove acknowledged entries.
  package func hasUnrecordedLoss(of index: LogIndex, in term: Term) -> Bool {
    guard core.term == term, core.lastPosition.index < index else { return false }
    guard let record = core.lossRecord else { return true }
    return record.upperBound?.index ?? .max < index
  }
  package var commitIndex: LogIndex { core.commitIndex }
  package var lastPosition: LogPosition { core.lastPosition }
  package var firstIndex: LogIndex { engine.firstIndex }
  /// The last index covered by the newest snapshot, or `nil` if there is no snapshot.
  package var snapshotIndex: LogIndex? { snapshots.newest?.position.index }
  package var newestSnapshot: SnapshotInfo? { snapshots.newest }
  /// The name of the newest snapshot, which may be the initial snapshot at index 0.
  package var snapshotName: SnapshotName? { snapshots.newest?.name }
  /// The storage failure that left the state of the disk unknown, if there was one.
  package var diskFault: HaltReason? {
    if let poison = engine.poison { return .storage(poison.message) }
    return hasSyncFailed ? .storage("failed to sync a snapshot or a received segment") : nil
  }
  /// See `RaftCore.isOutOfSpace`.
  package var isOutOfSpace: Bool { core.isOutOfSpace || engine.isManifestStalled }
  /// Whether snapshots are automatic, and the last one has not failed.
  package var takesSnapshots: Bool { schedule.policy.isAutomatic && schedule.failure == nil }
  /// Whether a snapshot of the local state machine is in progress.
  package var isTakingSnapshot: Bool { snapshots.isTaking }
  /// Whether this node is a member of the cluster and has finished joining.
  package var isActiveMember: Bool { core.isActiveMember }
  /// Whether this node is a voter, or can still be elected in order to commit its removal.
  package var isVoter: Bool { core.isVoter }
  /// Whether this node has no peers.
  package var isSoleMember: Bool { repairer.isSoleMember(core) }
  /// The number of members in the active configuration.
  package var memberCount: Int { core.memberCount }
  package var isSoleVoter: Bool { core.isSoleVoter }
  package var mayHaveOutdatedConfiguration: Bool { core.mayHaveOutdatedConfiguration }
  /// Returns the incarnation of a member in the active configuration, or `nil` for a non-member.
  package func incarnation(of id: NodeID) -> UID? { core.incarnation(of: id) }
  /// The log index of the active configuration.
  package var configurationIndex: LogIndex { core.configurationIndex }
  package var committedConfigurationIndex: LogIndex { core.committedConfigurationIndex }
  /// Whether the log may lack entries that the state retains, until the node has caught up.
  package var lacksRetainedEntries: Bool {
    receiver.isInstalling ? diskFull != nil : compactedRetainedRange != nil
  }
  /// The compacted entries that the state still needs. Applying later entries may release them, so
  /// they are lost only if the node has caught up.
  package var compactedRetainedRange: ClosedRange<LogIndex>? {
    let first = max(releasedIndex, snapshots.newest?.boundary.index ?? 0) + 1
    return first < firstIndex && !receiver.isInstalling ? first...firstIndex - 1 : nil
  }
  /// The last durable index, excluding entries that a pending truncation or snapshot installation
  /// will remove.
  package var durableIndex: LogIndex { min(core.durableIndex, engine.lastIndex) }
  /// The size of the entries that wait in memory for the disk.
  package var unsyncedBytes: Int {
    let batches = state.entryCache.batches(from: durableIndex + 1, through: .max, bytesMax: .max)
    return batches?.reduce(0) { $0 + $1.batch.bytes.count } ?? 0
  }
  /// The term and vote that are stored on disk.
  package var durableState: HardState { engine.hardState }
  /// The loss record that is stored on disk.
  package var durableLossRecord: LossRecord? { engine.lossRecord }
  /// The terms of the entries in the core's log.
  package var coreTerms: TermTable { core.terms }
  /// The terms of the entries in the engine's log, including entries that are not yet durable.
  package var engineTerms: TermTable { engine.terms }
}

extension Message {
  /// Whether to drop the message if the sender's incarnation differs from the incarnation that the
  /// configuration lists for the sender.
  ///
  /// This applies to vote, pre-vote, append and chunk replies. It also applies to an
  /// unsuccessful proposal reply: a new incarnation cannot know whether the member accepted the
  /// proposal before its disk was wiped, so its rejection may be wrong. A successful proposal reply
  /// is accepted from any incarnation, even one that this node's configuration does not list yet.
  fileprivate var requiresMatchingIncarnation: Bool {
    switch self {
    case .proposeReply(let reply): if case .done = reply.outcome { false } else { true }
    case .preVoteReply, .voteReply, .appendReply, .chunkReply: true
    case .preVote, .vote, .append, .chunk, .timeoutNow, .read, .readReply, .propose, .repair,
      .repairReply, .runtime:
      false
    }
  }
}
