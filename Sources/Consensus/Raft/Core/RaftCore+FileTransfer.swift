package import LogFormat

// The follower side of snapshot transfers (Raft section 7) and sealed segment transfers.
//
// Invariants:
// - A file whose entries are already committed locally is accepted only to replace a lost entry.
// - The log is reset to a snapshot only after the snapshot is durable, verified and restored.
// - A segment is appended atomically, and only if the log contains the entry that precedes it.
// - The entries in a file are acknowledged only after the file is installed.
extension RaftCore {
  /// Handles a file chunk from the current leader.
  mutating func receive(_ chunk: FileChunk, from leader: NodeID) {
    var reply = AppendReply(
      .bootMismatch, epoch: ReplicationEpoch(addedAt: chunk.epoch.addedAt, boot: server.boot))
    guard chunk.epoch.boot == server.boot else {
      server.send(.appendReply(reply), to: leader)
      return
    }
    withFollower { follower, _ in
      follower.updateLeaderState(chunk)
      return nil
    }
    if let result = reasonToSkip(chunk.file) {
      reply.result = result
      server.send(.appendReply(reply), to: leader)
      return
    }
    if case .snapshot(let info) = chunk.file, let index = server.log.conflictBelowCommit(with: info)
    {
      return halt(.conflictBelowCommit(index, commit: server.log.commit))
    }
    // A segment could take the space of the snapshot that frees it. If it is declined, the leader
    // sends the entries with AppendEntries, and they can wait in memory.
    let twoSteps = 2 * server.space.stepBytes
    let segmentBytesMax = min(
      server.options.segmentBytesMax, twoSteps, server.space.freeBytes - twoSteps)
    guard chunk.file.isSnapshot || chunk.file.bytes <= segmentBytesMax else {
      return withFollower { follower, server in
        follower.declineFile(chunk.file.uid, &server)
        return nil
      }
    }
    storeChunk(chunk)
    if let transfer = server.incomingTransfer {
      let reply = FileChunkReply(
        uid: transfer.file.uid, received: transfer.received, epoch: chunk.epoch)
      server.send(.chunkReply(reply), to: leader)
    }
  }

  /// Returns the result to send instead of accepting `file`, or `nil` to accept the file.
  private func reasonToSkip(_ file: TransferFile) -> AppendReply.Result? {
    let log = server.log
    if server.isInstallingSnapshot { return .busy }
    if let index = server.indexNeedingSnapshot(from: role.leader), !file.isSnapshot {
      return .entryLost(index)
    }
    let decidingIndex: LogIndex
    switch file {
    case .snapshot(let info):
      decidingIndex = info.boundary.index
      // Accept a snapshot that covers a lost entry even if its entries are already committed. The
      // log contains the snapshot's boundary, so installation will keep the later entries. Reply
      // `busy` until the log is durable through the boundary, unless there is no space for that and
      // no later entry waits in a segment file.
      if let index = server.indexNeedingSnapshot(from: role.leader), index <= decidingIndex,
        log.contains(info.boundary)
      {
        let replacesLog = !server.hasSpace && decidingIndex >= server.adoptedIndex
        return decidingIndex <= log.durable || replacesLog ? nil : .busy
      }
    // Skip a segment whose first entry is already committed, even if its later entries are not. A
    // pending write may still be storing the segment's entries, in a file with the same name as the
    // incoming file.
    case .segment(let info): decidingIndex = info.previous.index + 1
    }
    if decidingIndex <= log.commit { return .matched(min(log.commit, log.durable)) }
    guard case .segment(let segment) = file, !log.contains(segment.previous) else { return nil }
    return .rejected(
      previous: segment.previous.index, hint: log.rejectionHint(for: segment.previous))
  }

  /// The file that is partly received, if any.
  package var partialTransfer: UID? {
    server.incomingTransfer.flatMap { $0.isSubmitted ? nil : $0.file.uid }
  }

  /// A partly received file whose entries arrive in another way, as from the next leader.
  package var obsoleteTransfer: UID? {
    guard let transfer = server.incomingTransfer, !transfer.isSubmitted else { return nil }
    if case .matched? = reasonToSkip(transfer.file) { return transfer.file.uid }
    // A node without space accepts no entries, and this file may be the reason.
    let (term, logEnd) = transfer.lastChunk
    let isAbandoned = logEnd != server.log.last || term != server.hardState.term && !server.hasSpace
    return isAbandoned ? transfer.file.uid : nil
  }

  private mutating func storeChunk(_ chunk: FileChunk) {
    if server.incomingTransfer?.file != chunk.file {
      server.incomingTransfer = IncomingTransfer(chunk.file)
    }
    server.incomingTransfer?.lastChunk = (server.hardState.term, server.log.last)
    guard server.incomingTransfer?.accept(chunk) ?? false else { return }
    server.effects.append(.storeChunk(chunk))
    guard server.incomingTransfer?.isComplete ?? false else { return }
    server.incomingTransfer?.markSubmitted()
    switch chunk.file {
    case .snapshot(let info): server.effects.append(.installSnapshot(info))
    case .segment(let info): server.effects.append(.verifySegment(info))
    }
  }

  /// Handles the loss of a committed, unapplied entry that the peers have compacted.
  ///
  /// Only a snapshot from the leader can replace the entry. A leader cannot receive snapshots, so
  /// it steps down if another voter can take over. That voter needs a snapshot, because two
  /// nodes that have both lost the entry would take turns forever.
  mutating func handleLostEntry(_ index: LogIndex, compactedBy peers: Set<NodeID>?) {
    guard index > server.log.applied, index <= server.log.commit else { return }
    server.recordLostEntry(index, leader: role.leader)
    withLeader { leader, server in
      leader.successor(server, among: peers).map {
        .entryLost(successor: $0)
      }
    }
  }

  mutating func snapshotInstalled(_ uid: UID) {
    guard !isHalted, let transfer = server.incomingTransfer, transfer.isSubmitted,
      case .snapshot(let snapshot) = transfer.file, snapshot.uid == uid
    else { return }
    server.incomingTransfer = nil
    server.restore(snapshot)
    withFollower { follower, server in
      follower.snapshotInstalled(&server)
      return nil
    }
  }

  /// Adds a received segment to the log after it has passed verification.
  mutating func segmentVerified(_ uid: UID, _ entries: LogSlice) {
    guard let transfer = server.incomingTransfer, transfer.isSubmitted,
      case .segment(let segment) = transfer.file, segment.uid == uid
    else { return }
    server.incomingTransfer = nil
    withFollower { follower, server in
      follower.adopt(segment, entries, &server)
      return nil
    }
  }

  mutating func fileTransferFailed(_ uid: UID) {
    guard let transfer = server.incomingTransfer, transfer.file.uid == uid else { return }
    server.incomingTransfer = nil
    withFollower { follower, server in
      follower.declineFile(uid, &server)
      return nil
    }
  }
}
