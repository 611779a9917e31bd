import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft

/// Scrubs a node's files, repairs the corrupt ones, and answers the repair requests of its peers.
///
/// A corrupt segment is rebuilt with entries from peers. All other files are rewritten from memory.
///
/// Invariants:
/// - An entry from a peer is accepted only if its index and term match the local log (Log Matching,
///   Raft paper 5.3).
/// - Corrupt entries are never served. If a segment cannot be rebuilt because some of its entries
///   are unavailable, readers get the peers' copies of the others from memory.
/// - If no peer has an intact copy of the corrupt entries, this node compacts them, but only when it
///   has an intact snapshot that covers them.
struct Repairer: ~Copyable {
  /// A step of a repair that involves the core, so that the node has to perform it.
  indirect enum Request {
    /// Pass the event to the core.
    case step(Event)
    /// Pass the events to the core, then call `continueFetch`.
    case continueFetch(after: [Event])
    /// Compact the corrupt entries through this index, then call `postponeRepair`.
    case compact(through: LogIndex)
    /// Tell the core that the entry is lost, then call `postponeRepair`. If there is a halt reason,
    /// a leader that cannot step down halts.
    case loseEntry(LogIndex, compactedBy: Set<NodeID>, HaltReason?)
  }

  /// The approximate size limit for the entries in one read or reply, in bytes.
  static let readBytesMax = 1 << 20

  private var segments: SegmentScrubber
  private var files: FileScrubber
  private var configuration = ConfigurationRepair()
  /// Whether `advance` has not run yet, so that the segments queued at startup are waiting for it.
  private var isStarting = true
  /// See `Node.isScrubRequested`. Periodic scrubs are skipped meanwhile, so that the queues drain.
  private(set) var isScrubRequested = false
  /// A file that had no verdict when the last requested scrub ended.
  private(set) var uncheckedFile: String?

  /// The last corrupt entry that was applied here, and that every peer has failed to supply.
  private var lostIndex: LogIndex = 0
  /// When a leader may next yield to a voter that has applied a lost entry. One that is shutting down
  /// hands the leadership straight back.
  private var nextYieldTime = Duration.zero

  /// Queues the scrubs of `suspects`, and starts periodic scrubs unless `cycle` is `nil`.
  init(suspects: [SegmentRecord], cycle: Duration?, seed: UInt64, at now: Duration) {
    segments = SegmentScrubber(cycle: cycle, seed: seed)
    files = FileScrubber(cycle: cycle, at: now)
    for segment in suspects { segments.enqueue(segment) }
  }

  // MARK: State

  /// The time of the next scrub, retry or timeout, if any.
  var deadline: Duration? {
    if isStarting, !segments.suspects.isEmpty { return .zero }
    return .earlier(files.deadline, segments.deadline)
  }

  /// The newest snapshot, if it has failed a scrub.
  var corruptSnapshot: UID? { files.corruptSnapshot }

  /// Returns whether the segment is queued for a scrub or repair.
  func isSuspect(_ segment: UID) -> Bool { segments.contains(segment) }

  func isSuspect(file: String) -> Bool { segments.suspects.contains { $0.file == file } }

  /// Returns whether a scrub has found the entry to be corrupt and it has not been repaired yet.
  func isCorrupt(_ index: LogIndex) -> Bool { segments.suspects.contains { $0.isMissing(index) } }

  func hasCorruptEntries(after index: LogIndex) -> Bool {
    lastCorruptIndex > index
  }

  /// The last entry that is corrupt and has not been repaired, or 0.
  var lastCorruptIndex: LogIndex {
    segments.suspects.lazy.compactMap { $0.missing?.last?.upperBound }.max() ?? 0
  }

