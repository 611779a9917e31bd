import LogBuffers
package import LogFormat
import LogRecovery
import LogStorage
import Raft

// Repairs a corrupt segment by fetching the unreadable entries from peers and rebuilding the file.
//
// Invariants:
// - An entry from a peer is accepted only if its index and term match the local log (Log Matching,
//   Raft paper 5.3).
// - Corrupt entries are not served to any reader until the segment has been replaced.
// - If the peers have compacted the corrupt entries, this node compacts them too, but only when it
//   has an intact snapshot that covers them. No node compacts a retained entry, so this may pass
//   the boundary of the local snapshot.
extension Node {
  /// Queues a scrub of the segment that contains an unreadable entry. A node without peers halts if
  /// the entry is required and already known to be corrupt.
  ///
  /// The scrub is needed because a failed read does not prove corruption. The segment may have been
  /// compacted or replaced during the read.
  mutating func entryUnreadable(_ index: LogIndex, isRequired: Bool) {
    guard let segment = engine.segment(containing: index) else { return }
    segmentScrubber.enqueue(segment, requiredIndex: isRequired ? index : nil)
    if isRequired, isSoleMember, isKnownCorrupt(index) { haltForLostEntry(index) }
  }

  /// Whether a scrub has found the entry to be corrupt and it has not been repaired yet.
  package func isKnownCorrupt(_ index: LogIndex) -> Bool {
    segmentScrubber.suspects.contains { $0.isMissing(index) }
  }

  private mutating func haltForLostEntry(_ index: LogIndex) {
    let file = engine.segment(containing: index)?.fileName ?? ""
    step(
      .stop(
        .corrupt(
          "entry \(index) cannot be read from \(file), and there is no peer to repair it from"
        )))
  }

  /// Queues or starts a scrub of every file that the next start depends on.
  mutating func scrub() {
    segmentScrubber.resetBackoff()
    for segment in engine.manifest.segments { segmentScrubber.enqueue(segment) }
    fileScrubber.enqueueAll()
    scrubSnapshot()
  }

  /// Whether a scrub or repair is queued or in progress. Work that has already failed or timed out
  /// once does not count, so that a client's scrub request does not wait for retries.
  package var isScrubbingOrRepairing: Bool {
    snapshotScrubber.isBusy || fileScrubber.isBusy
      || segmentScrubber.suspects.contains { !$0.wasAttempted }
  }

  /// Whether this node has no peers.
  package var isSoleMember: Bool { repairPeers.isEmpty && !mayHaveOutdatedConfiguration }

  /// The nodes with which this node exchanges repair requests.
  ///
  /// These are the other members, plus the leader if it is no longer in the configuration. A
  /// removed leader continues to lead until it has committed its removal, and a corrupt entry may
  /// have to be repaired before it can do so.
  private var repairPeers: [NodeID] {
    let members = core.status.configuration.configuration.members.map(\.id).filter { $0 != id }
    let others = Set(configurationRepair.contacts + [core.leaderHint ?? id])
    return members + others.subtracting(members + [id]).sorted()
  }

  /// Starts the scrubs that are due and advances the current repair.
  mutating func advanceRepairs() {
    guard core.roleKind != .halted else { return }
    advanceSnapshotScrub()
    // Truncation can remove the only configuration that this node has.
    if core.memberCount == 0 { configurationRepair.isActive = true }
    fileScrubber.enqueueIfDue(at: now)
    if fileScrubber.isBusy { advanceFileScrub() }
    if configurationRepair.isActive { advanceConfigurationRepair() }
    segmentScrubber.enqueueNextIfDue(from: engine, at: now)
    guard !segmentScrubber.suspects.isEmpty else { return }
    removeObsoleteSuspects()
    guard let suspect = segmentScrubber.current else { return startNextScrub() }
    switch suspect.stage {
    case .backingOff, .waiting, .scrubbing, .rebuilding, .verifyingReplacement: break
    case .fetching(let fetch): if fetch.deadline <= now { continueFetch(fetch) }
    case .replacing:
      if let verification = engine.replacementScrub {
        segmentScrubber.advance(to: .verifyingReplacement)
        effects.append(.scrubSegment(suspect.segment, verification))
      } else if !engine.isReplacing {
        // The replacement could not be written, or the log has changed since it was built.
        postponeRepair()
      }
    }
  }

