import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft

// Executes the effects of the Raft core. The core handles only metadata, so this extension adds the
// payloads to its appends and messages.
extension Node {
  mutating func execute(_ effect: Effect, with attachment: Attachment) {
    switch effect {
    case .append(let write, let append): self.append(write, append, with: attachment)
    case .save(let write, let state):
      request { (engine) throws(LogError) in try engine.save(state) }.map {
        writes.begin(write, $0)
      }
    case .send(let envelope, let write): send(envelope, after: write, with: attachment)
    case .fetch(let fetch, _, let after, let bytesMax, let allowsSegment):
      self.fetch(fetch, after, bytesMax, orSegment: allowsSegment)
    case .apply(let index): effects.append(.apply(through: index))
    case .resolve(let id, let outcome): effects.append(.resolve(id, outcome))
    case .readReady(let id, let index): effects.append(.readReady(id, at: index))
    case .readFailed(let id, let reason): effects.append(.readFailed(id, reason))
    case .store(let chunk): store(chunk, with: attachment)
    case .install(let info): receiver.stageSnapshot(info, on: &snapshotLane)
    case .inspect(let info):
      receiver.stageSegment(IncomingSegment(info, group: group), on: &snapshotLane)
    case .compact(let index):
      request { (engine) throws(LogError) in try engine.compact(through: index) }
      snapshots.removeObsolete(logStart: index + 1, on: &snapshotLane)
    case .role(let role, let term, let leader): effects.append(.role(role, term, leader: leader))
    case .resigned(let reason): report(.resigned(reason))
    case .mark(let record):
      request { (engine) throws(LogError) in try engine.save(mark: record) }
    case .misbehaved(let peer, let violation): effects.append(.misbehaved(peer, violation))
    case .halt(let reason):
      writes.giveUp()
      receiver.dropReply()
      effects.append(.halt(reason))
    }
  }

  mutating func report(_ report: NodeReport) { effects.append(.report(report)) }

  /// Submits a request to the engine and returns its ticket, or `nil` if the engine rejects it.
  ///
  /// The core has already validated the request, so a rejection is treated as a storage failure.
  /// For example, a poisoned log rejects every request.
  @discardableResult
  mutating func request(
    _ body: (inout LogEngine) throws(LogError) -> Ticket
  ) -> Ticket? {
    do throws(LogError) {
      return try body(&engine)
    } catch {
      refused = refused ?? error
      return nil
    }
  }

  // MARK: Entries

  private mutating func append(_ write: WriteID, _ append: Append, with attachment: Attachment) {
    if case .segment = append.origin { return adopt(write, append, with: attachment) }
    let slice = append.entries
    if append.truncates {
      tail.truncate(after: slice.first - 1)
      if !isWaitingForSpace {
        request { (engine) throws(LogError) in try engine.truncate(after: slice.first - 1) }
      }
    }
    var lastTicket: Ticket?
    for stored in batches(of: append, with: attachment) {
      // While the disk is full, only cache the batch. `retryWritesIfDue` submits it later.
      guard !isWaitingForSpace else {
        tail.append(stored)
        continue
      }
      schedule.appended(batch: stored.batch.bytes.count)
      lastTicket = request { (engine) throws(LogError) in
        try engine.append(stored.batch, from: stored.indices.lowerBound)
      }
      guard lastTicket != nil else { return }
      tail.append(stored)
    }
    if lastTicket != nil || isWaitingForSpace { writes.begin(write, lastTicket) }
  }

  var isWaitingForSpace: Bool { shortage?.isWaiting ?? false }