  /// Returns whether an entry in `first...last` is still corrupt on disk after an attempt to repair
  /// it.
  func hasUnrepairedEntries(from first: LogIndex, through last: LogIndex) -> Bool {
    first <= last
      && segments.suspects.contains {
        guard $0.wasAttempted else { return false }
        let i = $0.fetched.partitioningIndex { $0.indices.upperBound >= first }
        return $0.missing?.contains { $0.overlaps(first...last) } == true
          || i < $0.fetched.count && $0.fetched[i].indices.lowerBound <= last
      }
  }

  /// Like `NodeState.entries`, but prefers a peer's copy to a corrupt one.
  func entries(
    from index: LogIndex, through last: LogIndex, bytesMax: Int, _ node: borrowing NodeState
  ) -> EntrySource? {
    let source = node.entries(from: index, through: last, bytesMax: bytesMax)
    guard case .disk? = source else { return source }
    for suspect in segments.suspects {
      let i = suspect.fetched.partitioningIndex { $0.indices.upperBound >= index }
      guard i < suspect.fetched.count, suspect.fetched[i].indices.contains(index) else { continue }
      let (batch, end) = (suspect.fetched[i].batch, suspect.fetched[i].indices.upperBound)
      // The log may have been truncated since the fetch.
      if let copy = node.engine.terms.entries(of: batch, from: index, through: min(last, end)) {
        return .memory([copy])
      }
    }
    return source
  }

  /// Whether an applied entry is corrupt here, and no peer has an intact copy.
  var hasLostEntry: Bool { isCorrupt(lostIndex) }

  /// Returns whether this node has no peers.
  func isSoleMember(_ core: borrowing RaftCore) -> Bool {
    guard peers(core).isEmpty else { return false }
    return !core.mayHaveOutdatedConfiguration
  }

  /// Returns the nodes to which this node sends repair requests.
  ///
  /// These are the other members, the leader, and the nodes whose removal is not committed. A
  /// corrupt entry may have to be repaired before that removal can commit.
  private func peers(_ core: borrowing RaftCore) -> [NodeID] {
    let id = core.id
    let members = core.status.configuration.configuration.members.map(\.id).filter { $0 != id }
    let others = Set(configuration.contacts + core.previousMembers + [core.leaderHint ?? id])
    return members + others.subtracting(members + [id]).sorted()
  }

  // MARK: Events

  /// Queues a scrub of every file that the next start depends on.
  mutating func scrubAll(_ node: borrowing NodeState) {
    isScrubRequested = true
    segments.restartAll()
    for segment in node.engine.manifest.segments { segments.enqueue(segment) }
    files.enqueueAll()
  }

  /// Queues a scrub of the segment that contains an unreadable entry. A node without peers halts if
  /// the entry is required and already known to be corrupt.
  ///
  /// The scrub is needed because a failed read does not prove corruption. The segment may have been
  /// compacted or replaced during the read.
  mutating func entryUnreadable(
    _ index: LogIndex, isRequired: Bool, _ node: borrowing NodeState
  ) -> Request? {
    guard let segment = node.engine.segment(containing: index) else { return nil }
    segments.enqueue(segment, requiredIndex: isRequired ? index : nil)
    guard isRequired, isSoleMember(node.core), isCorrupt(index) else { return nil }
    return halt(forLostEntry: index, node)
  }

  private func halt(forLostEntry index: LogIndex, _ node: borrowing NodeState) -> Request {
    let file = node.engine.segment(containing: index)?.fileName ?? ""
    let reason =
      "entry \(index) cannot be read from \(file), and there is no peer to repair it from"
    return .step(.stop(.corrupt(reason)))
  }

  /// Scrubs the newest snapshot if a follower has declined it, because the file may be corrupt.
  mutating func receive(_ reply: FileChunkReply, _ node: borrowing NodeState) {
    if reply.received == nil { suspectSnapshot(reply.uid, node) }
  }

  mutating func suspectSnapshot(_ uid: UID, _ node: borrowing NodeState) {
    if uid == node.snapshots.newest?.uid { files.enqueueNewestSnapshot() }
  }

  /// Records a local snapshot, which was verified before it was published.
  mutating func didPublish(_ info: SnapshotInfo) { files.verifiedSnapshot = info.uid }