  /// Removes segments from the scrub queue if they have been replaced or the log no longer needs
  /// them.
  private mutating func removeObsoleteSuspects() {
    // This runs in every step of a scrub, so avoid visiting all segments unless they have changed.
    guard segmentScrubber.checkedManifestEdit != engine.manifestEdit else { return }
    segmentScrubber.checkedManifestEdit = engine.manifestEdit
    let manifest = engine.manifest
    let needed = Set(manifest.segments.filter(manifest.needs).map(\.uid))
    while let i = segmentScrubber.suspects.firstIndex(where: { !needed.contains($0.segment) }) {
      removeSuspect(i)
      engine.dropUnneededSegments()
    }
  }

  private mutating func removeSuspect(_ i: Int) {
    let suspect = segmentScrubber.remove(i)
    switch suspect.stage {
    case .replacing, .verifyingReplacement: engine.discardReplacement()
    default: break
    }
    if suspect.missing != nil { report(.repaired(file: suspect.file)) }
    if configurationRepair.isActive { advanceConfigurationRepair() }
  }

  /// Starts to scrub the first suspect segment that is ready.
  ///
  /// A segment is skipped if its retry delay has not expired, if it has unsynced writes, or if it
  /// is waiting to be rolled or sealed.
  private mutating func startNextScrub() {
    for (i, suspect) in segmentScrubber.suspects.enumerated() {
      if case .backingOff(let until) = suspect.stage, until > now { continue }
      guard let job = engine.makeScrub(of: suspect.segment) else {
        segmentScrubber.markNotReady(i, at: now)
        continue
      }
      segmentScrubber.beginScrub(at: i)
      effects.append(.scrubSegment(suspect.segment, job))
      return
    }
  }

  /// Schedules a retry for the current segment and moves on to the next one.
  private mutating func postponeRepair() {
    segmentScrubber.postponeCurrent(at: now)
    startNextScrub()
  }

  mutating func segmentScrubbed(_ uid: UID, _ result: Result<SegmentHealth, LogError>) {
    guard let suspect = segmentScrubber.current, suspect.segment == uid else { return }
    switch (suspect.stage, result) {
    case (.scrubbing, .success(.corrupt(.shortFile, _, _))) where uid != engine.active.record.uid:
      // The segment was ended during the scrub, and sealing shortens the file. Scrub it again.
      segmentScrubber.advance(to: .waiting(until: nil))
    case (.scrubbing, .success(.corrupt(let fault, let missing, let partial))):
      reportCorruption(fault.description, missing)
      if uid == engine.active.record.uid {
        // The active segment cannot be rebuilt. Roll over to a new one, then scrub this one again.
        engine.markActiveSegmentCorrupt()
        segmentScrubber.advance(to: .waiting(until: nil))
      } else {
        startRepair(RepairFetch(missing: missing, partial: partial))
      }
    case (.scrubbing, .success), (.rebuilding, .success(.intact)): removeSuspect(0)
    case (.rebuilding, .success(.rebuilt(let segment))):
      guard engine.writeReplacement(segment, for: uid) else { return postponeRepair() }
      segmentScrubber.advance(to: .replacing)
    case (.verifyingReplacement, .success(.intact)):
      engine.approveReplacement()
      segmentScrubber.advance(to: .replacing)
    case (.verifyingReplacement, _):
      engine.discardReplacement()
      postponeRepair()
    case (.rebuilding, .success(.corrupt)): postponeRepair()
    case (_, .failure(let error)):
      if !error.isTransient { reportCorruption("\(error)", []) }
      postponeRepair()
    default: break
    }
  }

  private mutating func reportCorruption(_ fault: String, _ missing: [ClosedRange<LogIndex>]) {
    guard let suspect = segmentScrubber.recordCorruption(missing: missing) else { return }
    report(.corrupt(file: suspect.file, fault, missing: missing))
  }

  // MARK: Fetching entries from peers

  /// Starts to fetch the missing entries.
  ///
  /// A node without peers cannot fetch them. It halts if its state machine needs a missing entry,
  /// and otherwise postpones the repair.
  private mutating func startRepair(_ fetch: RepairFetch) {
    guard isSoleMember, !fetch.missing.isEmpty else { return continueFetch(fetch) }
    if let suspect = segmentScrubber.current, let requiredIndex = suspect.requiredIndex,
      suspect.isMissing(requiredIndex)
    {
      return haltForLostEntry(requiredIndex)
    }
    if let suspect = segmentScrubber.current {
      report(.unrepairable(file: suspect.file, fetch.missing[0]))
    }
    postponeRepair()
  }

  /// Tries the next peer after a repair request could not be sent.
  mutating func repairRequestNotSent() {
    if case .fetching(let fetch)? = segmentScrubber.current?.stage { continueFetch(fetch) }
  }

