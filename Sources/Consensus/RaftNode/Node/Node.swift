// Node: a member of a group with its log, as a value: the protocol's core joined to the log's engine.
// Events go in, effects come out; there is no I/O, no clock and no randomness of its own in it.
//
// What must always hold: entries reach the engine in the step in which the core takes them; a message that
// waits for a write leaves when the engine says that it is durable, and never if it failed; the state
// machine is told of nothing that is not committed and durable here.

package import LogBuffers
package import LogFormat
import LogIO
import LogStorage
package import Raft

/// One member of one group. The same value runs in production, under threads and sockets, and in the
/// simulator.
package struct Node: ~Copyable {
  private(set) var core: RaftCore
  var engine: LogEngine
  var tail: EntryCache
  var writes = DurabilityTracker()
  var snapshots: SnapshotStore
  var receiver = FileReceiver()
  var snapshotLane = SnapshotLane()
  var schedule: SnapshotSchedule
  /// Up to where the state machine has the log.
  package internal(set) var applied: LogIndex
  /// The last entry that this life of the node has found in its log.
  let foundIndex: LogIndex
  /// True once a sync has failed: the next one may succeed and mean nothing, so the log is not closed.
  var isInDoubt = false
  /// Set while the disk is full.
  var shortage: DiskFullState?
  /// What the core is told as soon as it is done with its step.
  var reactions: [Event] = []
  /// Segments that are smaller go entry by entry.
  let shippedBytesMin: Int
  var healer: SegmentScrubber
  var watch: SnapshotScrubber
  var fetches = PendingFetches()
  /// True from the request to close until the log is closed.
  private var isClosing = false
  /// What the engine has refused in this step.
  var refused: LogError?
  var random: SplitMix64
  var effects: [NodeEffect] = []
  private var coreEffects: [Effect] = []
  private(set) var now = Duration.zero

  /// The payload of an event. The core handles only metadata, so the bytes bypass it.
  enum Attachment {
    case none
    case entries(PayloadBatch)
    case packet(Packet)
    case fetched([StoredBatch])
    indirect case segment(VerifiedSegment)
  }

  init(
    core: consuming RaftCore, engine: consuming LogEngine, snapshots: SnapshotStore,
    options: NodeOptions, applied: LogIndex, seed: UInt64
  ) {
    let policy = options.snapshots ?? SnapshotPolicy()
    let behind = snapshots.newest?.position.index ?? 0
    schedule = SnapshotSchedule(
      policy.fitting(engine.options.bytesMax), grown: engine.bytes(behind: behind))
    tail = EntryCache(after: engine.lastIndex)
    foundIndex = engine.lastIndex
    self.core = core
    self.engine = engine
    self.snapshots = snapshots
    shippedBytesMin = options.shippedBytesMin
    healer = SegmentScrubber(cycle: options.scrubCycle, start: seed)
    watch = SnapshotScrubber(cycle: options.scrubCycle)
    self.applied = applied
    random = SplitMix64(seed: seed)
  }

  // MARK: How it stands

  package var id: NodeID { core.id }
  package var group: UID { engine.group }
  /// The name of its directory.
  package var incarnation: UID { engine.manifest.incarnation }
  package var status: Status { core.status }
  package var boot: Boot { engine.boot }
  /// The last lives of its directory, this one last.
  package var boots: [Boot] { engine.manifest.boots }
  /// When the next `NodeEvent.deadline` is due; nil for never.
  package var deadline: Duration? {
    var time = Duration.earlier(core.deadline, engine.deadline)
    time = .earlier(time, shortage?.retry)
    // A node that has halted heals nothing.
    if core.roleKind == .halted { return time }
    return .earlier(time, .earlier(healer.deadline, watch.deadline))
  }

  /// Entries from `index` through `last`: from memory, or where they lie on the disk. Nil for what the log does not
  /// hold any more.
  package func entries(
    from index: LogIndex, through last: LogIndex, bytesMax: Int
  ) -> EntrySource? {
    if let batches = tail.batches(from: index, through: last, bytesMax: bytesMax) {
      return .memory(batches)
    }
    return engine.place(of: index).map { .disk($0.ending(at: last)) }
  }

  // MARK: Stepping

  /// Takes an event, and says what to do about it.
  ///
  /// - Parameters:
  ///   - event: what has happened.
  ///   - now: a monotonic time, on any scale that begins at 0 or above.
  ///   - effects: what is to be done is added here.
  package mutating func step(
    _ event: consuming NodeEvent, at now: Duration, into effects: inout [NodeEffect]
  ) {
    self.now = max(self.now, now)
    swap(&self.effects, &effects)
    take(event)
    settle()
    swap(&self.effects, &effects)
  }

  private mutating func take(_ event: consuming NodeEvent) {
    switch event {
    case .received(let packet, let incarnation): receive(packet, from: incarnation)
    case .deadline:
      askAgainIfDue()
      if let deadline = core.deadline, deadline <= now { step(.deadline) }
    case .propose(let id, let payloads, let fence): propose(id, payloads, fence)
    case .read(let id): step(.read(id))
    case .changeMembers(let id, let change): step(.changeMembers(id, change))
    case .transfer(let id, let target): step(.transfer(id, to: target))
    case .finished(let job, let error): finished(job, error)
    case .fetched(let fetch, let result): fetched(fetch, result)
    case .unreadable(let index, let isVital): unreadable(index, isVital: isVital)
    case .examined(let uid, let result): examined(uid, result)
    case .scrub: scrub()
    case .applied(let index):
      applied = max(applied, index)
      step(.applied(index))
      takeSnapshotIfDue()
    case .captured(let index): captured(at: index)
    case .saved(let uid, let result): saved(uid, result)
    case .inspected(let uid, let result): inspected(uid, result)
    case .verified(let uid, let isSound): verified(uid, isSound: isSound)
    case .restored(let uid): restored(uid)
    case .fileGone(let uid): step(.fileGone(uid))
    case .notSent(let envelope):
      switch envelope.message {
      case .propose(let request): step(.notForwarded(request.proposal.id))
      case .lookUp: lookUpNotSent()
      default: break
      }
    case .wasHeard(let term):
      let stored = durableState.term
      if term > stored { step(.stop(.voteLost(heard: term, stored: stored))) }
    case .hears(let peer, let incarnation):
      if core.incarnation(of: peer) == incarnation { step(.hears(peer)) }
    case .unreachable(let peer): step(.unreachable(peer))
    case .stateMachineFailed(let fault): step(.stop(.stateMachine(fault)))
    case .close: close()
    }
  }

  /// Steps the core and executes its effects, which take their bytes from `attachment`.
  mutating func step(_ event: consuming Event, with attachment: Attachment = .none) {
    var effects: [Effect] = []
    swap(&effects, &coreEffects)
    core.step(event, at: now, into: &effects)
    for effect in effects { execute(effect, with: attachment) }
    effects.removeAll(keepingCapacity: true)
    swap(&effects, &coreEffects)
  }

  /// Looks at what has come about on the disk, and gives its lanes more to do.
  private mutating func settle() {
    heal()
    var job = engine.nextJob(.writer, now: now)
    // Looking for a job may have failed a request, or done one.
    while react() || pollStorage() { job = job ?? engine.nextJob(.writer, now: now) }
    if let job { effects.append(.execute(.writer, job)) }
    if let job = engine.nextJob(.background, now: now) {
      effects.append(.execute(.background, job))
    }
    if let job = snapshotLane.nextJob() { effects.append(.execute(.snapshots, job)) }
    // One that stops while it is being closed is as closed as it gets.
    if isClosing, engine.isClosed || engine.poison != nil || isInDoubt {
      isClosing = false
      effects.append(.closed)
    }
    // What a truncation on its way takes back is not durable for the core any more, and stays here.
    tail.trim(before: min(core.tailFirstIndex, core.durableIndex + 1))
  }

  /// Tells the core what came of its last steps.
  ///
  /// - Returns: true if there was anything.
  private mutating func react() -> Bool {
    guard !reactions.isEmpty else { return false }
    step(reactions.removeFirst())
    return true
  }

  /// Takes no further part, and closes the log once all is written that was asked for.
  private mutating func close() {
    step(.stop(.closed))
    shortage = nil
    guard !isInDoubt else { return effects.append(.closed) }
    do throws(LogError) {
      _ = try engine.close()
      isClosing = true
    } catch {
      effects.append(.closed)
    }
  }

  /// Takes a message. What another directory than the group's says is heard, for it may be right where
  /// this node lags behind; but what it answers does not count (`isAnswer`): a wiped disk never votes twice.
  private mutating func receive(_ packet: Packet, from incarnation: UID) {
    let peer = packet.envelope.from
    if packet.envelope.message.isAnswer, let known = core.incarnation(of: peer),
      known != incarnation
    {
      report(.stranger(peer, incarnation))
      return
    }
    switch packet.envelope.message {
    case .lookUp(let request): answer(request, to: peer)
    case .lookUpReply(let reply): receive(reply, packet.batches, from: peer)
    default:
      step(.received(packet.envelope), with: .packet(packet))
      if case .chunkReply(let reply) = packet.envelope.message { wasDeclined(reply) }
    }
  }

  /// Why no log takes these entries together; nil if one may.
  package static func refusal(of payloads: [Bytes], entryBytesMax: Int) -> RejectionReason? {
    if payloads.isEmpty { return .malformed }
    if let large = payloads.first(where: { $0.count > entryBytesMax }) {
      return .tooLarge(bytes: large.count, limit: entryBytesMax)
    }
    // All of them are one batch, and on the way to the leader one message.
    guard payloads.count <= Layout.batchEntriesMax else {
      return .tooMany(entries: payloads.count, limit: Layout.batchEntriesMax)
    }
    let bytes = PayloadBatch(payloads, kind: .data).bytes
    return bytes > Layout.entryBytesMax ? .tooLarge(bytes: bytes, limit: Layout.entryBytesMax) : nil
  }

  private mutating func propose(
    _ id: RequestID, _ payloads: [Bytes], _ fence: Term?
  ) {
    let entries = PayloadBatch(payloads, kind: .data)
    if let refusal = Self.refusal(of: payloads, entryBytesMax: engine.options.entryBytesMax) {
      effects.append(.resolve(id, .rejected(refusal)))
      return
    }
    step(
      .propose(Proposal(id: id, count: payloads.count, bytes: entries.bytes, fence: fence)),
      with: .entries(entries))
  }

  private mutating func fetched(_ fetch: FetchID, _ result: Result<[StoredBatch], LogError>) {
    guard let reading = fetches.finish(fetch) else { return }
    if case .failure(let error) = result, !error.isTransient {
      unreadable(reading.first, isVital: false)
    }
    let batches = (try? result.get()) ?? []
    if let peer = reading.peer {
      // Whoever cannot read it now has not said that it does not have it.
      return batches.isEmpty ? () : answer(reading.first, with: batches, to: peer)
    }
    // Of what it does not get it looks for the rest elsewhere, or asks again with the next answer of that follower.
    step(
      .fetched(
        fetch, last: batches.last?.indices.upperBound ?? 0,
        bytes: batches.reduce(0) { $0 + $1.batch.bytes.count }),
      with: .fetched(batches))
  }
}