  mutating func didHear(from peer: NodeID, _ core: borrowing RaftCore) {
    configuration.recordContact(peer, core)
  }

  /// Retries the repairs that are backing off.
  mutating func peerBecameAvailable() { segments.retryNow() }

  mutating func filesScrubbed(
    _ result: Result<[FileScrub.Fault], StorageError>, _ node: inout NodeState
  ) -> Request? {
    files.didScrub(result, &node).map(Request.step)
  }

  /// See `FileScrubber.advance`.
  mutating func advanceFiles(_ node: inout NodeState) -> Event? {
    files.advance(&node, skipsPeriodicScrub: isScrubRequested)
  }

  /// Starts the segment scrubs that are due, and advances the repair of segments and of the
  /// configuration.
  mutating func advance(_ node: inout NodeState) -> Request? {
    isStarting = false
    configuration.advance(segments, &node)
    segments.enqueueNextIfDue(from: node.engine, at: node.now, skips: isScrubRequested)
    return segments.suspects.isEmpty ? nil : advanceSegmentRepair(&node)
  }

  /// Ends a requested scrub once every file has a verdict, or has failed or timed out once.
  mutating func finishRequestedScrub() {
    guard isScrubRequested, !files.isBusy, segments.suspects.allSatisfy(\.wasAttempted) else {
      return
    }
    isScrubRequested = false
    uncheckedFile = files.uncheckedFile ?? segments.suspects.first { $0.missing == nil }?.file
  }

  // MARK: Segments

  private mutating func advanceSegmentRepair(_ node: inout NodeState) -> Request? {
    removeObsoleteSuspects(&node)
    guard let suspect = segments.current else {
      startNextScrub(&node)
      return nil
    }
    switch suspect.stage {
    case .backingOff, .waiting, .scrubbing, .rebuilding, .verifyingReplacement: break
    case .fetching(let fetch): if fetch.deadline <= node.now { return continueFetch(fetch, &node) }
    case .replacing:
      if let verification = node.engine.replacementScrub {
        segments.advance(to: .verifyingReplacement)
        node.effects.append(.scrubSegment(suspect.segment, verification))
      } else if !node.engine.isReplacing {
        // The replacement could not be written, or the log has changed since it was built.
        postponeRepair(&node)
      }
    }
    return nil
  }

  /// Removes segments from the scrub queue if they have been replaced or the log no longer needs
  /// them.
  private mutating func removeObsoleteSuspects(_ node: inout NodeState) {
    // This runs in every step of a scrub, so avoid visiting all segments unless they have changed.
    guard segments.checkedManifestEdit != node.engine.manifestEdit else { return }
    segments.checkedManifestEdit = node.engine.manifestEdit
    let manifest = node.engine.manifest
    let needed = Set(manifest.segments.filter(manifest.needs).map(\.uid))
    while let i = segments.suspects.firstIndex(where: { !needed.contains($0.segment) }) {
      removeSuspect(i, &node)
      node.engine.dropUnneededSegments()
    }
  }

  private mutating func removeSuspect(_ i: Int, _ node: inout NodeState) {
    let suspect = segments.remove(i)
    switch suspect.stage {
    case .replacing, .verifyingReplacement: node.engine.discardReplacement()
    default: break
    }
    if suspect.missing != nil { node.report(.repaired(file: suspect.file)) }
    configuration.advance(segments, &node)
  }

  /// Starts to scrub the first suspect segment that is ready.
  ///
  /// A segment is skipped if its retry delay has not expired, if it has unsynced writes, or if it
  /// is waiting to be rolled or sealed.
  private mutating func startNextScrub(_ node: inout NodeState) {
    for (i, suspect) in segments.suspects.enumerated() {
      if case .backingOff(let until) = suspect.stage, until > node.now { continue }
      guard let job = node.engine.makeScrub(of: suspect.segment, with: suspect.fetched) else {
        segments.markNotReady(i, at: node.now)
        continue
      }
      segments.beginScrub(at: i)
      node.effects.append(.scrubSegment(suspect.segment, job))
      return
    }
  }

