// Replication: what followers are sent, and what their answers mean (Raft section 5.3).
//
// What must always hold: a follower is sent what comes next for it, within its windows; no answer that
// comes late moves its match index back, or moves it at all if it belongs to an earlier membership or
// life.

import LogFormat

extension Leader {
  mutating func replicateAll(_ server: inout ServerState) {
    for i in peers.indices { replicate(i, &server) }
    if commitDeadline != nil, !peers.indices.contains(where: { lacksCommit($0, server) }) {
      commitDeadline = nil
    }
  }

  /// Sends a follower as much of what it lacks as may be on its way.
  mutating func replicate(_ i: Int, _ server: inout ServerState) {
    while true {
      switch peers[i].state {
      case .probing(isWaiting: true): return
      case .probing(isWaiting: false):
        guard peers[i].session.boot != nil else {
          // It answers with the life that it is in.
          peers[i].waitForAnswer()
          sendHeartbeat(i, &server)
          return
        }
        guard needsNoSnapshot(i, &server) else { continue }
        guard peers[i].next <= server.log.last.index else {
          peers[i].waitForAnswer()
          sendHeartbeat(i, &server)
          return
        }
        guard sendEntries(i, bytesMax: server.options.messageBytesMax, &server) else { return }
      case .replicating:
        guard peers[i].next <= server.log.last.index else { return }
        guard needsNoSnapshot(i, &server) else { continue }
        guard let room = peers[i].inflights.room(server.options),
          sendEntries(i, bytesMax: min(room, server.options.messageBytesMax), &server)
        else { return }
      case .shipping:
        guard sendChunk(i, &server) else { return }
      }
    }
  }

  /// Sees whether the log still has the entry before the next one.
  private mutating func needsNoSnapshot(_ i: Int, _ server: inout ServerState) -> Bool {
    guard peers[i].next - 1 < server.log.compacted else { return true }
    guard let snapshot = server.log.snapshot else {
      fatalError("a log was compacted without a snapshot")
    }
    peers[i].ship(.snapshot(snapshot))
    return false
  }

  /// - Returns: false if the entries have to be read first.
  private mutating func sendEntries(
    _ i: Int, bytesMax: Int, _ server: inout ServerState
  ) -> Bool {
    guard peers[i].fetch == nil else { return false }
    guard let slice = server.log.slice(from: peers[i].next, bytesMax: bytesMax) else {
      let fetch = server.newFetch()
      peers[i].began(fetch)
      server.effects.append(
        .fetch(
          fetch, for: peers[i].id, after: peers[i].next - 1, bytesMax: bytesMax,
          orSegment: peers[i].takesSegments))
      return false
    }
    send(slice, to: i, &server)
    return true
  }

  private mutating func send(_ slice: LogSlice?, to i: Int, _ server: inout ServerState) {
    let previous = server.log.position(at: peers[i].next - 1)!
    let request = AppendRequest(
      previous: previous, entries: slice, commit: server.log.commit, session: peers[i].session,
      contact: peers[i].contact, acknowledged: peers[i].acknowledged, round: reads.round)
    if let slice { peers[i].sent(slice) }
    peers[i].sentCommit = server.log.commit
    server.send(.append(request), to: peers[i].id)
  }

  /// Entries that were not in memory were read: they are sent if they are still what comes next.
  mutating func fetched(
    _ fetch: FetchID, last: LogIndex, bytes: Int, _ server: inout ServerState
  ) {
    guard let i = peers.firstIndex(where: { $0.fetch == fetch }), peers[i].ended(fetch),
      last >= peers[i].next, peers[i].next > server.log.compacted
    else { return }
    let end = min(last, server.log.last.index)
    send(server.log.slice(peers[i].next...end, bytes: bytes), to: i, &server)
    replicate(i, &server)
  }

  // MARK: Heartbeats

  /// Makes itself heard, and finds out what was lost on the way.
  mutating func heartbeat(_ i: Int, _ server: inout ServerState) {
    switch peers[i].state {
    case .probing, .replicating: sendHeartbeat(i, &server)
    case .shipping(var delivery):
      delivery.retryIfStuck(server.options)
      peers[i].advance(delivery)
      sendHeartbeat(i, &server)
      replicate(i, &server)
    }
  }

  /// An AppendEntries without entries: in front of what comes next, so that a gap shows.
  mutating func sendHeartbeat(_ i: Int, _ server: inout ServerState) {
    // A follower without the front of the log is asked for nothing.
    let previous = server.log.position(at: peers[i].next - 1) ?? LogPosition()
    let request = AppendRequest(
      previous: previous, commit: server.log.commit, session: peers[i].session,
      contact: peers[i].contact, acknowledged: peers[i].acknowledged, round: reads.round)
    if case .replicating = peers[i].state { peers[i].sentCommit = server.log.commit }
    server.send(.append(request), to: peers[i].id)
  }

  // MARK: What is committed

  /// Tells followers of a commit index that no message with entries has told them.
  mutating func broadcastCommit(_ server: inout ServerState) {
    commitDeadline = nil
    for i in peers.indices where lacksCommit(i, server) { sendHeartbeat(i, &server) }
  }

