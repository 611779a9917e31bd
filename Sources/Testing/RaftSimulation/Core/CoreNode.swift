// CoreNode: one `RaftCore`, with as little around it as it can run on: a log of what its entries mean, a
// disk that remembers exactly what was synced, and a state machine that is a chain of hashes.
//
// What must always hold: effects are carried out in order, in the step that they come from; a message
// that names a write leaves after it; a crash leaves what is on the disk, and nothing else.

package import LogFormat
package import Raft

/// What an entry is, where payloads do not matter.
package enum CoreEntry: Hashable, Sendable {
  /// One of the entries of a proposal: whose, which, and which of them.
  case proposal(NodeID, RequestID, Int)
  case noop
  case configuration(Configuration)
}

package struct CoreRecord: Hashable, Sendable {
  package var term: Term
  package var entry: CoreEntry

  /// An entry that a script makes: the same one wherever term and index are the same.
  package static func scripted(_ term: Term, at index: LogIndex) -> CoreRecord {
    CoreRecord(term: term, entry: .proposal(0, RequestID(rawValue: index), 0))
  }
}

/// The state machine: everything that it applied, as one number.
package struct CoreState: Hashable, Sendable {
  package var applied: LogIndex
  package var chain: UInt64

  package init(applied: LogIndex = 0, chain: UInt64 = 0) {
    self.applied = applied
    self.chain = chain
  }

  mutating func apply(_ record: CoreRecord, at index: LogIndex) {
    precondition(index == applied + 1, "applied out of order")
    applied = index
    var mixed = SplitMix64(seed: chain ^ record.fingerprint ^ index)
    chain = mixed.next()
  }
}

/// A message with what its carrier attaches to it.
package struct CorePacket: Sendable {
  package var envelope: Envelope
  /// The entries of an AppendEntries, or of the segment of which this is a chunk.
  package var records: [CoreRecord] = []
  /// What the snapshot holds of which this is a chunk.
  package var state: CoreState?

  package init(envelope: Envelope) { self.envelope = envelope }

  /// A message from a script, with scripted entries.
  package init(scripted envelope: Envelope) {
    self.envelope = envelope
    if case .chunk(let chunk) = envelope.message, case .segment(let info) = chunk.shipment {
      records = Self.scripted(info)
    }
    guard case .append(let request) = envelope.message, let entries = request.entries else {
      return
    }
    for index in entries.indices {
      let run = entries.runs.last { $0.firstIndex <= index }!
      var record = CoreRecord.scripted(run.term, at: index)
      if let entry = entries.configurations.first(where: { $0.index == index }) {
        record.entry = .configuration(entry.configuration)
      }
      records.append(record)
    }
  }
}

extension CorePacket {
  /// The entries of a segment from a script: all but the last are of the term before them.
  private static func scripted(_ info: SegmentInfo) -> [CoreRecord] {
    guard info.last.index > info.previous.index, info.last.index < 1000 else { return [] }
    return (info.previous.index + 1...info.last.index).map { index in
      let term = index == info.last.index ? info.last.term : max(info.previous.term, 1)
      return .scripted(min(term, info.last.term), at: index)
    }
  }
}

/// A log: what it holds behind the entries that it has forgotten.
struct CoreLog {
  var base = LogPosition()
  var records: [CoreRecord] = []

  var last: LogIndex { base.index + LogIndex(records.count) }

  subscript(index: LogIndex) -> CoreRecord? {
    index > base.index && index <= last ? records[Int(index - base.index) - 1] : nil
  }

  mutating func replace(from first: LogIndex, with more: [CoreRecord]) {
    precondition(first > base.index && first <= last + 1, "a gap in a log")
    records.removeLast(Int(last - (first - 1)))
    records += more
  }

  mutating func compact(through index: LogIndex) {
    guard index > base.index else { return }
    let term = self[index]!.term
    records.removeFirst(Int(index - base.index))
    base = LogPosition(term: term, index: index)
  }

