// What a disk has lost of the log, others still have: they are asked, and the segment is made anew.
//
// What must always hold: an entry is taken from another member only if its index and term are those that this log has
// there (Log Matching, Raft section 5.3); until a damaged segment is replaced nobody is given what it lacks; what the
// others have in snapshots alone goes only if this node has a whole one, too.

import LogBuffers
package import LogFormat
import LogRecovery
import LogStorage
import Raft

extension Node {
  /// An entry could not be read. What is the matter with it a look at its segment shows: the log may have let go of it, or
  /// have put another file in its place, while it was read.
  mutating func unreadable(_ index: LogIndex, isVital: Bool) {
    guard let segment = engine.segment(with: index) else { return }
    healer.doubt(segment, wanted: isVital ? index : nil)
    if isVital, isAlone, isKnownToLack(index) { endWithout(index) }
  }

  /// True for an entry that was looked for, and that a damaged file does not have any more.
  package func isKnownToLack(_ index: LogIndex) -> Bool {
    healer.doubts.contains { $0.lacks(index) }
  }

  private mutating func endWithout(_ index: LogIndex) {
    let file = engine.segment(with: index)?.fileName ?? ""
    step(
      .stop(
        .damaged(
          "entry \(index) cannot be read from \(file), and there is no other member that may have it"
        )))
  }

  /// Has all of the log read, one segment after the other, and the newest snapshot.
  mutating func scrub() {
    healer.wake()
    for segment in engine.manifest.segments { healer.doubt(segment) }
    lookAtSnapshot()
  }

  /// True while something is looked at, or mended. What nobody can help with now is tried again later, and does not count.
  package var isHealing: Bool { watch.isBusy || healer.doubts.contains { !$0.wasTried } }

  /// True for the only member of a group.
  package var isAlone: Bool { others.isEmpty }

  /// Those that may have what this one lacks, and may lack what this one has. A leader that leaves the group leads on until its
  /// going is committed, and may need an entry back for just that.
  private var others: [NodeID] {
    let members = core.status.configuration.configuration.members.map(\.id).filter { $0 != id }
    guard let leader = core.leaderHint, leader != id, !members.contains(leader) else {
      return members
    }
    return members + [leader]
  }

  /// Goes on with whatever is in doubt.
  mutating func heal() {
    guard core.roleKind != .halted else { return }
    watchSnapshot()
    healer.takeTurn(of: engine.manifest.segments, at: now)
    guard !healer.doubts.isEmpty else { return }
    dismissOthers()
    guard let doubt = healer.current else { return begin() }
    switch doubt.work {
    case .resting, .waiting, .reading, .making, .readingBack: break
    case .searching(let search): if search.deadline <= now { ask(search) }
    case .replacing:
      if let look = engine.secondLook {
        healer.advance(to: .readingBack)
        effects.append(.examine(doubt.segment, look))
      } else if !engine.isReplacing {
        // It could not be written, or the log has changed since.
        rest()
      }
    }
  }

  /// Segments that hold nothing of the log are nobody's concern: others have their place, or they were compacted.
  private mutating func dismissOthers() {
    let manifest = engine.manifest
    let concerns = Set(manifest.segments.filter(manifest.needs).map(\.uid))
    while let i = healer.doubts.firstIndex(where: { !concerns.contains($0.segment) }) {
      dismiss(i)
    }
  }

  private mutating func dismiss(_ i: Int) {
    let doubt = healer.dismiss(i)
    switch doubt.work {
    case .replacing, .readingBack: engine.discard()
    default: break
    }
    if doubt.lacking != nil { report(.healed(file: doubt.file)) }
  }

  /// Looks at the first one that can be read now. One that was left waits for its footer.
  private mutating func begin() {
    for (i, doubt) in healer.doubts.enumerated() {
      if case .resting(let until) = doubt.work, until > now { continue }
      guard let examination = engine.examination(of: doubt.segment) else {
        healer.hold(i, at: now)
        continue
      }
      healer.begin(with: i)
      effects.append(.examine(doubt.segment, examination))
      return
    }
  }

  private mutating func rest() {
    healer.rest(at: now)
    begin()
  }

