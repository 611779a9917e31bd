// Files on their way: what the leader sends to a follower that lacks what the log has forgotten (Raft section 7), and to
// one that lacks whole segments of it.

import LogFormat

extension Leader {
  /// What a follower lacks lies in a sealed segment, which can go as it is: it saves both of them to look at each entry.
  ///
  /// What is not committed may have to give way to something else, and a file cannot do that in part.
  mutating func offered(
    _ fetch: FetchID, _ segment: SegmentInfo, _ server: inout ServerState
  ) {
    guard let i = peers.firstIndex(where: { $0.fetch == fetch }), peers[i].ended(fetch) else {
      return
    }
    if peers[i].next == segment.previous.index + 1, segment.last.index <= server.log.commit,
      server.log.contains(segment.previous), server.log.contains(segment.last)
    {
      peers[i].ship(.segment(segment))
    } else {
      peers[i].wantsEntries()
    }
    replicate(i, &server)
  }

  /// Few enough that nobody notices, and enough that their way does not count.
  private static let chunksInBurst = 4

  /// Sends the next chunk, if one may be sent.
  mutating func sendChunk(_ i: Int, _ server: inout ServerState) -> Bool {
    guard case .shipping(var delivery) = peers[i].state, let range = delivery.next(server.options)
    else { return false }
    let isAdmitted = peers[i].throttle.admits(
      range.count, of: server.options.chunkBytes * Self.chunksInBurst, isIdle: delivery.rests,
      at: server.now, traffic)
    guard isAdmitted || !traffic.isGoingOn(at: server.now) else { return false }
    let chunk = FileChunk(
      shipment: delivery.shipment, offset: range.lowerBound, bytes: range.count,
      session: peers[i].session, contact: peers[i].contact)
    delivery.sent(through: range.upperBound)
    peers[i].advance(delivery)
    server.send(.chunk(chunk), to: peers[i].id)
    return true
  }

  mutating func receive(
    _ reply: FileChunkReply, from id: NodeID, _ server: inout ServerState
  ) {
    guard let i = position(of: id), reply.session == peers[i].session else { return }
    peers[i].heard = server.now
    guard case .shipping(var delivery) = peers[i].state, delivery.shipment.uid == reply.uid else {
      return
    }
    guard let received = reply.received else {
      // Of a snapshot there are no entries: it is sent again, but not at once.
      if !delivery.shipment.isSnapshot { peers[i].wantsEntries() }
      replicate(i, &server)
      return
    }
    guard delivery.received(through: received) else {
      let violation = ProtocolViolation(
        .invalidReply, "\(received) bytes of a \(delivery.shipment.bytes)-byte file acknowledged")
      server.effects.append(.misbehaved(id, violation))
      return
    }
    peers[i].advance(delivery)
    peers[i].throttle.arrived(at: server.now)
    replicate(i, &server)
  }

  /// Chunks whose time has come.
  mutating func sendDueChunks(_ server: inout ServerState) {
    for i in peers.indices where peers[i].chunkDeadline.map({ $0 <= server.now }) ?? false {
      replicate(i, &server)
    }
  }

  /// A file cannot be read any more: whoever was being sent it begins with what there is now.
  mutating func fileGone(_ uid: UID, _ server: inout ServerState) {
    for i in peers.indices {
      guard case .shipping(let delivery) = peers[i].state, delivery.shipment.uid == uid else {
        continue
      }
      peers[i].wantsEntries()
      // Nothing else can be sent while that is the newest snapshot: it is tried again with the next heartbeat.
      if server.log.snapshot?.uid == uid { peers[i].waitForAnswer() }
      replicate(i, &server)
    }
  }
}