  /// Takes missing entries from the cache, or requests them from the next peer. Rebuilds the
  /// segment once all entries are available.
  private mutating func continueFetch(_ fetch: RepairFetch) {
    var fetch = fetch
    while let range = fetch.missing.first, let cached = entryCache.batches(covering: range) {
      for batch in cached { fetch.add(batch.clamped(to: range)) }
    }
    guard let range = fetch.missing.first else { return rebuildSegment(with: fetch.batches) }
    // If this node has compacted the start of the range since the scrub, postpone the repair. The
    // retry scrubs the segment again to determine which entries are still missing.
    guard range.lowerBound >= engine.firstIndex, range.lowerBound <= engine.lastIndex else {
      return postponeRepair()
    }
    guard let suspect = segmentScrubber.current, let peer = fetch.nextPeer(among: repairPeers)
    else {
      return handleUnavailableEntries(range, fetch)
    }
    fetch.recordRequest(peer, deadline: now + suspect.timeout)
    segmentScrubber.advance(to: .fetching(fetch))
    let request = RepairRequest(
      first: range.lowerBound, last: range.upperBound,
      acceptsPartialBatch: fetch.partialBatch(containing: range.lowerBound) != nil)
    send(.repair(request), to: peer)
  }

  private mutating func rebuildSegment(with batches: [StoredBatch]) {
    guard let suspect = segmentScrubber.current,
      let job = engine.makeRebuildingScrub(suspect.segment, with: batches)
    else { return postponeRepair() }
    segmentScrubber.advance(to: .rebuilding)
    effects.append(.scrubSegment(suspect.segment, job))
  }

  /// Handles a range of corrupt entries that no peer has supplied.
  private mutating func handleUnavailableEntries(
    _ range: ClosedRange<LogIndex>, _ fetch: RepairFetch
  ) {
    if let compacted = fetch.compactedIndexByPeer.values.min() {
      let last = min(compacted, range.upperBound)
      if applied >= last {
        compactCorruptEntries(through: last)
      } else {
        requestLeaderSnapshot(for: range, fetch)
      }
    } else if let suspect = segmentScrubber.current, suspect.timeout > SuspectSegment.timeoutMin * 2
    {
      // The first attempts after a start often fail only because the peers are not connected yet.
      report(.unrepairable(file: suspect.file, range))
    }
    postponeRepair()
  }

  /// Records why a peer did not supply the entry at `reply.first`. On a leader, the core deletes
  /// the entry once a quorum is known not to have it.
  private mutating func recordFailure(
    _ reply: RepairReply, _ envelope: Envelope, from incarnation: UID, in fetch: inout RepairFetch
  ) {
    guard reply.compacted < reply.first else {
      return fetch.recordCompaction(by: envelope.from, through: reply.compacted)
    }
    guard core.roleKind == .leader, envelope.term == term, !reply.mayHaveLostEntries,
      let expected = core.terms.term(at: reply.first), reply.term != expected
    else { return }
    fetch.recordAbsence(from: incarnation, in: term)
    // A batch is replicated atomically, so these peers have none of its entries.
    let first = fetch.partialBatch(containing: reply.first)?.lowerBound ?? reply.first
    let members = fetch.absenceTerms.filter { [term] in $0.value == term }.keys
    step(.entryAbsent(first, from: Set(members)))
  }

  /// Compacts corrupt entries that this node has applied and at least one peer has already
  /// compacted.
  ///
  /// The compaction may remove entries that the node would need to fall back to its previous
  /// snapshot. It therefore requires the newest snapshot to cover the corrupt entries and to have
  /// been verified. If that is not yet the case, this method starts to take or verify a snapshot
  /// instead, and the compaction happens when the repair is retried.
  private mutating func compactCorruptEntries(through last: LogIndex) {
    guard let newest = snapshots.newest, newest.position.index >= last else {
      if !snapshots.isTaking { effects.append(.captureSnapshot) }
      return
    }
    if segmentScrubber.verifiedSnapshot == newest.uid {
      // Corrupt entries cannot be archived from this node, so the archive must not keep them.
      let held = exchange(&archiveHold.firstIndex, with: .max)
      compact(through: last)
      archiveHold.firstIndex = held
    } else {
      scrubSnapshot()
    }
  }

