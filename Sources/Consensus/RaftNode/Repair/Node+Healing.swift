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
//   has an intact snapshot that covers them.
extension Node {
  /// Queues a scrub of the segment that contains an unreadable entry.
  ///
  /// A failed read does not prove corruption. The segment may have been compacted or replaced
  /// during the read.
  mutating func unreadable(_ index: LogIndex, isVital: Bool) {
    guard let segment = engine.segment(with: index) else { return }
    healer.doubt(segment, wanted: isVital ? index : nil)
    if isVital, isAlone, isKnownToLack(index) { endWithout(index) }
  }

  /// Whether a scrub has found the entry to be corrupt and it has not been repaired yet.
  package func isKnownToLack(_ index: LogIndex) -> Bool {
    healer.doubts.contains { $0.lacks(index) }
  }

  private mutating func endWithout(_ index: LogIndex) {
    let file = engine.segment(with: index)?.fileName ?? ""
    step(
      .stop(
        .damaged(
          "entry \(index) cannot be read from \(file), and there is no peer to repair it from"
        )))
  }

  /// Scrubs every segment, one at a time, and the newest snapshot.
  mutating func scrub() {
    healer.wake()
    for segment in engine.manifest.segments { healer.doubt(segment) }
    lookAtSnapshot()
  }

  /// Whether a scrub or repair is in progress, excluding retries of repairs that have failed.
  package var isHealing: Bool { watch.isBusy || healer.doubts.contains { !$0.wasTried } }

  /// Whether this node has no peers.
  package var isAlone: Bool { others.isEmpty }

  /// The nodes with which this node exchanges repair requests.
  ///
  /// The leader is included even if it is no longer in the configuration. It stays leader until its
  /// removal commits, and may have to repair an entry in order to commit it.
  private var others: [NodeID] {
    let members = core.status.configuration.configuration.members.map(\.id).filter { $0 != id }
    guard let leader = core.leaderHint, leader != id, !members.contains(leader) else {
      return members
    }
    return members + [leader]
  }

  /// Starts the scrubs that are due and advances the current repair.
  mutating func heal() {
    guard core.roleKind != .halted else { return }
    watchSnapshot()
    healer.takeTurn(of: engine.manifest.segments, at: now)
    guard !healer.doubts.isEmpty else { return }
    dismissOthers()
    guard let suspect = healer.current else { return begin() }
    switch suspect.work {
    case .resting, .waiting, .reading, .making, .readingBack: break
    case .searching(let fetch): if fetch.deadline <= now { ask(fetch) }
    case .replacing:
      if let verification = engine.secondLook {
        healer.advance(to: .readingBack)
        effects.append(.examine(suspect.segment, verification))
      } else if !engine.isReplacing {
        // The replacement could not be written, or the log has changed since it was built.
        rest()
      }
    }
  }

  /// Removes the suspect segments that have been replaced or compacted.
  private mutating func dismissOthers() {
    let manifest = engine.manifest
    let needed = Set(manifest.segments.filter(manifest.needs).map(\.uid))
    while let i = healer.doubts.firstIndex(where: { !needed.contains($0.segment) }) {
      dismiss(i)
    }
  }

  private mutating func dismiss(_ i: Int) {
    let suspect = healer.dismiss(i)
    switch suspect.work {
    case .replacing, .readingBack: engine.discard()
    default: break
    }
    if suspect.lacking != nil { report(.healed(file: suspect.file)) }
  }

  /// Starts to scrub the first suspect segment that is ready.
  ///
  /// A segment is not ready during its backoff, or while it is waiting for a sync or its footer.
  private mutating func begin() {
    for (i, suspect) in healer.doubts.enumerated() {
      if case .resting(let until) = suspect.work, until > now { continue }
      guard let job = engine.examination(of: suspect.segment) else {
        healer.hold(i, at: now)
        continue
      }
      healer.begin(with: i)
      effects.append(.examine(suspect.segment, job))
      return
    }
  }

  /// Schedules a retry for the current segment and moves on to the next one.
  private mutating func rest() {
    healer.rest(at: now)
    begin()
  }