  /// Returns the batches that contain the entries of `append`, limited to those entries.
  private mutating func batches(
    of append: Append, with attachment: Attachment
  ) -> [StoredBatch] {
    let slice = append.entries
    switch (append.origin, attachment) {
    case (.proposal, .entries(let entries)): return [encoded(entries, slice)]
    case (.forwarded, .packet(let packet)):
      // The batch was validated on arrival. Re-encode it now that its index and term are known.
      let entries = checked { () throws(FormatError) in try PayloadBatch(packet.batches[0]) }
      return entries.map { [encoded($0, slice)] } ?? []
    case (.noop, _): return [encoded(PayloadBatch([Bytes()], kind: .noop), slice)]
    case (.configuration(let configuration), _):
      return [encoded(PayloadBatch([configuration.encoded], kind: .configuration), slice)]
    case (.received, .packet(let packet)):
      return checked { () throws(FormatError) in
        var accepted: [StoredBatch] = []
        for batch in packet.batches where batch.header.indices.overlaps(slice.indices) {
          let stored = StoredBatch(batch, slice.indices.clamped(to: batch.header.indices))
          accepted.append(StoredBatch(try stored.whole(), stored.indices))
        }
        return accepted
      } ?? []
    default: preconditionFailure("the current event does not carry the entries to append")
    }
  }

  /// Runs `body`, which decodes batches that have already been validated.
  ///
  /// A decoding error can only mean memory corruption. In that case the result is `nil`, and the
  /// node halts as it does after a storage failure.
  mutating func checked<T>(_ body: () throws(FormatError) -> T) -> T? {
    do throws(FormatError) {
      return try body()
    } catch {
      refused =
        refused
        ?? LogError(
          .damaged,
          "a validated batch was corrupted in memory (\(error.message)); test this host's memory")
      return nil
    }
  }

  private func encoded(_ entries: PayloadBatch, _ slice: LogSlice) -> StoredBatch {
    let batch = entries.encoded(
      at: slice.first, term: slice.lastPosition.term, group: group, engine.options.compression)
    return StoredBatch(batch, batch.header.indices)
  }

  // MARK: Messages

  private mutating func send(
    _ envelope: Envelope, after write: WriteID?, with attachment: Attachment
  ) {
    // The node is about to halt, and the entries of this step may not have been appended.
    guard refused == nil else { return }
    let effect: NodeEffect
    switch envelope.message {
    case .append(let request):
      guard let batches = request.entries.map({ attached($0.indices, with: attachment) }) ?? []
      else { return }
      effect = .send(Packet(envelope, batches: batches))
    case .propose:
      guard case .entries(let entries) = attachment else {
        preconditionFailure("the current event does not carry the proposal to forward")
      }
      let batch = entries.encoded(at: 1, term: 0, group: group, engine.options.compression)
      effect = .send(Packet(envelope, batches: [batch]))
    case .chunk(let chunk):
      guard let file = fileName(of: chunk.shipment) else {
        reactions.append(.fileGone(chunk.shipment.uid))
        return
      }
      effect = .sendChunk(envelope, of: file)
    case .chunkReply(let reply) where reply.received != nil && snapshotLane.hasUnwrittenChunks:
      receiver.holdReply(envelope, after: write)
      return
    default: effect = .send(Packet(envelope))
    }
    emit(effect, after: write)
  }

  private mutating func emit(_ effect: NodeEffect, after write: WriteID?) {
    if let write, writes.hold(effect, after: write) { return }
    effects.append(effect)
  }

  /// Acknowledges the chunks that have been written, so that the sender can continue.
  mutating func acknowledgeChunks() {
    if let reply = receiver.nextReply(hasUnwrittenChunks: snapshotLane.hasUnwrittenChunks) {
      emit(.send(Packet(reply.envelope)), after: reply.write)
    }
  }

  /// Returns the batches to attach to an AppendEntries request, or `nil` if one is corrupt.
  private mutating func attached(
    _ indices: ClosedRange<LogIndex>, with attachment: Attachment
  ) -> [Batch]? {
    if let batches = tail.batches(holding: indices) { return whole(batches, cutTo: indices) }
    guard case .fetched(let fetched) = attachment else {
      preconditionFailure("entries \(indices) to send are neither cached nor fetched")
    }
    return whole(fetched.filter { $0.indices.overlaps(indices) }, cutTo: indices)
  }