  /// Schedules a retry for the current segment and moves on to the next one.
  mutating func postponeRepair(_ node: inout NodeState) {
    segments.postponeCurrent(at: node.now)
    startNextScrub(&node)
  }

  mutating func segmentScrubbed(
    _ uid: UID, _ result: Result<SegmentHealth, LogError>, _ node: inout NodeState
  ) -> Request? {
    guard let suspect = segments.current, suspect.segment == uid else { return nil }
    let isActive = uid == node.engine.active.record.uid
    switch (suspect.stage, result) {
    case (.scrubbing, .success(.corrupt(.shortFile, _, _, _))) where !isActive:
      // The segment was ended during the scrub, and sealing shortens the file. Scrub it again.
      segments.advance(to: .waiting(until: nil))
    case (.scrubbing, .success(.corrupt(let fault, let missing, let partial, let fetched))):
      reportCorruption(fault.description, missing, fetched: fetched, &node)
      // A missing file is often one of many, and the state machine would find only one per second.
      if case .fileMissing = fault, let last = missing.last?.upperBound,
        let next = node.engine.segment(containing: last + 1)
      {
        segments.enqueue(next)
      }
      guard isActive else {
        return startRepair(RepairFetch(missing: missing, partial: partial), &node)
      }
      // The active segment cannot be rebuilt. Roll over to a new one, then scrub this one again.
      node.engine.markActiveSegmentCorrupt()
      segments.advance(to: .waiting(until: nil))
    case (.scrubbing, .success), (.rebuilding, .success(.intact)):
      if suspect.isReadOutdated { segments.requeueCurrent() } else { removeSuspect(0, &node) }
    case (.rebuilding, .success(.rebuilt(let segment))):
      if node.engine.writeReplacement(segment, for: uid) {
        segments.advance(to: .replacing)
      } else {
        postponeRepair(&node)
      }
    case (.verifyingReplacement, .success(.intact)):
      node.engine.approveReplacement()
      segments.advance(to: .replacing)
    case (.verifyingReplacement, _):
      node.engine.discardReplacement()
      postponeRepair(&node)
    case (.rebuilding, .success(.corrupt(let fault, let missing, _, let fetched))):
      reportCorruption(fault.description, missing, fetched: fetched, &node)
      postponeRepair(&node)
    case (_, .failure(let error)):
      if !error.isTransient { reportCorruption("\(error)", [], fetched: suspect.fetched, &node) }
      postponeRepair(&node)
    default: break
    }
    return nil
  }

  private mutating func reportCorruption(
    _ fault: String, _ missing: [ClosedRange<LogIndex>], fetched: [StoredBatch],
    _ node: inout NodeState
  ) {
    // Part of an uncommitted batch must not be replicated, or part of a proposal could commit.
    let commit = node.core.commitIndex
    let usable = fetched.filter { stored in
      stored.indices.upperBound <= commit || !missing.contains { $0.overlaps(stored.indices) }
    }
    segments.keep(usable, needed: node.engine.segment(containing: node.applied + 1)?.uid)
    guard let suspect = segments.recordCorruption(missing: missing) else { return }
    files.verifiedSnapshot = nil
    node.report(.corrupt(file: suspect.file, fault, missing: missing))
  }

  // MARK: Fetching entries from peers

  /// Starts to fetch the missing entries.
  ///
  /// A node without peers cannot fetch them. It halts if its state machine needs a missing entry,
  /// and otherwise postpones the repair.
  private mutating func startRepair(_ fetch: RepairFetch, _ node: inout NodeState) -> Request? {
    guard isSoleMember(node.core), let range = fetch.missing.first, let suspect = segments.current
    else { return continueFetch(fetch, &node) }
    if let index = suspect.requiredIndex, suspect.isMissing(index) {
      return halt(forLostEntry: index, node)
    }
    node.report(.unrepairable(file: suspect.file, range))
    postponeRepair(&node)
    return nil
  }