  mutating func examined(_ uid: UID, _ result: Result<SegmentHealth, LogError>) {
    guard let suspect = healer.current, suspect.segment == uid else { return }
    switch (suspect.work, result) {
    case (.reading, .success(.damaged(let fault, let missing))):
      tell(fault.description, missing)
      if uid == engine.active.record.uid {
        // The active segment cannot be rebuilt. Roll over to a new one, then scrub this one again.
        engine.leaveActive()
        healer.advance(to: .waiting(until: nil))
      } else {
        seek(missing)
      }
    case (.reading, .success), (.making, .success(.sound)): dismiss(0)
    case (.making, .success(.remade(let segment))):
      guard engine.write(segment, for: uid) else { return rest() }
      healer.advance(to: .replacing)
    case (.readingBack, .success(.sound)):
      engine.approve()
      healer.advance(to: .replacing)
    case (.readingBack, _):
      engine.discard()
      rest()
    case (.making, .success(.damaged)): rest()
    case (_, .failure(let error)):
      if !error.isTransient { tell("\(error)", []) }
      rest()
    default: break
    }
  }

  private mutating func tell(_ fault: String, _ missing: [ClosedRange<LogIndex>]) {
    guard let suspect = healer.recordCorruption(missing: missing) else { return }
    report(.damaged(file: suspect.file, fault, lacking: missing))
  }

  // MARK: Fetching entries from peers

  /// Starts to fetch the missing entries. A node without peers keeps running unless its state
  /// machine needs one of them.
  private mutating func seek(_ missing: [ClosedRange<LogIndex>]) {
    guard isAlone, !missing.isEmpty else { return ask(RepairFetch(lacking: missing)) }
    if let suspect = healer.current, let requiredIndex = suspect.wanted, suspect.lacks(requiredIndex) {
      return endWithout(requiredIndex)
    }
    rest()
  }

  /// Tries the next peer after a repair request could not be sent.
  mutating func lookUpNotSent() {
    if case .searching(let fetch)? = healer.current?.work { ask(fetch) }
  }

  /// Takes missing entries from the cache, or requests them from the next peer. Rebuilds the
  /// segment once all entries are available.
  private mutating func ask(_ fetch: RepairFetch) {
    var fetch = fetch
    while let range = fetch.lacking.first, let cached = tail.batches(holding: range) {
      for batch in cached { fetch.add(batch.cut(to: range)) }
    }
    guard let range = fetch.lacking.first else { return make(with: fetch.found) }
    // The start of the range has been compacted. The next scrub determines what is still missing.
    guard range.lowerBound >= engine.firstIndex else { return rest() }
    guard let suspect = healer.current, let peer = fetch.next(of: others) else {
      return nobodyHas(range, fetch)
    }
    fetch.ask(peer, until: now + suspect.patience)
    healer.advance(to: .searching(fetch))
    send(.lookUp(RepairRequest(first: range.lowerBound, last: range.upperBound)), to: peer)
  }

  private mutating func make(with batches: [StoredBatch]) {
    guard let suspect = healer.current,
      let job = engine.remaking(suspect.segment, with: batches)
    else { return rest() }
    healer.advance(to: .making)
    effects.append(.examine(suspect.segment, job))
  }

  /// Handles a range of corrupt entries that no peer has supplied.
  private mutating func nobodyHas(_ range: ClosedRange<LogIndex>, _ fetch: RepairFetch) {
    if let compacted = fetch.compactions.values.min() {
      let last = min(compacted, range.upperBound)
      if applied >= last { letGo(through: last) } else { needSnapshot(for: range, fetch) }
    } else if core.roleKind == .leader, range.lowerBound > commitIndex,
      isMajority(fetch.denials)
    {
      // This leader cannot replicate the entries, so it can never commit again. Halt so that the
      // other members can elect a new leader.
      return step(
        .stop(
          .damaged(
            "uncommitted entries from index \(range.lowerBound) are corrupt on this leader, and a "
              + "majority of the cluster does not have them")))
    }
    rest()
  }

  private func isMajority(_ members: Set<NodeID>) -> Bool {
    let quorum = core.status.configuration.configuration.quorum
    return quorum.result { members.contains($0) ? true : nil } == .won
  }