extension Node {
  package var term: Term { core.term }
  package var roleKind: RoleKind { core.roleKind }
  /// Set while the node may have forgotten something that it acknowledged.
  package var mark: LossRecord? { core.mark }
  package var commitIndex: LogIndex { core.commitIndex }
  package var lastPosition: LogPosition { core.lastPosition }
  package var firstIndex: LogIndex { engine.firstIndex }
  /// The last entry of the newest snapshot that is kept; nil if there is none.
  package var snapshotIndex: LogIndex? { snapshots.newest?.position.index }
  /// The storage failure that left the state of the disk unknown, if there was one.
  package var diskFault: HaltReason? {
    if let poison = engine.poison { return .storage(poison.message) }
    return isInDoubt ? .storage("a sync of a snapshot failed") : nil
  }
  /// True once the log has taken much of the room that it may, or all that there is.
  package var isLowOnSpace: Bool {
    shortage != nil || engine.options.bytesMax.map { engine.diskBytes > $0 / 4 * 3 } ?? false
  }
  /// True while the state machine's own state is on its way to the disk.
  package var isTakingSnapshot: Bool { snapshots.isTaking }
  /// True if this node belongs to the group, and is not only about to.
  package var isActiveMember: Bool { core.isActiveMember }
  /// The directory that the configuration in force has under this id; nil if it has none.
  package func incarnation(of id: NodeID) -> UID? { core.incarnation(of: id) }
  /// Where the configuration in force stands.
  package var configurationIndex: LogIndex { core.configurationIndex }
  /// The last entry that is on the disk, and that no truncation on its way there takes back, nor a
  /// snapshot in whose place the log is beginning anew.
  package var durableIndex: LogIndex { min(core.durableIndex, engine.lastIndex) }
  /// Term and vote as they are on the disk.
  package var durableState: HardState { engine.hardState }
  /// The mark as it is on the disk.
  package var durableMark: LossRecord? { engine.mark }
  /// The terms of all entries of the protocol's log.
  package var logTerms: TermTable { core.terms }
  /// The terms of all entries that the disk has, or is about to.
  package var terms: TermTable { engine.terms }
}

extension Message {
  /// True for what only a member's own directory can say: what a quorum is counted of, and that a proposal was not taken,
  /// for it may have been before the member was wiped. Who leads knows what it has committed, whether or not this node has
  /// heard yet that it is a member.
  fileprivate var isAnswer: Bool {
    switch self {
    case .proposeReply(let reply): if case .done = reply.outcome { false } else { true }
    case .preVoteReply, .voteReply, .appendReply, .chunkReply, .lookUpReply: true
    case .preVote, .vote, .append, .chunk, .timeoutNow, .read, .readReply, .propose, .lookUp:
      false
    }
  }
}
