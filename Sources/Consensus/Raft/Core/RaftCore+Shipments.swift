// Files from the leader: a snapshot, for a node that lacks what its leader has forgotten (Raft section 7), and sealed
// segments of the log, for one that lacks many entries.
//
// What must always hold: what is committed here already is not taken again, unless this node has lost it; the log begins
// anew behind a snapshot only when that is durable, verified and restored; a segment becomes part of the log whole, behind
// the entry that it follows, or not at all; both are acknowledged only then.

import LogFormat

extension RaftCore {
  /// A chunk from the leader of this term, which was heard.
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
    if let objection = objection(to: chunk.shipment) {
      reply.result = objection
      server.send(.appendReply(reply), to: leader)
      return
    }
    // The log's own cap may leave no room for it, ever.
    guard chunk.shipment.isSnapshot || chunk.shipment.bytes <= server.options.segmentBytesMax else {
      return follow { follower, server in
        follower.declines(chunk.shipment.uid, &server)
        return nil
      }
    }
    take(chunk)
    if let reception = server.reception {
      let reply = FileChunkReply(
        uid: reception.shipment.uid, received: reception.received, session: chunk.session)
      server.send(.chunkReply(reply), to: leader)
    }
  }

  /// What there is to say of a file that is not taken; nil for one that is.
  private func objection(to shipment: TransferFile) -> AppendReply.Result? {
    let log = server.log
    if server.isInstalling { return .busy }
    if let index = server.lacks(from: role.leader), !shipment.isSnapshot { return .lacks(index) }
    let needed: LogIndex
    switch shipment {
    case .snapshot(let info):
      needed = info.position.index
      // What it holds is on this disk, and what follows that stays.
      if let index = server.lacks(from: role.leader), index <= needed, log.contains(info.position) {
        return needed > log.durable ? .busy : nil
      }
    // What has a part of it committed has no use for the rest: that may be on its way to the disk, under the same name.
    case .segment(let info): needed = info.previous.index + 1
    }
    if needed <= log.commit { return .matched(min(log.commit, log.durable)) }
    guard case .segment(let segment) = shipment, !log.contains(segment.previous) else { return nil }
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

  /// An entry that is to be applied was lost, and is in snapshots alone: the leader's has to come. A leader goes, as nobody
  /// sends it one.
  mutating func lacks(_ index: LogIndex) {
    guard index > server.log.applied, index <= server.log.commit else { return }
    server.lose(index, under: role.leader)
    lead { leader, server in
      leader.successor(server).map { .entryLost(successor: $0) }
    }
  }

  mutating func installed(_ uid: UID) {
    guard !isHalted, let reception = server.reception, reception.isFinished,
      case .snapshot(let snapshot) = reception.shipment, snapshot.uid == uid
    else { return }
    server.reception = nil
    server.restart(snapshot)
    follow { follower, server in
      follower.installed(&server)
      return nil
    }
  }

  /// A segment was read, and holds these entries.
  mutating func arrived(_ uid: UID, _ entries: LogSlice) {
    guard let reception = server.reception, reception.isFinished,
      case .segment(let segment) = reception.shipment, segment.uid == uid
    else { return }
    server.reception = nil
    follow { follower, server in
      follower.adopt(segment, entries, &server)
      return nil
    }
  }

  mutating func shipmentFailed(_ uid: UID) {
    guard let reception = server.reception, reception.shipment.uid == uid else { return }
    server.reception = nil
    follow { follower, server in
      follower.declines(uid, &server)
      return nil
    }
  }
}
