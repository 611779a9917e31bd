import LogFormat

// The follower side of snapshot transfers (Raft section 7) and sealed segment transfers.
//
// Invariants:
// - A file is not accepted for entries that are already committed locally, unless one was lost.
// - The log is reset to a snapshot only after the snapshot is durable, verified and restored.
// - A segment is appended atomically, and only if the log contains the entry that precedes it.
// - The entries in a file are acknowledged only after the file is installed.
extension RaftCore {
  /// Handles a file chunk from the current leader.
  mutating func receive(_ chunk: FileChunk, from leader: NodeID) {
    var reply = AppendReply(
      .bootMismatch, session: ReplicationEpoch(addedAt: chunk.session.addedAt, boot: server.boot))
    guard chunk.session.boot == server.boot else {
      server.send(.appendReply(reply), to: leader)
      return
    }
    follow { follower, _ in
      follower.meets(chunk)
      return nil
    }
    if let result = objection(to: chunk.shipment) {
      reply.result = result
      server.send(.appendReply(reply), to: leader)
      return
    }
    // An oversized segment might never fit within this log's disk quota.
    guard chunk.shipment.isSnapshot || chunk.shipment.bytes <= server.options.segmentBytesMax else {
      return follow { follower, server in
        follower.declines(chunk.shipment.uid, &server)
        return nil
      }
    }
    take(chunk)
    if let transfer = server.reception {
      let reply = FileChunkReply(
        uid: transfer.shipment.uid, received: transfer.received, session: chunk.session)
      server.send(.chunkReply(reply), to: leader)
    }
  }

  /// Returns the result to send instead of accepting `file`, or `nil` to accept the file.
  private func objection(to file: TransferFile) -> AppendReply.Result? {
    let log = server.log
    if server.isInstalling { return .busy }
    if let index = server.lacks(from: role.leader), !file.isSnapshot { return .lacks(index) }
    let decidingIndex: LogIndex
    switch file {
    case .snapshot(let info):
      decidingIndex = info.position.index
      // The snapshot replaces a lost entry, and the entries after it will be kept. Wait until the
      // log is durable through the snapshot's index.
      if let index = server.lacks(from: role.leader), index <= decidingIndex, log.contains(info.position) {
        return decidingIndex > log.durable ? .busy : nil
      }
    // Skip a segment if even its first entry is committed. A pending write may be storing the
    // remaining entries under the same file name.
    case .segment(let info): decidingIndex = info.previous.index + 1
    }
    if decidingIndex <= log.commit { return .matched(min(log.commit, log.durable)) }
    guard case .segment(let segment) = file, !log.contains(segment.previous) else { return nil }
    return .rejected(
      previous: segment.previous.index, hint: log.hint(against: segment.previous))
  }

  private mutating func take(_ chunk: FileChunk) {
    if server.reception?.shipment != chunk.shipment {
      server.reception = IncomingTransfer(chunk.shipment)
    }
    guard server.reception?.take(chunk) ?? false else { return }
    server.effects.append(.store(chunk))
    guard server.reception?.isComplete ?? false else { return }
    server.reception?.finish()
    switch chunk.shipment {
    case .snapshot(let info): server.effects.append(.install(info))
    case .segment(let info): server.effects.append(.inspect(info))
    }
  }

  /// Handles the loss of a committed, unapplied entry that the peers have compacted.
  ///
  /// Only a snapshot from the leader can replace the entry. A leader cannot receive snapshots, so
  /// it steps down if another voter can take over.
  mutating func lacks(_ index: LogIndex) {
    guard index > server.log.applied, index <= server.log.commit else { return }
    server.lose(index, under: role.leader)
    lead { leader, server in
      leader.successor(server).map { .entryLost(successor: $0) }
    }
  }

  mutating func installed(_ uid: UID) {
    guard !isHalted, let transfer = server.reception, transfer.isFinished,
      case .snapshot(let snapshot) = transfer.shipment, snapshot.uid == uid
    else { return }
    server.reception = nil
    server.restart(snapshot)
    follow { follower, server in
      follower.installed(&server)
      return nil
    }
  }

  /// Adds a received segment to the log after it has passed verification.
  mutating func arrived(_ uid: UID, _ entries: LogSlice) {
    guard let transfer = server.reception, transfer.isFinished,
      case .segment(let segment) = transfer.shipment, segment.uid == uid
    else { return }
    server.reception = nil
    follow { follower, server in
      follower.adopt(segment, entries, &server)
      return nil
    }
  }

  mutating func shipmentFailed(_ uid: UID) {
    guard let transfer = server.reception, transfer.shipment.uid == uid else { return }
    server.reception = nil
    follow { follower, server in
      follower.declines(uid, &server)
      return nil
    }
  }
}