  /// Begins behind `position`; what follows an equal entry stays.
  mutating func restart(at position: LogPosition) {
    if self[position.index]?.term == position.term {
      compact(through: position.index)
    } else if base.index < position.index {
      base = position
      records = []
    }
  }

  func term(at index: LogIndex) -> Term? {
    index == base.index ? base.term : self[index]?.term
  }
}

package final class CoreNode {
  package let id: NodeID
  let incarnation: UID
  let options: RaftOptions
  private let seed: UInt64
  /// Makes ids of requests that are this node's, in all its lives.
  private var lastRequest: UInt64 = 0

  private var core: RaftCore
  /// The first entry that is in memory.
  package var tailFirstIndex: LogIndex { core.tailFirstIndex }
  /// False between a crash and the next start.
  package private(set) var isUp = true
  /// This life of the node.
  package var boot: Boot { disk.boot }

  /// What its disk had before it lost something, and the term of that time.
  private var forgotten: (log: CoreLog, term: Term)?

  // What a crash takes.
  private(set) var log = CoreLog()
  private(set) var state = CoreState()
  private var writes: [(id: WriteID, change: Change)] = []
  private var held: [(after: WriteID, parcel: CorePacket)] = []
  private var received: CoreState?
  private var install: (info: SnapshotInfo, state: CoreState)?
  /// Entries of the segment that is being received, and that segment once it is whole.
  private var arriving: [CoreRecord] = []
  private var inspection: (info: SegmentInfo, records: [CoreRecord])?
  /// What is sent as segments.
  private var sealed: [UID: [CoreRecord]] = [:]
  /// Reads of older entries, with what they were when they began, and whether a segment would do.
  private var fetches: [(id: FetchID, after: LogIndex, records: [CoreRecord], orSegment: Bool)] =
    []
  /// What the fetch that ends in this step has read.
  private var fetched: (after: LogIndex, records: [CoreRecord])?
  private var gone: [UID] = []
  private var commit: LogIndex = 0

  // What stays.
  struct Disk {
    var hardState = HardState()
    var log = CoreLog()
    var base: ConfigurationEntry
    var snapshot: (info: SnapshotInfo, state: CoreState)?
    var mark: LossRecord?
    var boot = Boot(counter: 0, random: 0)
  }

  enum Change {
    case append(from: LogIndex, [CoreRecord])
    case save(HardState)
  }

  private(set) var disk: Disk

  /// Requests of this life that have no answer yet.
  private(set) var openRequests: Set<RequestID> = []
  /// What became of what was asked of this node.
  package private(set) var outcomes: [RequestID: RequestOutcome] = [:]
  package private(set) var reads: [RequestID: ReadOutcome] = [:]
  /// What no correct group does, in the order in which it was seen.
  package private(set) var findings: [Finding] = []
  /// The terms that this node came to lead.
  package private(set) var termsLed: [Term] = []
  /// Is told of every step.
  var observer: ((Event, [Effect]) -> Void)?
  /// Effects of the last step.
  package private(set) var effects: [Effect] = []

  package enum Finding: Hashable, Sendable, CustomStringConvertible {
    /// A peer said what no correct node says.
    case misbehaved(NodeID, ProtocolViolation)
    case halted(HaltReason)
    /// An effect that cannot be right, whatever anybody said.
    case broken(String)

    package var description: String {
      switch self {
      case .misbehaved(let peer, let what): "node \(peer) misbehaved: \(what)"
      case .halted(let reason): "halted: \(reason)"
      case .broken(let what): what
      }
    }
  }

  package enum ReadOutcome: Hashable, Sendable {
    case ready(LogIndex)
    case failed(RejectionReason)
  }

  package init(
    _ member: Member, base: ConfigurationEntry, options: RaftOptions, seed: UInt64,
    at now: Duration
  ) {
    id = member.id
    incarnation = member.incarnation
    self.options = options
    self.seed = seed
    disk = Disk(base: base)
    disk.boot = Boot(counter: 1, random: seed)
    core = RaftCore(
      RecoveredState(
        id: member.id, incarnation: member.incarnation, boot: disk.boot, base: base),
      options: options, seed: seed, at: now)
  }

  package var status: Status { core.status }
  package var deadline: Duration? { isUp ? core.deadline : nil }
  package var hasWrites: Bool { isUp && !writes.isEmpty }
  package var hasInstall: Bool { isUp && (install != nil || inspection != nil) }
  package var hasFetch: Bool { isUp && !(fetches.isEmpty && gone.isEmpty) }
  package var hasUnapplied: Bool { isUp && commit > state.applied }

  func record(at index: LogIndex) -> CoreRecord? { log[index] }

  /// A name for a request, which nothing else has.
  package func newRequest() -> RequestID {
    lastRequest += 1
    let id = RequestID(rawValue: lastRequest)
    // Nobody answers for a node that is down.
    if isUp { openRequests.insert(id) }
    return id
  }

  // MARK: Stepping

  /// Takes an event, and carries out what follows.
  ///
  /// - Returns: messages that leave now.
  package func step(
    _ event: Event, with parcel: CorePacket? = nil, at now: Duration
  ) -> [CorePacket] {
    guard isUp else { return [] }
    effects.removeAll(keepingCapacity: true)
    core.step(event, at: now, into: &effects)
    observer?(event, effects)
    var leaving: [CorePacket] = []
    for effect in effects { execute(effect, parcel, &leaving) }
    return leaving
  }

  private func execute(
    _ effect: Effect, _ parcel: CorePacket?, _ leaving: inout [CorePacket]
  ) {
    switch effect {
    case .append(let write, let append): self.append(write, append, parcel)
    case .save(let write, let hardState): writes.append((write, .save(hardState)))
    case .send(let envelope, let write):
      guard let parcel = attached(to: envelope) else { return }
      if let write {
        held.append((write, parcel))
      } else {
        check(leaving: envelope)
        leaving.append(parcel)
      }
    case .fetch(let fetch, _, let after, _, let orSegment):
      let first = Int(after - log.base.index)
      fetches.append((fetch, after, Array(log.records[first...]), orSegment))
    case .apply(let index): commit = index
    case .resolve(let id, let outcome):
      openRequests.remove(id)
      if outcomes.updateValue(outcome, forKey: id) != nil { find("\(id) was resolved twice") }
    case .readReady(let id, let index): finish(read: id, .ready(index))
    case .readFailed(let id, let refusal): finish(read: id, .failed(refusal))
    case .store:
      received = parcel?.state
      arriving = parcel?.records ?? []
    case .inspect(let info): inspection = (info, arriving)
    case .install(let info):
      guard let received else { return find("a snapshot without its content") }
      install = (info, received)
    case .compact(let index):
      log.compact(through: index)
      // What is being written lies behind it.
      disk.base = configuration(upTo: index, in: disk)
      disk.log.compact(through: index)
    case .role(let role, let term, _): if role == .leader { termsLed.append(term) }
    case .resigned: break
    case .mark(let mark): disk.mark = mark
    case .misbehaved(let peer, let what): findings.append(.misbehaved(peer, what))
    case .halt(let reason): findings.append(.halted(reason))
    }
  }

  private func find(_ what: String) { findings.append(.broken(what)) }

  private func finish(read id: RequestID, _ outcome: ReadOutcome) {
    openRequests.remove(id)
    if reads.updateValue(outcome, forKey: id) != nil { find("read \(id) was answered twice") }
  }

  private func append(_ write: WriteID, _ append: Append, _ parcel: CorePacket?) {
    let slice = append.entries
    var records: [CoreRecord] = []
    for index in slice.indices {
      let offset = Int(index - slice.first)
      switch append.origin {
      case .proposal(let id):
        records.append(
          CoreRecord(term: slice.lastPosition.term, entry: .proposal(self.id, id, offset)))
      case .forwarded(let node, let id):
        records.append(
          CoreRecord(term: slice.lastPosition.term, entry: .proposal(node, id, offset)))
      case .noop: records.append(CoreRecord(term: slice.lastPosition.term, entry: .noop))
      case .configuration(let configuration):
        records.append(
          CoreRecord(term: slice.lastPosition.term, entry: .configuration(configuration)))
      case .received:
        guard let parcel, case .append(let request) = parcel.envelope.message,
          let sent = request.entries, sent.indices.contains(index)
        else { return find("entries that no message brought") }
        records.append(parcel.records[Int(index - sent.first)])
      case .segment: records.append(arriving[offset])
      }
    }
    if append.truncates != (slice.first <= log.last) { find("a truncation was not said") }
    log.replace(from: slice.first, with: records)
    writes.append((write, .append(from: slice.first, records)))
  }

  /// - Returns: nil if what has to be attached is not there any more.
  private func attached(to envelope: Envelope) -> CorePacket? {
    var parcel = CorePacket(envelope: envelope)
    switch envelope.message {
    case .append(let request):
      guard let entries = request.entries else { break }
      for index in entries.indices {
        // What is not in memory was read, and may be what it was then.
        let record =
          entries.first < core.tailFirstIndex
          ? fetched.map { $0.records[Int(index - $0.after) - 1] } : log[index]
        guard let record else {
          find("entry \(index) is sent, and is not at hand")
          break
        }
        parcel.records.append(record)
      }
    case .chunk(let chunk):
      let uid = chunk.shipment.uid
      if let records = sealed[uid] {
        parcel.records = records
      } else if let snapshot = disk.snapshot, snapshot.info.uid == uid {
        parcel.state = snapshot.state
      } else {
        // A newer one took its place on the disk.
        gone.append(uid)
        return nil
      }
    default: break
    }
    return parcel
  }

  /// Nothing is said that a crash could make untrue (Raft section 5.1 to 5.3).
  private func check(leaving envelope: Envelope) {
    if envelope.term > disk.hardState.term { find("a message left before its term was durable") }
    switch envelope.message {
    case .voteReply(let reply) where reply.isGranted:
      if disk.hardState != HardState(term: reply.term, vote: envelope.to) {
        find("a vote left before it was durable")
      }
    case .appendReply(let reply):
      if case .matched(let index) = reply.result, index > disk.log.last {
        find("entry \(index) was acknowledged before it was durable")
      }
    default: break
    }
  }

  // MARK: Disk

  /// The oldest `count` writes are done.
  package func completeWrites(_ count: Int = .max, at now: Duration) -> [CorePacket] {
    guard isUp, !writes.isEmpty else { return [] }
    var leaving: [CorePacket] = []
    var done = WriteID(rawValue: 0)
    for (id, change) in writes.prefix(count) {
      switch change {
      case .append(let first, let records):
        guard first > disk.log.base.index, first <= disk.log.last + 1 else {
          find("\(id) writes entry \(first) to \(disk.log.base)...\(disk.log.last)")
          return []
        }
        disk.log.replace(from: first, with: records)
      case .save(let hardState): disk.hardState = hardState
      }
      done = id
      release(id, &leaving)
    }
    writes.removeFirst(min(count, writes.count))
    return leaving + step(.durable(done), at: now)
  }

  /// What waited for a write leaves, and is true now.
  private func release(_ write: WriteID, _ leaving: inout [CorePacket]) {
    held.removeAll { after, parcel in
      guard after <= write else { return false }
      check(leaving: parcel.envelope)
      leaving.append(parcel)
      return true
    }
  }

  /// What is being received is on the disk and in the state machine.
  package func completeInstall(at now: Duration) -> [CorePacket] {
    if isUp, let (info, records) = inspection.take() { return inspected(info, records, at: now) }
    guard isUp, let (info, state) = install else { return [] }
    // The log that it takes the place of is written first: one queue leads to the disk.
    let leaving = completeWrites(at: now)
    install = nil
    disk.snapshot = (info, state)
    disk.base = info.configuration
    disk.log.restart(at: info.position)
    log.restart(at: info.position)
    self.state = state
    commit = info.position.index
    return leaving + step(.installed(info.uid), at: now)
  }

  /// What is being received turns out not to be what it should.
  package func failInstall(at now: Duration) -> [CorePacket] {
    guard let uid = inspection.take()?.info.uid ?? install.take()?.info.uid else { return [] }
    return step(.shipmentFailed(uid), at: now)
  }

  /// A segment that was received is whole.
  private func inspected(
    _ info: SegmentInfo, _ records: [CoreRecord], at now: Duration
  ) -> [CorePacket] {
    let first = info.previous.index + 1
    var runs = TermRuns()
    var configurations: [ConfigurationEntry] = []
    for (i, record) in records.enumerated() {
      let index = first + LogIndex(i)
      if runs.last?.term != record.term {
        runs.append(TermRun(firstIndex: index, term: record.term))
      }
      guard case .configuration(let configuration) = record.entry else { continue }
      configurations.append(ConfigurationEntry(index: index, configuration: configuration))
    }
    let slice = LogSlice(
      first...info.last.index, runs: runs, bytes: info.bytes, configurations: configurations)
    arriving = records
    return step(.arrived(info.uid, slice!), at: now)
  }

  /// Entries that were asked for are there, up to `count` of them; or it is seen that a snapshot is not.
  package func completeFetch(_ count: Int, at now: Duration) -> [CorePacket] {
    guard isUp else { return [] }
    if let uid = gone.popLast() { return step(.fileGone(uid), at: now) }
    guard !fetches.isEmpty else { return [] }
    let (id, after, records, orSegment) = fetches.removeFirst()
    let count = min(count, records.count)
    guard count > 0 else { return [] }
    // Now and then a segment ends there.
    if orSegment, count % 2 == 0, let term = log.term(at: after) {
      let sent = Array(records.prefix(count))
      let last = LogPosition(term: sent.last!.term, index: after + LogIndex(count))
      let uid = UID(high: id.rawValue, low: disk.boot.counter << 32 | self.id)
      sealed[uid] = sent
      let info = SegmentInfo(
        uid: uid, previous: LogPosition(term: term, index: after), last: last, bytes: count * 300,
        digest: 0)
      return step(.offered(id, info), at: now)
    }
    fetched = (after, Array(records.prefix(count)))
    defer { fetched = nil }
    return step(.fetched(id, last: after + LogIndex(count), bytes: count * 100), at: now)
  }

  // MARK: State machine

  /// Applies up to `count` committed entries.
  ///
  /// - Returns: messages that leave, and the states that were passed.
  package func apply(
    _ count: Int = .max, at now: Duration, _ passed: (CoreState) -> Void = { _ in }
  ) -> [CorePacket] {
    guard hasUnapplied else { return [] }
    var left = count
    while left > 0, state.applied < commit {
      guard let record = log[state.applied + 1] else {
        find("entry \(state.applied + 1) is committed, and is not in the log")
        return []
      }
      state.apply(record, at: state.applied + 1)
      passed(state)
      left -= 1
    }
    return step(.applied(state.applied), at: now)
  }

  /// Takes a snapshot of what is applied; `kept` entries stay behind it.
  package func takeSnapshot(
    bytes: Int, kept: UInt64, at now: Duration, using random: inout SplitMix64
  ) -> [CorePacket] {
    guard isUp, install == nil, state.applied > disk.snapshot?.info.position.index ?? 0,
      let term = disk.log.term(at: state.applied)
    else { return [] }
    let info = SnapshotInfo(
      position: LogPosition(term: term, index: state.applied),
      configuration: configuration(upTo: state.applied, in: disk), uid: UID(using: &random),
      bytes: bytes)
    disk.snapshot = (info, state)
    let index = state.applied - min(state.applied, kept)
    return step(.tookSnapshot(info, compact: index), at: now)
  }

  private func configuration(upTo index: LogIndex, in disk: Disk) -> ConfigurationEntry {
    configurations(in: disk.log).last { $0.index <= index } ?? disk.base
  }

  private func configurations(in log: CoreLog) -> [ConfigurationEntry] {
    log.records.enumerated().compactMap { offset, record in
      guard case .configuration(let configuration) = record.entry else { return nil }
      return ConfigurationEntry(
        index: log.base.index + LogIndex(offset) + 1, configuration: configuration)
    }
  }

  // MARK: Crashes

  /// What is not on the disk is gone.
  package func crash() {
    isUp = false
    openRequests = []
    writes = []
    held = []
    received = nil
    install = nil
    arriving = []
    inspection = nil
    sealed = [:]
    fetches = []
    gone = []
  }

  /// The disk of a node that is down loses its last entries, and says so.
  ///
  /// - Parameter isKnown: it also says which was the last that it may have held.
  func forget(_ count: Int, isKnown: Bool) {
    precondition(!isUp && disk.mark == nil)
    let last = LogPosition(term: disk.log.term(at: disk.log.last)!, index: disk.log.last)
    // What a snapshot holds is not lost with the log.
    let kept = max(disk.log.base.index, disk.snapshot?.info.position.index ?? 0)
    forgotten = (disk.log, disk.hardState.term)
    disk.log.records.removeLast(min(count, Int(disk.log.last - min(kept, disk.log.last))))
    disk.mark = LossRecord(term: disk.hardState.term, mayHaveHeld: isKnown ? last : nil)
  }

  /// True if an entry is on its disk, or was there before it was lost: then only leaders of that time can
  /// have counted it.
  func held(_ index: LogIndex, of term: Term, before leaderTerm: Term) -> Bool {
    func holds(_ log: CoreLog) -> Bool { index <= log.base.index || log.term(at: index) == term }
    if holds(disk.log) { return true }
    guard let forgotten, leaderTerm <= forgotten.term else { return false }
    return holds(forgotten.log)
  }

  /// Gives a node that is down another past: scripted entries of these terms.
  package func rewrite(terms: [Term], hardState: HardState, mark: LossRecord? = nil) {
    precondition(!isUp, "a node that is up has the past that it has")
    disk.log = CoreLog()
    disk.log.records = terms.enumerated().map { .scripted($1, at: LogIndex($0) + 1) }
    disk.hardState = hardState
    disk.mark = mark
  }

  /// The terms of the entries in the log, from the first one that it has.
  package var terms: [Term] { log.records.map(\.term) }

  package func start(at now: Duration) {
    precondition(!isUp)
    isUp = true
    disk.boot.counter += 1
    log = disk.log
    state = disk.snapshot?.state ?? CoreState()
    commit = state.applied
    var terms = TermTable(firstIndex: log.base.index + 1, previousTerm: log.base.term)
    for record in log.records { terms.append(through: terms.lastIndex + 1, term: record.term) }
    core = RaftCore(
      RecoveredState(
        id: id, incarnation: incarnation, boot: disk.boot, hardState: disk.hardState,
        terms: terms, snapshot: disk.snapshot?.info, base: disk.base,
        configurations: configurations(in: log), applied: state.applied, mark: disk.mark),
      options: options, seed: seed ^ disk.boot.counter, at: now)
    if let reason = core.status.halt { findings.append(.halted(reason)) }
  }
}

extension CoreRecord {
  /// A number that two different records hardly share.
  var fingerprint: UInt64 {
    var mixed = SplitMix64(seed: term)
    switch entry {
    case .noop: return mixed.next()
    case .proposal(let node, let id, let i):
      var inner = SplitMix64(seed: mixed.next() ^ node << 48 ^ id.rawValue << 16 ^ UInt64(i))
      return inner.next()
    case .configuration(let configuration):
      var sum = mixed.next()
      for member in configuration.members {
        var inner = SplitMix64(seed: sum ^ member.id << 8 ^ UInt64(member.suffrage.rawValue))
        sum = inner.next()
      }
      return sum
    }
  }
}
