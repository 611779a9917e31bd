import LogFormat

// The leader side of file transfers. A follower receives a snapshot if the entries it needs were
// compacted (Raft section 7), and sealed segments if it lags by entire segments.
extension Leader {
  /// Starts sending a sealed segment as a file, which avoids per-entry work on both nodes.
  ///
  /// Only fully committed segments qualify. Uncommitted entries may be overwritten later, and a
  /// transferred file cannot be replaced in part.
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

  /// Small enough to keep client latency low, and large enough to amortize the round trip.
  private static let chunksInBurst = 4

  /// Sends the next chunk if the window and throttle allow it, and returns whether it was sent.
  mutating func sendChunk(_ i: Int, _ server: inout ServerState) -> Bool {
    guard case .shipping(var outgoing) = peers[i].state, let range = outgoing.next(server.options)
    else { return false }
    let isAdmitted = peers[i].throttle.admits(
      range.count, of: server.options.chunkBytes * Self.chunksInBurst, isIdle: outgoing.rests,
      at: server.now, traffic)
    guard isAdmitted || !traffic.isGoingOn(at: server.now) else { return false }
    let chunk = FileChunk(
      shipment: outgoing.shipment, offset: range.lowerBound, bytes: range.count,
      session: peers[i].session, contact: peers[i].contact)
    outgoing.sent(through: range.upperBound)
    peers[i].advance(outgoing)
    server.send(.chunk(chunk), to: peers[i].id)
    return true
  }

  mutating func receive(
    _ reply: FileChunkReply, from id: NodeID, _ server: inout ServerState
  ) {
    guard let i = position(of: id), reply.session == peers[i].session else { return }
    peers[i].heard = server.now
    guard case .shipping(var outgoing) = peers[i].state, outgoing.shipment.uid == reply.uid else {
      return
    }
    guard let received = reply.received else {
      // The follower declined the file. A segment falls back to AppendEntries. A snapshot has no
      // fallback and is resent after the retry timeout.
      if !outgoing.shipment.isSnapshot { peers[i].wantsEntries() }
      replicate(i, &server)
      return
    }
    guard outgoing.received(through: received) else {
      let violation = ProtocolViolation(
        .invalidReply, "\(received) bytes of a \(outgoing.shipment.bytes)-byte file acknowledged")
      server.effects.append(.misbehaved(id, violation))
      return
    }
    peers[i].advance(outgoing)
    peers[i].throttle.arrived(at: server.now)
    replicate(i, &server)
  }

  /// Resumes the transfers whose throttle pause has ended.
  mutating func sendDueChunks(_ server: inout ServerState) {
    for i in peers.indices where peers[i].chunkDeadline.map({ $0 <= server.now }) ?? false {
      replicate(i, &server)
    }
  }

  /// Cancels all transfers of a file that can no longer be read, and probes those followers again.
  mutating func fileGone(_ uid: UID, _ server: inout ServerState) {
    for i in peers.indices {
      guard case .shipping(let outgoing) = peers[i].state, outgoing.shipment.uid == uid else {
        continue
      }
      peers[i].wantsEntries()
      // Probing now would select the same snapshot again, so wait for the next heartbeat reply.
      if server.log.snapshot?.uid == uid { peers[i].waitForAnswer() }
      replicate(i, &server)
    }
  }
}