  /// Continues the current fetch, if there is one, without waiting for the last queried peer.
  mutating func continueFetch(_ node: inout NodeState) -> Request? {
    guard case .fetching(let fetch)? = segments.current?.stage else { return nil }
    return continueFetch(fetch, &node)
  }

  /// Takes missing entries from the cache, or requests them from the next peer. Then tries to
  /// rebuild the segment with the entries that are available.
  private mutating func continueFetch(_ fetch: RepairFetch, _ node: inout NodeState) -> Request? {
    var fetch = fetch
    while let range = fetch.missing.first, let cached = node.entryCache.batches(covering: range) {
      for batch in cached { fetch.add(batch.clamped(to: range)) }
    }
    guard let range = fetch.missing.first else {
      rebuildSegment(after: fetch, &node)
      return nil
    }
    // If this node has compacted the start of the range since the scrub, postpone the repair. The
    // retry scrubs the segment again to determine which entries are still missing.
    if range.lowerBound >= node.engine.firstIndex, range.lowerBound <= node.engine.lastIndex {
      if let peer = fetch.nextPeer(among: peers(node.core)), let suspect = segments.current {
        fetch.recordRequest(peer, deadline: node.now + suspect.timeout)
        segments.advance(to: .fetching(fetch))
        let request = RepairRequest(
          first: range.lowerBound, last: range.upperBound,
          acceptsPartialBatch: fetch.partialBatch(containing: range.lowerBound) != nil)
        node.send(.repair(request), to: peer)
        return nil
      }
      // The first gap limits compaction, and the one at the next entry stops the state machine.
      let gap = fetch.corruptOnPeers ?? range
      if !fetch.hasSkipped || gap.contains(node.applied + 1),
        let request = handleUnavailableEntries(gap, fetch, &node)
      {
        return request
      }
      if let last = fetch.unavailableThrough {
        fetch.skip(through: last)
        return continueFetch(fetch, &node)
      }
    }
    rebuildSegment(after: fetch, &node)
    return nil
  }

  private mutating func rebuildSegment(after fetch: RepairFetch, _ node: inout NodeState) {
    guard let suspect = segments.current,
      !fetch.batches.isEmpty || fetch.missing.isEmpty && !fetch.hasSkipped,
      let job = node.engine.makeRebuildingScrub(
        suspect.segment, with: suspect.fetched + fetch.batches)
    else { return postponeRepair(&node) }
    segments.advance(to: .rebuilding)
    node.effects.append(.scrubSegment(suspect.segment, job))
  }

  /// Handles a range of corrupt entries that no peer has supplied.
  private mutating func handleUnavailableEntries(
    _ range: ClosedRange<LogIndex>, _ fetch: RepairFetch, _ node: inout NodeState
  ) -> Request? {
    var request: Request?
    let needed = max(range.lowerBound, node.applied + 1)
    if let compacted = fetch.compactedIndexByPeer.values.min() {
      let last = min(compacted, range.upperBound)
      if node.applied >= last { return compactCorruptEntries(through: last, &node) }
      request = requestLeaderSnapshot(for: needed, fetch, node.core)
      if node.core.roleKind != .leader { return request }
    } else if !fetch.failedPeers.isEmpty,
      Set(fetch.failedPeers.keys).isSuperset(of: peers(node.core)),
      node.applied >= range.upperBound
    {
      // No peer has an intact copy. A snapshot can replace the entries that are released.
      let last = range.upperBound
      lostIndex = last
      if node.snapshots.newest.map({ $0.position.index < last || $0.boundary.index >= last })
        ?? true
      {
        request = compactCorruptEntries(through: last, &node)
      }
    } else if node.applied < range.upperBound, node.now >= nextYieldTime,
      !successors(for: needed, fetch, node.core).isEmpty
    {
      nextYieldTime = node.now + SuspectSegment.timeoutMin
      request = requestLeaderSnapshot(for: needed, fetch, node.core)
    }
    // The first attempts after a start often fail only because the peers are not connected yet.
    if let suspect = segments.current, suspect.timeout > SuspectSegment.timeoutMin * 2 {
      node.report(.unrepairable(file: suspect.file, range))
    }
    return request
  }