  mutating func examined(_ uid: UID, _ result: Result<SegmentHealth, LogError>) {
    guard let doubt = healer.current, doubt.segment == uid else { return }
    switch (doubt.work, result) {
    case (.reading, .success(.damaged(let fault, let lacking))):
      tell(fault.description, lacking)
      if uid == engine.active.record.uid {
        // It is looked at again once the log has left it.
        engine.leaveActive()
        healer.advance(to: .waiting(until: nil))
      } else {
        seek(lacking)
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

  private mutating func tell(_ fault: String, _ lacking: [ClosedRange<LogIndex>]) {
    guard let doubt = healer.recordCorruption(missing: lacking) else { return }
    report(.damaged(file: doubt.file, fault, lacking: lacking))
  }

  // MARK: Asking

  /// Looks for what is lacking. Where nobody else can have it, this node goes on as long as it does not need it.
  private mutating func seek(_ lacking: [ClosedRange<LogIndex>]) {
    guard isAlone, !lacking.isEmpty else { return ask(RepairFetch(lacking: lacking)) }
    if let doubt = healer.current, let wanted = doubt.wanted, doubt.lacks(wanted) {
      return endWithout(wanted)
    }
    rest()
  }

  /// There is no connection to whom was asked.
  mutating func lookUpNotSent() {
    if case .searching(let search)? = healer.current?.work { ask(search) }
  }

  /// Asks the next one who may have what is lacking, and has the segment made anew once nothing is.
  private mutating func ask(_ search: RepairFetch) {
    var search = search
    while let range = search.lacking.first, let known = tail.batches(holding: range) {
      for batch in known { search.add(batch.cut(to: range)) }
    }
    guard let range = search.lacking.first else { return make(with: search.found) }
    // The log has let go of it meanwhile, and needs less.
    guard range.lowerBound >= engine.firstIndex else { return rest() }
    guard let doubt = healer.current, let peer = search.next(of: others) else {
      return nobodyHas(range, search)
    }
    search.ask(peer, until: now + doubt.patience)
    healer.advance(to: .searching(search))
    send(.lookUp(RepairRequest(first: range.lowerBound, last: range.upperBound)), to: peer)
  }

  private mutating func make(with spares: [StoredBatch]) {
    guard let doubt = healer.current,
      let examination = engine.remaking(doubt.segment, with: spares)
    else { return rest() }
    healer.advance(to: .making)
    effects.append(.examine(doubt.segment, examination))
  }

  private mutating func nobodyHas(_ range: ClosedRange<LogIndex>, _ search: RepairFetch) {
    if let compacted = search.compactions.values.min() {
      let last = min(compacted, range.upperBound)
      if applied >= last { letGo(through: last) } else { needSnapshot(for: range, search) }
    } else if core.roleKind == .leader, range.lowerBound > commitIndex,
      isMajority(search.denials)
    {
      // As long as this node leads, nothing more is committed; the others can go on without it.
      return step(
        .stop(
          .damaged(
            "entries from \(range.lowerBound) on are damaged here, and no majority has them")))
    }
    rest()
  }

  private func isMajority(_ members: Set<NodeID>) -> Bool {
    let quorum = core.status.configuration.configuration.quorum
    return quorum.result { members.contains($0) ? true : nil } == .won
  }

  /// Entries that the others have in snapshots alone are in the state that they have led to, here as there: the log need
  /// not have them either, not even behind the snapshot before the newest.
  private mutating func letGo(through last: LogIndex) {
    guard let newest = snapshots.newest, newest.position.index >= last else {
      if !snapshots.isTaking { effects.append(.capture) }
      return
    }
    if healer.assured == newest.uid { step(.compact(through: last)) } else { lookAtSnapshot() }
  }

  /// Entries that this node has not applied yet, and that are in snapshots alone: it takes the leader's, as if it had never
  /// had them. If it leads itself, somebody else has to.
  private mutating func needSnapshot(for range: ClosedRange<LogIndex>, _ search: RepairFetch) {
    let index = max(range.lowerBound, applied + 1)
    guard index <= commitIndex else { return }
    let leads = core.roleKind == .leader
    guard leads || core.leaderHint.flatMap({ search.compactions[$0] }) ?? 0 >= index else { return }
    step(.lacks(index))
    // Nobody took over; who has not answered may still have it.
    guard leads, core.roleKind == .leader, search.compactions.count == others.count else { return }
    step(
      .stop(
        .damaged(
          "entry \(index) is damaged here and not applied yet, and no other voter is there to lead, and to send a snapshot"
        )))
  }

  mutating func receive(_ reply: RepairReply, _ batches: [Batch], from peer: NodeID) {
    guard case .searching(var search)? = healer.current?.work, search.asked.contains(peer),
      let range = search.lacking.first, range.lowerBound == reply.first
    else { return }
    var next = range.lowerBound
    for batch in batches where next <= range.upperBound {
      guard let found = engine.terms.entries(of: batch, from: next, through: range.upperBound)
      else { break }
      search.add(found, from: peer)
      next = found.indices.upperBound + 1
    }
    let isLast = search.asked.last == peer
    if next == range.lowerBound { search.deny(peer, compacted: reply.compacted) }
    healer.advance(to: .searching(search))
    // Another one was asked in the meantime, and may still answer.
    if next > range.lowerBound || isLast { ask(search) }
  }

  // MARK: Answering

  /// Another member's disk has lost entries.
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
    let whole = checked { () throws(FormatError) in
      var whole: [Batch] = []
      for batch in batches { whole.append(try batch.whole()) }
      return whole
    }
    guard let whole else { return }
    let reply = RepairReply(first: first, compacted: engine.firstIndex - 1)
    send(.lookUpReply(reply), whole, to: peer)
  }

  /// Says something that is no part of the protocol; in a term that this node will not forget, like all that it says.
  private mutating func send(_ message: Message, _ batches: [Batch] = [], to peer: NodeID) {
    let envelope = Envelope(from: id, to: peer, term: durableState.term, message)
    effects.append(.send(Packet(envelope, batches: batches)))
  }

  /// Bytes of entries in an answer.
  private static var lookUpBytesMax: Int { 1 << 20 }
}
