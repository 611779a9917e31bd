package import LogFormat
package import Raft

/// Runs a `RaftCore` with a minimal in-memory log, disk and state machine.
///
/// The node handles effects in order, within the step that produced them. Writes stay pending until
/// the caller completes them, and a message that depends on a write is held until then. After a
/// crash, the core is rebuilt from the contents of `disk`.
package final class CoreNode {
  package let id: NodeID
  let incarnation: UID
  let options: RaftOptions
  private let seed: UInt64
  /// The last request ID. It survives crashes so that IDs are unique across boots.
  private var lastRequest: UInt64 = 0

  private var core: RaftCore
  /// The index of the first entry in the core's cached tail.
  package var tailFirstIndex: LogIndex { core.tailFirstIndex }
  /// Whether the node is running.
  package private(set) var isUp = true
  /// The node's current boot.
  package var boot: Boot { disk.boot }

  /// The durable log and term just before the last injected data loss.
  private var stateBeforeLoss: (log: CoreLog, term: Term)?

  // Volatile state, which a crash discards.
  private(set) var log = CoreLog()
  private(set) var state = CoreState()
  private var pendingWrites: [(id: WriteID, change: DiskWrite)] = []
  private var held: [(after: WriteID, packet: CorePacket)] = []
  private var incomingSnapshot: CoreState?
  private var pendingInstall: (info: SnapshotInfo, state: CoreState)?
  /// The entries of the segment being received.
  private var incomingRecords: [CoreRecord] = []
  /// A fully received segment that awaits verification.
  private var unverifiedSegment: (info: SegmentInfo, records: [CoreRecord])?
  /// The entries of each segment offered to a follower.
  private var outgoingSegments: [UID: [CoreRecord]] = [:]
  /// The pending log reads. Each holds a copy of the entries from the time the read started.
  private var fetches:
    [(id: FetchID, after: LogIndex, records: [CoreRecord], allowsSegment: Bool)] = []
  /// The result of the fetch that completes in the current step.
  private var fetched: (after: LogIndex, records: [CoreRecord])?
  private var unavailableFiles: [UID] = []
  private var commit: LogIndex = 0

  /// The persistent state, which survives a crash.
  struct Disk {
    var hardState = HardState()
    var log = CoreLog()
    var base: ConfigurationEntry
    var snapshot: (info: SnapshotInfo, state: CoreState)?
    var lossRecord: LossRecord?
    var boot = Boot(counter: 0, random: 0)
  }

  enum DiskWrite {
    case append(from: LogIndex, [CoreRecord])
    case save(HardState)
  }

  private(set) var disk: Disk

  /// The unresolved requests of the current boot.
  private(set) var pendingRequests: Set<RequestID> = []
  /// The results of completed requests other than reads.
  package private(set) var outcomes: [RequestID: RequestOutcome] = [:]
  package private(set) var reads: [RequestID: ReadOutcome] = [:]
  /// The violations detected on this node, oldest first.
  package private(set) var violations: [Violation] = []
  /// The terms in which this node became leader.
  package private(set) var termsLed: [Term] = []
  /// Called with the event and the effects of each step.
  var observer: ((Event, [Effect]) -> Void)?
  /// The effects of the last step.
  package private(set) var effects: [Effect] = []

  package enum Violation: Hashable, Sendable, CustomStringConvertible {
    /// A peer sent a message that violates the protocol.
    case protocolViolation(NodeID, ProtocolViolation)
    case halted(HaltReason)
    /// The core produced an effect that a correct core never produces, even with faulty peers.
    case invalidEffect(String)

    package var description: String {
      switch self {
      case .protocolViolation(let peer, let message):
        "protocol violation by node \(peer): \(message)"
      case .halted(let reason): "halted: \(reason)"
      case .invalidEffect(let message): message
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
  package var hasWrites: Bool { isUp && !pendingWrites.isEmpty }
  package var hasInstall: Bool { isUp && (pendingInstall != nil || unverifiedSegment != nil) }
  package var hasFetch: Bool { isUp && !(fetches.isEmpty && unavailableFiles.isEmpty) }
  package var hasUnapplied: Bool { isUp && commit > state.applied }

  func record(at index: LogIndex) -> CoreRecord? { log[index] }

  /// Returns a request ID that is unique on this node.
  package func newRequest() -> RequestID {
    lastRequest += 1
    let id = RequestID(rawValue: lastRequest)
    // A node that is down never resolves the request.
    if isUp { pendingRequests.insert(id) }
    return id
  }

  // MARK: Stepping

  /// Passes an event to the core and executes the resulting effects.
  ///
  /// - Returns: The messages that are ready to send.
  package func step(
    _ event: Event, with packet: CorePacket? = nil, at now: Duration
  ) -> [CorePacket] {
    guard isUp else { return [] }
    effects.removeAll(keepingCapacity: true)
    core.step(event, at: now, into: &effects)
    observer?(event, effects)
    var outgoing: [CorePacket] = []
    for effect in effects { execute(effect, packet, &outgoing) }
    return outgoing
  }

  private func execute(
    _ effect: Effect, _ packet: CorePacket?, _ outgoing: inout [CorePacket]
  ) {
    switch effect {
    case .append(let write, let append): self.append(write, append, packet)
    case .save(let write, let hardState): pendingWrites.append((write, .save(hardState)))
    case .send(let envelope, let write):
      guard let packet = makePacket(for: envelope) else { return }
      if let write {
        held.append((write, packet))
      } else {
        checkDurability(of: envelope)
        outgoing.append(packet)
      }
    case .fetch(let fetch, _, let after, _, let allowsSegment):
      let first = Int(after - log.base.index)
      fetches.append((fetch, after, Array(log.records[first...]), allowsSegment))
    case .apply(let index): commit = index
    case .resolve(let id, let outcome):
      pendingRequests.remove(id)
      if outcomes.updateValue(outcome, forKey: id) != nil {
        recordViolation("\(id) was resolved twice")
      }
    case .readReady(let id, let index): finish(read: id, .ready(index))
    case .readFailed(let id, let reason): finish(read: id, .failed(reason))
    case .storeChunk:
      incomingSnapshot = packet?.state
      incomingRecords = packet?.records ?? []
    case .verifySegment(let info): unverifiedSegment = (info, incomingRecords)
    case .installSnapshot(let info):
      guard let incomingSnapshot else {
        return recordViolation("cannot install a snapshot that was not received")
      }
      pendingInstall = (info, incomingSnapshot)
    case .compact(let index):
      log.compact(through: index)
      // Pending writes affect only later entries, so the disk can be compacted immediately.
      disk.base = configuration(upTo: index, in: disk)
      disk.log.compact(through: index)
    case .roleChanged(let role, let term, _): if role == .leader { termsLed.append(term) }
    case .steppedDown, .followerLostEntries: break
    case .truncate(let write, let index):
      log.replace(from: index + 1, with: [])
      pendingWrites.append((write, .append(from: index + 1, [])))
    case .saveLossRecord(let lossRecord): disk.lossRecord = lossRecord
    case .protocolViolation(let peer, let message):
      violations.append(.protocolViolation(peer, message))
    case .halt(let reason): violations.append(.halted(reason))
    }
  }

  private func recordViolation(_ message: String) { violations.append(.invalidEffect(message)) }

  private func finish(read id: RequestID, _ outcome: ReadOutcome) {
    pendingRequests.remove(id)
    if reads.updateValue(outcome, forKey: id) != nil {
      recordViolation("read \(id) was resolved twice")
    }
  }

  private func append(_ write: WriteID, _ append: Append, _ packet: CorePacket?) {
    let slice = append.entries
    let term = slice.lastPosition.term
    var records: [CoreRecord] = []
    for index in slice.indices {
      let offset = Int(index - slice.first)
      switch append.origin {
      case .proposal(let id):
        records.append(CoreRecord(term: term, entry: .proposal(self.id, id, offset)))
      case .forwarded(let node, let id):
        records.append(CoreRecord(term: term, entry: .proposal(node, id, offset)))
      case .noop: records.append(CoreRecord(term: term, entry: .noop))
      case .configuration(let configuration):
        records.append(CoreRecord(term: term, entry: .configuration(configuration)))
      case .received:
        guard let packet, case .append(let request) = packet.envelope.message,
          let sent = request.entries, sent.indices.contains(index)
        else { return recordViolation("appended entries are missing from the received message") }
        records.append(packet.records[Int(index - sent.first)])
      case .segment: records.append(incomingRecords[offset])
      }
    }
    if append.truncates != (slice.first <= log.last) {
      recordViolation("Append.truncates is incorrect")
    }
    log.replace(from: slice.first, with: records)
    pendingWrites.append((write, .append(from: slice.first, records)))
  }

  /// Attaches the payload to an outgoing message. Returns `nil` if the file to send no longer
  /// exists.
  private func makePacket(for envelope: Envelope) -> CorePacket? {
    var packet = CorePacket(envelope: envelope)
    switch envelope.message {
    case .append(let request):
      guard let entries = request.entries else { break }
      for index in entries.indices {
        // Entries before the cached tail come from the fetch, even if the log has changed since.
        let record =
          entries.first < core.tailFirstIndex
          ? fetched.map { $0.records[Int(index - $0.after) - 1] } : log[index]
        guard let record else {
          recordViolation("entry \(index) was sent but is neither cached nor fetched")
          break
        }
        packet.records.append(record)
      }
    case .chunk(let chunk):
      let uid = chunk.file.uid
      if let records = outgoingSegments[uid] {
        packet.records = records
      } else if let snapshot = disk.snapshot, snapshot.info.uid == uid {
        packet.state = snapshot.state
      } else {
        // A newer snapshot has replaced the requested snapshot.
        unavailableFiles.append(uid)
        return nil
      }
    default: break
    }
    return packet
  }

  /// Checks that the term, vote or entries that a message reports are durable (Raft sections 5.1 to
  /// 5.3).
  private func checkDurability(of envelope: Envelope) {
    if envelope.term > disk.hardState.term {
      recordViolation("a message was sent before its term was durable")
    }
    switch envelope.message {
    case .voteReply(let reply) where reply.isGranted:
      if disk.hardState != HardState(term: reply.term, vote: envelope.to) {
        recordViolation("a vote was sent before it was durable")
      }
    case .appendReply(let reply):
      if case .matched(let index) = reply.result, index > disk.log.last {
        recordViolation("entry \(index) was acknowledged before it was durable")
      }
    default: break
    }
  }

  // MARK: Disk

  /// Makes the oldest `count` pending writes durable. Returns the messages to send.
  package func completeWrites(_ count: Int = .max, at now: Duration) -> [CorePacket] {
    guard isUp, !pendingWrites.isEmpty else { return [] }
    var outgoing: [CorePacket] = []
    var lastCompleted = WriteID(rawValue: 0)
    for (id, change) in pendingWrites.prefix(count) {
      switch change {
      case .append(let first, let records):
        guard first > disk.log.base.index, first <= disk.log.last + 1 else {
          recordViolation(
            "\(id) appends at \(first), outside the log \(disk.log.base)...\(disk.log.last)")
          return []
        }
        disk.log.replace(from: first, with: records)
      case .save(let hardState): disk.hardState = hardState
      }
      lastCompleted = id
      release(id, &outgoing)
    }
    pendingWrites.removeFirst(min(count, pendingWrites.count))
    return outgoing + step(.durable(lastCompleted), at: now)
  }

  /// Releases the messages that were waiting for `write` to become durable.
  private func release(_ write: WriteID, _ outgoing: inout [CorePacket]) {
    held.removeAll { after, packet in
      guard after <= write else { return false }
      checkDurability(of: packet.envelope)
      outgoing.append(packet)
      return true
    }
  }

  /// Completes the pending segment verification or snapshot installation.
  package func completeInstall(at now: Duration) -> [CorePacket] {
    if isUp, let (info, records) = unverifiedSegment.take() {
      return completeVerification(info, records, at: now)
    }
    guard isUp, let (info, state) = pendingInstall else { return [] }
    // Disk operations complete in order, so finish earlier log writes first.
    let outgoing = completeWrites(at: now)
    pendingInstall = nil
    disk.snapshot = (info, state)
    disk.base = info.configuration
    disk.log.reset(at: info.position)
    log.reset(at: info.position)
    self.state = state
    commit = info.position.index
    return outgoing + step(.snapshotInstalled(info.uid), at: now)
  }

  /// Fails the pending segment verification or snapshot installation.
  package func failInstall(at now: Duration) -> [CorePacket] {
    guard let uid = unverifiedSegment.take()?.info.uid ?? pendingInstall.take()?.info.uid else {
      return []
    }
    return step(.fileTransferFailed(uid), at: now)
  }

  /// Reports to the core that a received segment is valid.
  private func completeVerification(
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
    incomingRecords = records
    return step(.segmentVerified(info.uid, slice!), at: now)
  }

  /// Completes the oldest fetch with up to `count` entries. If a file to send was unavailable,
  /// reports that instead.
  package func completeFetch(_ count: Int, at now: Duration) -> [CorePacket] {
    guard isUp else { return [] }
    if let uid = unavailableFiles.popLast() { return step(.fileUnavailable(uid), at: now) }
    guard !fetches.isEmpty else { return [] }
    let (id, after, records, allowsSegment) = fetches.removeFirst()
    let count = min(count, records.count)
    guard count > 0 else { return [] }
    // Sometimes pretend that the entries form a sealed segment.
    if allowsSegment, count % 2 == 0, let term = log.term(at: after) {
      let sent = Array(records.prefix(count))
      let last = LogPosition(term: sent.last!.term, index: after + LogIndex(count))
      let uid = UID(high: id.rawValue, low: disk.boot.counter << 32 | self.id)
      outgoingSegments[uid] = sent
      let info = SegmentInfo(
        uid: uid, previous: LogPosition(term: term, index: after), last: last, bytes: count * 300,
        digest: 0)
      return step(.segmentAvailable(id, info), at: now)
    }
    fetched = (after, Array(records.prefix(count)))
    defer { fetched = nil }
    return step(.fetched(id, last: after + LogIndex(count), bytes: count * 100), at: now)
  }

  // MARK: State machine

  /// Applies up to `count` committed entries and calls `onApply` with the state after each entry.
  ///
  /// - Returns: The messages to send.
  package func apply(
    _ count: Int = .max, at now: Duration, _ onApply: (CoreState) -> Void = { _ in }
  ) -> [CorePacket] {
    guard hasUnapplied else { return [] }
    var remaining = count
    while remaining > 0, state.applied < commit {
      guard let record = log[state.applied + 1] else {
        recordViolation("committed entry \(state.applied + 1) is missing from the log")
        return []
      }
      state.apply(record, at: state.applied + 1)
      onApply(state)
      remaining -= 1
    }
    return step(.applied(state.applied), at: now)
  }

  /// Takes a snapshot at the applied index and compacts the log, keeping `entriesKept` applied
  /// entries.
  ///
  /// Does nothing if the node is down or is installing a snapshot, if it has applied nothing since
  /// its last snapshot, or if the applied index is not yet in its durable log.
  package func takeSnapshot(
    bytes: Int, entriesKept: UInt64, at now: Duration, using random: inout SplitMix64
  ) -> [CorePacket] {
    guard isUp, pendingInstall == nil, state.applied > disk.snapshot?.info.position.index ?? 0,
      let term = disk.log.term(at: state.applied)
    else { return [] }
    let info = SnapshotInfo(
      position: LogPosition(term: term, index: state.applied),
      configuration: configuration(upTo: state.applied, in: disk), uid: UID(using: &random),
      bytes: bytes)
    disk.snapshot = (info, state)
    let index = state.applied - min(state.applied, entriesKept)
    return step(.snapshotTaken(info, compactThrough: index), at: now)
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

  /// Stops the node and discards its pending work.
  package func crash() {
    isUp = false
    pendingRequests = []
    pendingWrites = []
    held = []
    incomingSnapshot = nil
    pendingInstall = nil
    incomingRecords = []
    unverifiedSegment = nil
    outgoingSegments = [:]
    fetches = []
    unavailableFiles = []
  }

  /// Deletes up to `count` entries from the end of a stopped node's durable log and saves a loss
  /// record.
  ///
  /// If `recordsLastPosition` is `true`, the loss record includes the last position before the
  /// loss.
  func loseTail(_ count: Int, recordsLastPosition: Bool) {
    precondition(!isUp && disk.lossRecord == nil)
    let last = LogPosition(term: disk.log.term(at: disk.log.last)!, index: disk.log.last)
    // Keep the entries that the snapshot covers.
    let kept = max(disk.log.base.index, disk.snapshot?.info.position.index ?? 0)
    stateBeforeLoss = (disk.log, disk.hardState.term)
    disk.log.records.removeLast(min(count, Int(disk.log.last - min(kept, disk.log.last))))
    disk.lossRecord = LossRecord(
      term: disk.hardState.term, upperBound: recordsLastPosition ? last : nil)
  }

  /// Returns whether a leader of `leaderTerm` may count this node's copy of an entry toward a
  /// quorum.
  ///
  /// The copy counts if the entry is on disk or was compacted. An entry that `loseTail` deleted
  /// also counts if the node had reached `leaderTerm` before the loss, because the node may have
  /// acknowledged the entry to that leader.
  func countsTowardQuorum(_ index: LogIndex, term: Term, leaderTerm: Term) -> Bool {
    func containsEntry(_ log: CoreLog) -> Bool {
      index <= log.base.index || log.term(at: index) == term
    }
    if containsEntry(disk.log) { return true }
    guard let stateBeforeLoss, leaderTerm <= stateBeforeLoss.term else { return false }
    return containsEntry(stateBeforeLoss.log)
  }

  /// Replaces a stopped node's persistent state. The new log has one synthetic entry for each
  /// element of `terms`.
  package func replaceState(terms: [Term], hardState: HardState, lossRecord: LossRecord? = nil) {
    precondition(!isUp, "the node must be stopped before its state is replaced")
    disk.log = CoreLog()
    disk.log.records = terms.enumerated().map { .scripted($1, at: LogIndex($0) + 1) }
    disk.hardState = hardState
    disk.lossRecord = lossRecord
  }

  /// The term of each entry in the log, in index order.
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
        configurations: configurations(in: log), applied: state.applied, lossRecord: disk.lossRecord
      ),
      options: options, seed: seed ^ disk.boot.counter, at: now)
    if let reason = core.status.halt { violations.append(.halted(reason)) }
  }
}