  /// Compacts corrupt entries that this node has applied and the state machine has released.
  ///
  /// The compaction may remove entries that the node would need to fall back to its previous
  /// snapshot. It therefore requires the newest snapshot to cover the corrupt entries and to have
  /// been verified. If that is not yet the case, this method starts to take or verify a snapshot
  /// instead, and the compaction happens when the repair is retried.
  private mutating func compactCorruptEntries(
    through last: LogIndex, _ node: inout NodeState
  ) -> Request? {
    if let newest = node.snapshots.newest, newest.position.index >= last {
      if files.verifiedSnapshot == newest.uid { return .compact(through: last) }
      files.enqueueNewestSnapshot()
    } else if !node.snapshots.isTaking {
      node.effects.append(.captureSnapshot)
    }
    return nil
  }

  /// Requests the leader's snapshot to replace a corrupt entry that this node has not applied and
  /// at least one peer has already compacted or applied.
  ///
  /// Nothing happens unless the entry is committed. A follower requests the snapshot only if the
  /// leader has replied that it compacted this entry. A leader cannot receive a snapshot, so it
  /// first tries to give up leadership to another voter.
  private func requestLeaderSnapshot(
    for index: LogIndex, _ fetch: RepairFetch, _ core: borrowing RaftCore
  ) -> Request? {
    guard index <= core.commitIndex else { return nil }
    let sources = Set(fetch.compactedIndexByPeer.filter { $0.value >= index }.keys)
    guard core.roleKind == .leader else {
      guard let leader = core.leaderHint, sources.contains(leader) else { return nil }
      return .loseEntry(index, compactedBy: sources, nil)
    }
    // The only voter halts once all peers have replied that they compacted the entry. Otherwise a
    // retry may still obtain the entry, or find a voter that responds again.
    let reason = HaltReason.corrupt(
      "entry \(index) is corrupt and has not been applied, and there is no other voter to "
        + "become leader and send a snapshot")
    let isFinal =
      fetch.compactedIndexByPeer.count == peers(core).count
      && !peers(core).contains(where: core.status.configuration.configuration.isVoter)
    return .loseEntry(
      index, compactedBy: sources.union(successors(for: index, fetch, core)), isFinal ? reason : nil
    )
  }

  /// Returns the voters that have applied an entry, and can thus replace a leader that has lost it.
  private func successors(for index: LogIndex, _ fetch: RepairFetch, _ core: borrowing RaftCore)
    -> [NodeID]
  {
    guard core.roleKind == .leader else { return [] }
    return fetch.failedPeers.filter { $0.value >= index }.keys
      .filter(core.status.configuration.configuration.isVoter)
  }

  mutating func receive(
    _ reply: RepairReply, _ packet: Packet, from incarnation: UID, _ node: inout NodeState
  ) -> Request? {
    let peer = packet.envelope.from
    guard reply.first > 0 else {
      if reply.compacted == 0 {
        ConfigurationRepair.receiveInitialConfiguration(packet.batches, &node)
      }
      return nil
    }
    guard case .fetching(var fetch)? = segments.current?.stage, fetch.queriedPeers.contains(peer),
      let range = fetch.missing.first, range.lowerBound == reply.first
    else { return nil }
    var (next, events) = (range.lowerBound, [Event]())
    for batch in packet.batches where next <= range.upperBound {
      guard
        let matching = node.engine.terms.entries(of: batch, from: next, through: range.upperBound)
      else { break }
      fetch.add(matching, from: peer)
      if let event = ConfigurationRepair.event(forRepaired: matching, node.core) {
        events.append(event)
      }
      next = matching.indices.upperBound + 1
    }
    if next == range.lowerBound,
      let event = recordFailure(reply, packet.envelope, from: incarnation, in: &fetch, node.core)
    {
      events.append(event)
    }
    segments.advance(to: .fetching(fetch))
    // Continue if the reply supplied entries or came from the peer that was queried last. Otherwise
    // it is a late reply to an earlier request, and the latest request is still outstanding.
    let continues = next > range.lowerBound || fetch.queriedPeers.last == peer
    return continues ? .continueFetch(after: events) : events.first.map(Request.step)
  }