  /// The same, of one whose users wait for what is committed now.
  mutating func broadcastCommit(to id: NodeID, _ server: inout ServerState) {
    if let i = position(of: id), lacksCommit(i, server) { sendHeartbeat(i, &server) }
  }

  /// Under load the next entries tell it: a message of its own would wake each follower once more for each commit, and
  /// this leader for each answer.
  mutating func tellCommitSoon(_ server: inout ServerState) {
    let delay = min(server.options.commitDelay, server.options.heartbeatInterval)
    guard delay > .zero else { return broadcastCommit(&server) }
    guard commitDeadline == nil, peers.indices.contains(where: { lacksCommit($0, server) }) else {
      return
    }
    commitDeadline = server.now + delay
  }

  private func lacksCommit(_ i: Int, _ server: borrowing ServerState) -> Bool {
    peers[i].sentCommit < server.log.commit && peers[i].state == .replicating
  }

  // MARK: Answers

  /// - Returns: why this node leads no longer, if it does not.
  mutating func receive(
    _ reply: AppendReply, from id: NodeID, _ server: inout ServerState
  ) -> StepDownReason? {
    guard let i = position(of: id), reply.session.addedAt == peers[i].session.addedAt,
      let boot = reply.session.boot
    else { return nil }
    switch peers[i].meet(boot, last: server.log.last.index) {
    case .known: break
    case .new:
      // What it said is about a life that this leader had not met.
      peers[i].heard = server.now
      replicate(i, &server)
      return nil
    case .over: return nil
    case .twin:
      let violation = ProtocolViolation(
        .conflictingBoots, "two boots are active: the data directory was copied or restored")
      server.effects.append(.misbehaved(id, violation))
      return nil
    }
    peers[i].heard = server.now
    promised(i, reply, server)
    confirm(i, round: reply.round, &server)
    switch reply.result {
    case .matched(let index): return matched(i, index, &server)
    case .rejected(let previous, let hint): rejected(i, previous: previous, hint, &server)
    case .busy:
      guard case .shipping(var delivery) = peers[i].state else { break }
      delivery.beingInstalled()
      peers[i].advance(delivery)
    case .lacks(let index): lacks(i, index, &server)
    case .bootMismatch, .earlierTerm: break
    }
    return nil
  }

  private mutating func matched(
    _ i: Int, _ index: LogIndex, _ server: inout ServerState
  ) -> StepDownReason? {
    guard index <= server.log.last.index else {
      let violation = ProtocolViolation(
        .invalidReply, "entry \(index) acknowledged, but the log ends at \(server.log.last)")
      server.effects.append(.misbehaved(peers[i].id, violation))
      return nil
    }
    let id = peers[i].id
    let isNews = peers[i].matched(index, term: server.log.terms.term(at: index))
    switch peers[i].state {
    case .probing: peers[i].replicate()
    case .replicating: break
    case .shipping(let delivery):
      if index >= delivery.needless(behind: server.log.compacted) { peers[i].replicate() }
    }
    if isNews, let resignation = commit(&server) { return resignation }
    // A change of members that was committed just now may have taken it out.
    if let i = position(of: id) {
      replicate(i, &server)
      tellCommitSoon(&server)
    }
    continueTransfer(&server)
    return nil
  }

  private mutating func rejected(
    _ i: Int, previous: LogIndex, _ hint: LogPosition, _ server: inout ServerState
  ) {
    switch peers[i].state {
    case .shipping(let delivery):
      // Where it lacks what a segment follows the logs part further in front.
      guard !delivery.shipment.isSnapshot, previous == peers[i].next - 1 else { return }
    case .probing:
      // An answer to an earlier probe says nothing about this one.
      guard previous == peers[i].next - 1 else { return }
    case .replicating:
      guard previous > peers[i].match else { return }
    }
    let common = server.log.terms.lastPosition(
      upTo: min(hint.index, server.log.last.index), termAtMost: hint.term)
    peers[i].probe(from: min(previous, common.index + 1))
    replicate(i, &server)
  }

  /// Of what it has acknowledged something is gone, which it has not applied and the log has forgotten.
  private mutating func lacks(_ i: Int, _ index: LogIndex, _ server: inout ServerState) {
    guard let snapshot = server.log.snapshot, snapshot.position.index >= index else { return }
    if case .shipping(let delivery) = peers[i].state, delivery.shipment.isSnapshot { return }
    peers[i].ship(.snapshot(snapshot))
    replicate(i, &server)
  }

  /// A follower is there, though what it says takes its time to arrive.
  mutating func hears(_ id: NodeID, _ server: borrowing ServerState) {
    if let i = position(of: id) { peers[i].heard = server.now }
  }

  mutating func unreachable(_ id: NodeID) {
    guard let i = position(of: id) else { return }
    switch peers[i].state {
    case .probing: break
    case .replicating: peers[i].probe(from: peers[i].match + 1)
    case .shipping(var delivery):
      delivery.interrupted()
      peers[i].advance(delivery)
    }
  }
}
