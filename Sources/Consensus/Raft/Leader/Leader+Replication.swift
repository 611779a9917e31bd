import LogFormat

// Log replication (Raft section 5.3). The parameter `i` is always an index into `peers`.
//
// Invariant: a delayed reply never lowers a follower's match index, and a reply from an earlier
// `ReplicationEpoch` is ignored.
extension Leader {
  mutating func replicateAll(_ server: inout ServerState) {
    for i in peers.indices { replicate(i, &server) }
    if commitDeadline != nil, !peers.indices.contains(where: { needsCommitUpdate($0, server) }) {
      commitDeadline = nil
    }
  }

  /// Sends entries or file chunks to a follower until none remain or flow control stops it.
  mutating func replicate(_ i: Int, _ server: inout ServerState) {
    while true {
      switch peers[i].state {
      case .probing(isPaused: true): return
      case .probing(isPaused: false):
        guard peers[i].epoch.boot != nil else {
          // Send a heartbeat first to learn the follower's boot.
          peers[i].pauseProbing()
          sendHeartbeat(i, &server)
          return
        }
        guard ensureEntriesAvailable(i, &server) else { continue }
        guard peers[i].next <= server.log.last.index else {
          peers[i].pauseProbing()
          sendHeartbeat(i, &server)
          return
        }
        guard sendEntries(i, bytesMax: server.options.messageBytesMax, &server) else { return }
      case .replicating:
        guard peers[i].next <= server.log.last.index else { return }
        guard ensureEntriesAvailable(i, &server) else { continue }
        guard let available = peers[i].inflights.availableBytes(server.options),
          sendEntries(i, bytesMax: min(available, server.options.messageBytesMax), &server)
        else { return }
      case .sendingFile:
        guard sendChunk(i, &server) else { return }
      }
    }
  }

  /// Returns true if the log still has the entries that the follower needs. Otherwise starts a
  /// snapshot transfer and returns false.
  private mutating func ensureEntriesAvailable(_ i: Int, _ server: inout ServerState) -> Bool {
    guard peers[i].next - 1 < server.log.compacted else { return true }
    guard let snapshot = server.log.snapshotToSend else {
      fatalError("the log was compacted but has no snapshot")
    }
    peers[i].startFileTransfer(.snapshot(snapshot))
    if isResponsive(peers[i], server) { peers[i].lastTransferProgress = server.now }
    return false
  }

  /// Sends one message of cached entries and returns whether it was sent.
  ///
  /// If the follower's next entry is not cached, this starts a fetch from disk instead. No entries
  /// are sent to the follower while a fetch is pending.
  private mutating func sendEntries(
    _ i: Int, bytesMax: Int, _ server: inout ServerState
  ) -> Bool {
    guard peers[i].fetch == nil else { return false }
    guard let slice = server.log.slice(from: peers[i].next, bytesMax: bytesMax) else {
      let fetch = server.nextFetchID()
      peers[i].beginFetch(fetch)
      server.effects.append(
        .fetch(
          fetch, for: peers[i].id, after: peers[i].next - 1, bytesMax: bytesMax,
          allowsSegment: peers[i].acceptsSegment))
      return false
    }
    send(slice, to: i, &server)
    return true
  }

  private mutating func send(_ slice: LogSlice?, to i: Int, _ server: inout ServerState) {
    let previous = server.log.position(at: peers[i].next - 1)!
    let request = AppendRequest(
      previous: previous, entries: slice, commit: server.log.commit, epoch: peers[i].epoch,
      firstContactIndex: peers[i].firstContactIndex, acknowledged: peers[i].acknowledged,
      round: reads.round, electionTimeoutMilliseconds: peers[i].electionTimeoutMilliseconds)
    if let slice { peers[i].recordSent(slice) }
    peers[i].sentCommit = server.log.commit
    server.send(.append(request), to: peers[i].id)
  }

  /// Sends entries that were fetched from disk. Does nothing if, since the fetch started, it was
  /// canceled, the follower acknowledged the entries, or the follower's next entry was compacted.
  mutating func sendFetchedEntries(
    _ fetch: FetchID, last: LogIndex, bytes: Int, _ server: inout ServerState
  ) {
    guard let i = peers.firstIndex(where: { $0.fetch == fetch }), peers[i].completeFetch(fetch),
      last >= peers[i].next, peers[i].next > server.log.compacted
    else { return }
    let end = min(last, server.log.last.index)
    send(server.log.slice(peers[i].next...end, bytes: bytes), to: i, &server)
    replicate(i, &server)
  }

  // MARK: Heartbeats

