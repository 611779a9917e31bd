import LogFormat

// The leader side of file transfers. A follower receives a snapshot if the entries it needs were
// compacted (Raft section 7), and sealed segments if it lags by entire segments.
extension Leader {
  /// Starts sending a sealed segment as a file, which avoids per-entry work on both nodes.
  ///
  /// The segment must start at the follower's next index and contain only committed entries.
  /// Otherwise the leader falls back to AppendEntries. Uncommitted entries are excluded because
  /// they may be overwritten later, and a transferred file cannot be replaced in part.
  mutating func segmentAvailable(
    _ fetch: FetchID, _ segment: SegmentInfo, _ server: inout ServerState
  ) {
    guard let i = peers.firstIndex(where: { $0.fetch == fetch }), peers[i].completeFetch(fetch)
    else {
      return
    }
    if peers[i].next == segment.previous.index + 1, segment.last.index <= server.log.commit,
      server.log.contains(segment.previous), server.log.contains(segment.last),
      peers[i].segmentsKeepUp(with: server.log.last.index)
    {
      peers[i].startFileTransfer(.segment(segment))
    } else {
      peers[i].fallBackToEntries()
    }
    replicate(i, &server)
  }

  /// The number of chunks in a `Throttle` burst. It is small enough to keep client latency low, and
  /// large enough to amortize the round trip.
  private static let chunksPerBurst = 4

  /// Sends the next chunk if the window and throttle allow it, and returns whether it was sent.
  mutating func sendChunk(_ i: Int, _ server: inout ServerState) -> Bool {
    guard case .sendingFile(var outgoing) = peers[i].state,
      let range = outgoing.nextChunk(server.options)
    else { return false }
    let isAdmitted = peers[i].throttle.admit(
      range.count, burstBytesMax: server.options.chunkBytes * Self.chunksPerBurst,
      isIdle: outgoing.isIdle,
      at: server.now, load)
    guard isAdmitted || !load.isActive(at: server.now) else { return false }
    let chunk = FileChunk(
      file: outgoing.file, offset: range.lowerBound, bytes: range.count,
      epoch: peers[i].epoch, firstContactIndex: peers[i].firstContactIndex)
    outgoing.recordSent(through: range.upperBound)
    peers[i].updateFileTransfer(outgoing)
    server.send(.chunk(chunk), to: peers[i].id)
    return true
  }

  mutating func receive(
    _ reply: FileChunkReply, from id: NodeID, _ server: inout ServerState
  ) {
    guard let i = peerIndex(of: id), reply.epoch == peers[i].epoch else { return }
    peers[i].lastContact = server.now
    guard case .sendingFile(var outgoing) = peers[i].state, outgoing.file.uid == reply.uid else {
      return
    }
    guard let received = reply.received else {
      // The follower declined the file. If it is a segment, send its entries with AppendEntries
      // instead. An older snapshot may be corrupt, so send the latest one instead. The latest
      // snapshot has no alternative and is resent after the retry timeout.
      if reply.uid != server.log.snapshot?.uid { peers[i].fallBackToEntries() }
      replicate(i, &server)
      return
    }
    if received > outgoing.received { peers[i].lastTransferProgress = server.now }
    guard outgoing.recordAck(through: received) else {
      let violation = ProtocolViolation(
        .invalidReply, "\(received) bytes of a \(outgoing.file.bytes)-byte file acknowledged")
      server.effects.append(.protocolViolation(id, violation))
      return
    }
    peers[i].updateFileTransfer(outgoing)
    peers[i].throttle.recordAck(at: server.now, load)
    replicate(i, &server)
  }

  /// Resumes the transfers whose throttle pause has ended.
  mutating func sendDueChunks(_ server: inout ServerState) {
    for i in peers.indices where peers[i].chunkDeadline.map({ $0 <= server.now }) ?? false {
      replicate(i, &server)
    }
  }

  /// Cancels all transfers of a file that can no longer be read, and probes those followers again.
  mutating func fileUnavailable(_ uid: UID, _ server: inout ServerState) {
    for i in peers.indices {
      guard case .sendingFile(let outgoing) = peers[i].state, outgoing.file.uid == uid else {
        continue
      }
      peers[i].fallBackToEntries()
      // Probing now would select the same snapshot again, so wait for the next heartbeat reply.
      if server.log.snapshot?.uid == uid { peers[i].pauseProbing() }
      replicate(i, &server)
    }
  }
}