  /// Records why a peer did not supply the entry at `reply.first`. On a leader, the resulting event
  /// makes the core delete the entry once a quorum is known not to have it.
  private func recordFailure(
    _ reply: RepairReply, _ envelope: Envelope, from incarnation: UID, in fetch: inout RepairFetch,
    _ core: borrowing RaftCore
  ) -> Event? {
    fetch.recordFailure(of: envelope.from, reply)
    guard reply.compacted < reply.first else {
      fetch.recordCompaction(by: envelope.from, through: reply.compacted)
      return nil
    }
    let term = core.term
    guard core.roleKind == .leader, envelope.term == term, !reply.mayHaveLostEntries,
      let expected = core.terms.term(at: reply.first), reply.term != expected
    else { return nil }
    fetch.recordAbsence(from: incarnation, in: term)
    // A batch is replicated atomically, so these peers have none of its entries.
    let first = fetch.partialBatch(containing: reply.first)?.lowerBound ?? reply.first
    let members = fetch.absenceTerms.filter { $0.value == term }.keys
    return .entryAbsent(first, from: Set(members))
  }

  // MARK: Serving repair requests

  /// Sends a peer the entries that it needs for a repair, or an empty reply if they are absent.
  ///
  /// A node without a leader also answers unlisted peers, a few at a time. They may be members that
  /// it does not know yet, and that cannot lead until then. A leader would tell it about them.
  func serve(_ request: RepairRequest, from peer: NodeID, _ node: inout NodeState) {
    let answersAnyone = node.core.leaderHint == nil && node.fetches.repairCount < 4
    guard answersAnyone || peers(node.core).contains(peer) else { return }
    let (first, last) = (request.first, min(request.last, node.engine.writtenIndex))
    guard first > 0 else { return ConfigurationRepair.sendInitialConfiguration(to: peer, &node) }
    guard first >= node.engine.firstIndex, last >= first,
      let source = entries(from: first, through: last, bytesMax: Self.readBytesMax, node)
    else { return sendReply(first, with: [], to: peer, &node) }
    switch source {
    case .memory(let batches): sendReply(first, with: batches, to: peer, &node)
    case .disk(let read):
      guard let fetch = node.fetches.beginRepair(for: peer, from: first) else { return }
      let term = request.acceptsPartialBatch ? node.engine.terms.term(at: first) : nil
      node.effects.append(
        .fetch(fetch, .disk(read.salvaging(term: term)), bytesMax: Self.readBytesMax))
    }
  }

  func sendReply(
    _ first: LogIndex, with batches: [StoredBatch], to peer: NodeID, _ node: inout NodeState
  ) {
    let outgoing = node.haltingOnCorruption { () throws(FormatError) in
      // The peer keeps every reply, and may request many parts of one batch.
      var result: [Batch] = []
      for batch in batches { result.append(try batch.trimmedBatch(isFirst: false)) }
      return result
    }
    guard let outgoing else { return }
    let reply = RepairReply(
      first: first, compacted: max(node.engine.firstIndex, node.core.terms.firstIndex) - 1,
      term: node.core.terms.term(at: first) ?? 0,
      mayHaveLostEntries: node.core.lossRecord != nil || node.core.roleKind == .halted,
      corruptThrough: segments.suspects.compactMap { $0.endOfGap(at: first) }.first ?? 0,
      applied: node.applied)
    node.send(.repairReply(reply), outgoing, to: peer)
  }
}