  /// Sends the periodic heartbeat and retries a stalled file transfer.
  mutating func handleHeartbeatTimer(_ i: Int, _ server: inout ServerState) {
    switch peers[i].state {
    case .probing, .replicating: sendHeartbeat(i, isTimed: true, &server)
    case .sendingFile(var outgoing):
      let timeout = Duration.milliseconds(peers[i].electionTimeoutMilliseconds)
      outgoing.retryIfStuck(server.options, electionTimeout: timeout)
      peers[i].updateFileTransfer(outgoing)
      sendHeartbeat(i, isTimed: true, &server)
      replicate(i, &server)
    }
  }

  /// Sends an AppendEntries request without entries.
  ///
  /// The request's previous index is `next - 1`. If an earlier message with entries was lost, the
  /// follower fails the consistency check, and its rejection makes the leader resend the entries.
  mutating func sendHeartbeat(_ i: Int, isTimed: Bool = false, _ server: inout ServerState) {
    // If the previous entry was compacted, use the last entry that the follower acknowledged before
    // it restarted, to check that it still has that entry. If there is no such entry, use index 0,
    // which matches every log.
    let previous =
      server.log.position(at: peers[i].next - 1) ?? peers[i].acknowledgedBeforeBoot ?? LogPosition()
    let request = AppendRequest(
      previous: previous, commit: server.log.commit, epoch: peers[i].epoch,
      firstContactIndex: peers[i].firstContactIndex, acknowledged: peers[i].acknowledged,
      round: reads.round, electionTimeoutMilliseconds: peers[i].electionTimeoutMilliseconds,
      sentAt: isTimed ? server.now : nil,
      requestsLease: isTimed && server.options.clockDriftMax != nil)
    if case .replicating = peers[i].state { peers[i].sentCommit = server.log.commit }
    server.send(.append(request), to: peers[i].id)
  }

  // MARK: Commit index propagation

  /// Sends the current commit index to the followers in the `replicating` state, skipping those to
  /// which it was already sent.
  mutating func broadcastCommit(_ server: inout ServerState) {
    commitDeadline = nil
    for i in peers.indices where needsCommitUpdate(i, server) { sendHeartbeat(i, &server) }
  }

  /// Sends the commit index to one follower without waiting for `commitDelay`. Does nothing if the
  /// index was already sent or the follower is not in the `replicating` state.
  mutating func sendCommit(to id: NodeID, _ server: inout ServerState) {
    if let i = peerIndex(of: id), needsCommitUpdate(i, server) { sendHeartbeat(i, &server) }
  }

  /// Broadcasts the commit index after `commitDelay`, unless other messages carry it first.
  ///
  /// Under load, the index piggybacks on the next entries. A separate message per commit would cost
  /// an extra wake-up on each follower, and another on the leader for each reply.
  mutating func scheduleCommitBroadcast(_ server: inout ServerState) {
    let delay = min(server.options.commitDelay, server.options.heartbeatInterval)
    guard delay > .zero else { return broadcastCommit(&server) }
    guard commitDeadline == nil, peers.indices.contains(where: { needsCommitUpdate($0, server) })
    else {
      return
    }
    commitDeadline = server.now + delay
  }

  private func needsCommitUpdate(_ i: Int, _ server: borrowing ServerState) -> Bool {
    peers[i].sentCommit < server.log.commit && peers[i].state == .replicating
  }

  // MARK: Replies

  /// Handles an AppendEntries reply and returns a reason to step down, if any.
  mutating func receive(
    _ reply: AppendReply, from id: NodeID, _ server: inout ServerState
  ) -> StepDownReason? {
    guard let i = peerIndex(of: id), reply.epoch.addedAt == peers[i].epoch.addedAt,
      let boot = reply.epoch.boot
    else { return nil }
    switch peers[i].observeBoot(boot, last: server.log.last.index) {
    case .known: break
    case .new:
      // This is the first reply from the follower's current boot. The request did not carry that
      // boot, so the follower ignored it. Probe again with the new boot.
      peers[i].lastContact = server.now
      // Entries that are not cached may be sent as a file, which would not reveal that the follower
      // has lost entries. Check its log with a heartbeat first.
      if peers[i].acknowledged != nil,
        peers[i].next < max(server.log.tail.firstIndex, server.log.compacted + 1)
      {
        sendHeartbeat(i, &server)
      }
      replicate(i, &server)
      return nil
    case .stale: return nil
    case .conflicting:
      let violation = ProtocolViolation(
        .conflictingBoots,
        "two boots have the same counter: the data directory was copied or restored")
      server.effects.append(.protocolViolation(id, violation))
      return nil
    }
    peers[i].lastContact = server.now
    if let timing = reply.timing { record(timing, from: i, server) }
    peers[i].space.update(reply.space ?? SpaceReport(), lastIndex: server.log.last.index)
    recordReadAck(i, round: reply.round, &server)
    switch reply.result {
    case .matched(let index): return handleMatch(i, index, &server)
    case .rejected(let previous, let hint): handleRejection(i, previous: previous, hint, &server)
    case .busy:
      guard case .sendingFile(var outgoing) = peers[i].state else { break }
      outgoing.markInstalling()
      peers[i].lastTransferProgress = server.now
      peers[i].updateFileTransfer(outgoing)
    case .entryLost(let index): handleLostEntry(i, index, &server)
    case .bootMismatch, .staleTerm: break
    }
    return nil
  }