  private mutating func whole(
    _ batches: some Collection<StoredBatch>, cutTo indices: ClosedRange<LogIndex>
  ) -> [Batch]? {
    checked { () throws(FormatError) in
      var result: [Batch] = []
      result.reserveCapacity(batches.count)
      for batch in batches { result.append(try batch.cut(to: indices).whole()) }
      return result
    }
  }

  private mutating func fetch(
    _ fetch: FetchID, _ after: LogIndex, _ bytesMax: Int, orSegment: Bool
  ) {
    let first = after + 1
    if orSegment, first < tail.firstIndex, let segment = shippedSegment(behind: after) {
      reactions.append(.offered(fetch, segment))
      return
    }
    guard let source = entries(from: first, through: core.lastPosition.index, bytesMax: bytesMax)
    else {
      // The entry is in a received segment that the log has not adopted yet. The core will retry.
      if receiver.adopting != nil { return reactions.append(.fetched(fetch, last: 0, bytes: 0)) }
      preconditionFailure("entry \(first) to fetch is neither in memory nor on disk")
    }
    fetches.begin(fetch, from: first)
    effects.append(.fetch(fetch, source, bytesMax: bytesMax))
  }

  // MARK: Snapshots

  private mutating func store(_ chunk: FileChunk, with attachment: Attachment) {
    guard case .packet(let packet) = attachment else {
      preconditionFailure("the current event does not carry the chunk to store")
    }
    receiver.write(packet.chunk, at: chunk.offset, of: chunk.shipment.uid, on: &snapshotLane)
  }

  /// Requests a snapshot if the log has grown enough since the previous one.
  mutating func takeSnapshotIfDue() {
    let newest = snapshots.newest
    let last = newest?.position.index ?? 0
    guard !snapshots.isTaking, !receiver.isInstalling,
      schedule.isDue(
        entries: applied - min(applied, last),
        bytes: applied < foundIndex
          ? engine.bytes(behind: last) - engine.bytes(behind: applied) : nil,
        lastBytes: newest?.bytes ?? 0, at: now)
    else { return }
    effects.append(.capture)
  }

  /// Compacts the log after a local snapshot has been published.
  ///
  /// The log keeps the entries after the previous snapshot, which is the fallback if the new one
  /// becomes corrupt. It also keeps recent entries for lagging followers, as the policy specifies.
  mutating func kept(_ info: SnapshotInfo) {
    schedule.kept()
    healer.didVerifySnapshot(info.uid)
    let policy = schedule.policy
    let index = info.position.index
    let policyLimit = max(
      index - min(index, policy.entriesKept), engine.start(ofLast: policy.bytesKept) - 1)
    let fallback = snapshots.fallback(logStart: core.terms.firstIndex)?.index ?? index
    step(.tookSnapshot(info, compact: min(policyLimit, fallback)))
    snapshots.removeObsolete(logStart: core.terms.firstIndex, on: &snapshotLane)
  }

  /// Starts to write the state captured at `index`, if it is more recent than the newest snapshot
  /// or replaces a corrupt one.
  mutating func captured(at index: LogIndex) {
    let newest = snapshots.newest
    guard let (position, configuration) = core.basis(ofSnapshotAt: index), !snapshots.isTaking,
      index > newest?.position.index ?? 0
        || index == newest?.position.index && watch.damaged != nil
    else { return }
    let name = SnapshotName(index: position.index, term: position.term)
    let header = SnapshotHeader(
      group: group, uid: UID(using: &random), name: name,
      configurationIndex: configuration.index,
      configuration: configuration.configuration.encoded)
    snapshots.begin(
      SnapshotInfo(position: position, configuration: configuration, uid: header.uid, bytes: 0))
    schedule.captured()
    effects.append(.save(header))
  }
}