  /// Requests the leader's snapshot to replace corrupt entries that this node has not applied and
  /// at least one peer has already compacted.
  ///
  /// Nothing happens unless the first unapplied entry in `range` is committed. A follower requests
  /// the snapshot only if the leader has replied that it compacted this entry. A leader cannot
  /// receive a snapshot, so it first tries to give up leadership to another voter.
  private mutating func requestLeaderSnapshot(
    for range: ClosedRange<LogIndex>, _ fetch: RepairFetch
  ) {
    let index = max(range.lowerBound, applied + 1)
    guard index <= commitIndex else { return }
    let wasLeader = core.roleKind == .leader
    guard wasLeader || core.leaderHint.flatMap({ fetch.compactedIndexByPeer[$0] }) ?? 0 >= index
    else { return }
    step(.entryLost(index))
    // If this node is still the leader, no other voter could take over. Halt once all peers have
    // replied that they compacted the entry. Until then, a retry may still obtain the entry.
    guard wasLeader, core.roleKind == .leader, fetch.compactedIndexByPeer.count == repairPeers.count
    else { return }
    step(
      .stop(
        .corrupt(
          "entry \(index) is corrupt and has not been applied, and no other voter is available to "
            + "become leader and send a snapshot"
        )))
  }

  mutating func receive(_ reply: RepairReply, _ packet: Packet, from incarnation: UID) {
    let (peer, batches) = (packet.envelope.from, packet.batches)
    guard reply.first > 0 else { return receiveInitialConfiguration(batches) }
    guard case .fetching(var fetch)? = segmentScrubber.current?.stage,
      fetch.queriedPeers.contains(peer),
      let range = fetch.missing.first, range.lowerBound == reply.first
    else { return }
    var next = range.lowerBound
    for batch in batches where next <= range.upperBound {
      guard let matching = engine.terms.entries(of: batch, from: next, through: range.upperBound)
      else { break }
      fetch.add(matching, from: peer)
      loadConfigurations(from: matching)
      next = matching.indices.upperBound + 1
    }
    let isLatestPeer = fetch.queriedPeers.last == peer
    if next == range.lowerBound {
      recordFailure(reply, packet.envelope, from: incarnation, in: &fetch)
    }
    segmentScrubber.advance(to: .fetching(fetch))
    // Continue if the reply supplied entries or came from the peer that was queried last. Otherwise
    // it is a late reply to an earlier request, and the latest request is still outstanding.
    if next > range.lowerBound || isLatestPeer { continueFetch(fetch) }
  }

  // MARK: Serving repair requests

  /// Sends a peer the entries that it needs for a repair, or an empty reply if they are absent.
  mutating func handleRepairRequest(_ request: RepairRequest, from peer: NodeID) {
    guard repairPeers.contains(peer) else { return }
    guard request.first > 0 else { return sendInitialConfiguration(to: peer) }
    let last = min(request.last, engine.writtenIndex)
    guard request.first >= engine.firstIndex, last >= request.first,
      let source = entries(from: request.first, through: last, bytesMax: Self.repairReplyBytesMax)
    else { return sendRepairReply(request.first, with: [], to: peer) }
    switch source {
    case .memory(let batches): sendRepairReply(request.first, with: batches, to: peer)
    case .disk(let read):
      guard let fetch = fetches.beginRepair(for: peer, from: request.first) else { return }
      let term = request.acceptsPartialBatch ? engine.terms.term(at: request.first) : nil
      effects.append(
        .fetch(fetch, .disk(read.salvaging(term: term)), bytesMax: Self.repairReplyBytesMax))
    }
  }

  mutating func sendRepairReply(_ first: LogIndex, with batches: [StoredBatch], to peer: NodeID) {
    let outgoing = haltingOnCorruption { () throws(FormatError) in
      var result: [Batch] = []
      for batch in batches { result.append(try batch.trimmedBatch()) }
      return result
    }
    guard let outgoing else { return }
    let reply = RepairReply(
      first: first, compacted: max(engine.firstIndex, core.terms.firstIndex) - 1,
      term: core.terms.term(at: first) ?? 0,
      mayHaveLostEntries: core.lossRecord != nil || core.roleKind == .halted)
    send(.repairReply(reply), outgoing, to: peer)
  }

  /// Sends a repair message, bypassing the core.
  ///
  /// The message carries the term stored on disk, because the core's term may not be durable yet.
  /// Peers remember the terms that they receive. If this node restarted with a lower term than it
  /// had sent, it would appear to have lost its hard state and would halt.
  mutating func send(_ message: Message, _ batches: [Batch] = [], to peer: NodeID) {
    let envelope = Envelope(from: id, to: peer, term: durableState.term, message)
    effects.append(.send(Packet(envelope, batches: batches)))
  }

  /// The approximate size limit for the entries in one repair reply, in bytes.
  static var repairReplyBytesMax: Int { 1 << 20 }
}