  private mutating func handleMatch(
    _ i: Int, _ index: LogIndex, _ server: inout ServerState
  ) -> StepDownReason? {
    guard index <= server.log.last.index else {
      let violation = ProtocolViolation(
        .invalidReply, "entry \(index) acknowledged, but the log ends at \(server.log.last)")
      server.effects.append(.protocolViolation(peers[i].id, violation))
      return nil
    }
    let id = peers[i].id
    let didAdvance = peers[i].updateMatch(index, term: server.log.terms.term(at: index))
    if didAdvance, peers[i].lastTransferProgress != nil {
      if index < server.log.commit {
        peers[i].lastTransferProgress = server.now
      } else {
        peers[i].finishCatchUp()
      }
    }
    switch peers[i].state {
    case .probing: peers[i].becomeReplicating()
    case .replicating: break
    case .sendingFile(let outgoing):
      if index >= outgoing.obsoleteIndex(compacted: server.log.compacted) {
        peers[i].becomeReplicating()
      }
    }
    if didAdvance, let reason = maybeCommit(&server) { return reason }
    // Committing may have triggered a configuration change that removed this peer.
    if let i = peerIndex(of: id) {
      replicate(i, &server)
      scheduleCommitBroadcast(&server)
    }
    advanceLeadershipTransfer(&server)
    return nil
  }

  private mutating func handleRejection(
    _ i: Int, previous: LogIndex, _ hint: LogPosition, _ server: inout ServerState
  ) {
    if let entry = peers[i].takeLostEntry(hint: hint) {
      server.effects.append(.followerLostEntries(peers[i].id, acknowledged: entry, present: hint))
    }
    switch peers[i].state {
    case .sendingFile(let outgoing):
      // During a file transfer, ignore rejections unless the file is a segment and the follower
      // lacks the entry that precedes it. In that case the follower cannot append the segment, so
      // the leader must probe for an earlier match.
      guard !outgoing.file.isSnapshot, previous == peers[i].next - 1 else { return }
    case .probing:
      // Ignore rejections of earlier probes.
      guard previous == peers[i].next - 1 else { return }
    case .replicating:
      guard previous > peers[i].match else { return }
    }
    let common = server.log.terms.lastPosition(
      upTo: min(hint.index, server.log.last.index), termAtMost: hint.term)
    peers[i].becomeProbing(from: min(previous, common.index + 1))
    replicate(i, &server)
  }

  /// Starts sending the latest snapshot to a follower that lost the committed entry at `index`
  /// before applying it. Does nothing if no snapshot covers `index` or the follower is already receiving
  /// one.
  private mutating func handleLostEntry(_ i: Int, _ index: LogIndex, _ server: inout ServerState) {
    guard let snapshot = server.log.snapshotToSend, snapshot.boundary.index >= index else { return }
    if case .sendingFile(let outgoing) = peers[i].state, outgoing.file.isSnapshot,
      outgoing.file.uid == snapshot.uid || outgoing.received > 0
    {
      return
    }
    peers[i].startFileTransfer(.snapshot(snapshot))
    replicate(i, &server)
  }

  /// Counts a partially received message as contact with the follower.
  mutating func receivedPartialMessage(_ id: NodeID, _ server: borrowing ServerState) {
    if let i = peerIndex(of: id) { peers[i].lastContact = server.now }
  }

  mutating func reportUnreachable(_ id: NodeID) {
    guard let i = peerIndex(of: id) else { return }
    switch peers[i].state {
    case .probing: break
    case .replicating: peers[i].becomeProbing(from: peers[i].match + 1)
    case .sendingFile(var outgoing):
      outgoing.connectionLost()
      peers[i].updateFileTransfer(outgoing)
    }
  }
}