  /// Compacts corrupt entries that this node has applied and its peers have already compacted.
  ///
  /// This may make the fallback snapshot unusable, so it requires a verified snapshot that covers
  /// the entries. If there is none, this method starts to take or verify one, and a retry compacts.
  private mutating func letGo(through last: LogIndex) {
    guard let newest = snapshots.newest, newest.position.index >= last else {
      if !snapshots.isTaking { effects.append(.capture) }
      return
    }
    if healer.assured == newest.uid { step(.compact(through: last)) } else { lookAtSnapshot() }
  }

  /// Requests the leader's snapshot to replace corrupt entries that this node has not applied and
  /// its peers have already compacted.
  ///
  /// If this node is the leader, it must first hand over to another voter.
  private mutating func needSnapshot(for range: ClosedRange<LogIndex>, _ fetch: RepairFetch) {
    let index = max(range.lowerBound, applied + 1)
    guard index <= commitIndex else { return }
    let wasLeader = core.roleKind == .leader
    guard wasLeader || core.leaderHint.flatMap({ fetch.compactions[$0] }) ?? 0 >= index else { return }
    step(.lacks(index))
    // Halt if no voter can take over, unless a peer that has not replied may still have the entry.
    guard wasLeader, core.roleKind == .leader, fetch.compactions.count == others.count else { return }
    step(
      .stop(
        .damaged(
          "entry \(index) is corrupt and has not been applied, and no other voter is available to "
            + "become leader and send a snapshot"
        )))
  }

  mutating func receive(_ reply: RepairReply, _ batches: [Batch], from peer: NodeID) {
    guard case .searching(var fetch)? = healer.current?.work, fetch.asked.contains(peer),
      let range = fetch.lacking.first, range.lowerBound == reply.first
    else { return }
    var next = range.lowerBound
    for batch in batches where next <= range.upperBound {
      guard let matching = engine.terms.entries(of: batch, from: next, through: range.upperBound)
      else { break }
      fetch.add(matching, from: peer)
      next = matching.indices.upperBound + 1
    }
    let isLatestPeer = fetch.asked.last == peer
    if next == range.lowerBound { fetch.deny(peer, compacted: reply.compacted) }
    healer.advance(to: .searching(fetch))
    // After a late, empty reply from an earlier peer, keep waiting for the latest peer.
    if next > range.lowerBound || isLatestPeer { ask(fetch) }
  }

  // MARK: Serving repair requests

  /// Sends a peer the entries that it needs for a repair, or an empty reply if they are absent.
  mutating func answer(_ request: RepairRequest, to peer: NodeID) {
    guard others.contains(peer) else { return }
    let last = min(request.last, engine.writtenIndex)
    guard request.first >= engine.firstIndex, last >= request.first,
      let source = entries(from: request.first, through: last, bytesMax: Self.lookUpBytesMax)
    else { return answer(request.first, with: [], to: peer) }
    switch source {
    case .memory(let batches): answer(request.first, with: batches, to: peer)
    case .disk:
      guard let fetch = fetches.beginRepair(for: peer, from: request.first) else { return }
      effects.append(.fetch(fetch, source, bytesMax: Self.lookUpBytesMax))
    }
  }

  mutating func answer(_ first: LogIndex, with batches: [StoredBatch], to peer: NodeID) {
    let outgoing = checked { () throws(FormatError) in
      var result: [Batch] = []
      for batch in batches { result.append(try batch.whole()) }
      return result
    }
    guard let outgoing else { return }
    let reply = RepairReply(first: first, compacted: engine.firstIndex - 1)
    send(.lookUpReply(reply), outgoing, to: peer)
  }

  /// Sends a repair message, bypassing the core. Like every message, it must carry a durable term.
  private mutating func send(_ message: Message, _ batches: [Batch] = [], to peer: NodeID) {
    let envelope = Envelope(from: id, to: peer, term: durableState.term, message)
    effects.append(.send(Packet(envelope, batches: batches)))
  }

  /// The size limit for the entries in one repair reply, in bytes.
  private static var lookUpBytesMax: Int { 1 << 20 }
}
