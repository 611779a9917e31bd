// What the core asks for, carried out: entries get their bytes, messages their batches.

import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft

extension Node {
  mutating func execute(_ effect: Effect, with attachment: Attachment) {
    switch effect {
    case .append(let write, let append): self.append(write, append, with: attachment)
    case .save(let write, let state):
      request { (engine) throws(LogError) in try engine.save(state) }.map {
        writes.begin(write, $0)
      }
    case .send(let envelope, let write): send(envelope, after: write, with: attachment)
    case .fetch(let fetch, _, let after, let bytesMax, let orSegment):
      self.fetch(fetch, after, bytesMax, orSegment: orSegment)
    case .apply(let index): effects.append(.apply(through: index))
    case .resolve(let id, let outcome): effects.append(.resolve(id, outcome))
    case .readReady(let id, let index): effects.append(.readReady(id, at: index))
    case .readFailed(let id, let refusal): effects.append(.readFailed(id, refusal))
    case .store(let chunk): store(chunk, with: attachment)
    case .install(let info): receiver.stageSnapshot(info, on: &snapshotLane)
    case .inspect(let info):
      receiver.stageSegment(IncomingSegment(info, group: group), on: &snapshotLane)
    case .compact(let index):
      request { (engine) throws(LogError) in try engine.compact(through: index) }
      snapshots.removeObsolete(logStart: index + 1, on: &snapshotLane)
    case .role(let role, let term, let leader): effects.append(.role(role, term, leader: leader))
    case .resigned(let reason): report(.resigned(reason))
    case .mark(let mark):
      request { (engine) throws(LogError) in try engine.save(mark: mark) }
    case .misbehaved(let peer, let violation): effects.append(.misbehaved(peer, violation))
    case .halt(let reason):
      writes.giveUp()
      receiver.dropReply()
      effects.append(.halt(reason))
    }
  }

  mutating func report(_ report: NodeReport) { effects.append(.report(report)) }

  /// Asks something of the engine that the core has made sure of. What is refused all the same is told
  /// to the core like a failed write: once the log has stopped it refuses everything.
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
    var last: Ticket?
    for stored in batches(of: append, with: attachment) {
      // It is asked for once there is room.
      guard !isWaitingForSpace else {
        tail.append(stored)
        continue
      }
      schedule.appended(batch: stored.batch.bytes.count)
      last = request { (engine) throws(LogError) in
        try engine.append(stored.batch, from: stored.indices.lowerBound)
      }
      guard last != nil else { return }
      tail.append(stored)
    }
    if last != nil || isWaitingForSpace { writes.begin(write, last) }
  }

  var isWaitingForSpace: Bool { shortage?.isWaiting ?? false }

  /// The batches that hold the entries of `append`, each cut to what the log takes of it.
  private mutating func batches(
    of append: Append, with attachment: Attachment
  ) -> [StoredBatch] {
    let slice = append.entries
    switch (append.origin, attachment) {
    case (.proposal, .entries(let entries)): return [encoded(entries, slice)]
    case (.forwarded, .packet(let packet)):
      // Decoded and checked when it arrived; it gets its place in the log here, and its bytes anew.
      let entries = checked { () throws(FormatError) in try PayloadBatch(packet.batches[0]) }
      return entries.map { [encoded($0, slice)] } ?? []
    case (.noop, _): return [encoded(PayloadBatch([Bytes()], kind: .noop), slice)]
    case (.configuration(let configuration), _):
      return [encoded(PayloadBatch([configuration.encoded], kind: .configuration), slice)]
    case (.received, .packet(let packet)):
      return checked { () throws(FormatError) in
        var taken: [StoredBatch] = []
        for batch in packet.batches where batch.header.indices.overlaps(slice.indices) {
          let stored = StoredBatch(batch, slice.indices.clamped(to: batch.header.indices))
          taken.append(StoredBatch(try stored.whole(), stored.indices))
        }
        return taken
      } ?? []
    default: preconditionFailure("entries that the event of this step has not brought")
    }
  }

  /// What is made of batches in memory. One that is not any more what it was when it was checked is a
  /// fault of the memory: this node stops, like for one of the disk.
  mutating func checked<T>(_ body: () throws(FormatError) -> T) -> T? {
    do throws(FormatError) {
      return try body()
    } catch {
      refused =
        refused
        ?? LogError(
          .damaged,
          "a batch in memory is not what it was when it was checked (\(error.message)): test this "
            + "machine's memory")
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
    // What this step should have appended may be missing: the node is about to stop.
    guard refused == nil else { return }
    let effect: NodeEffect
    switch envelope.message {
    case .append(let request):
      guard let batches = request.entries.map({ attached($0.indices, with: attachment) }) ?? []
      else { return }
      effect = .send(Packet(envelope, batches: batches))
    case .propose:
      guard case .entries(let entries) = attachment else {
        preconditionFailure("a proposal is passed on, and its entries are not at hand")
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

  /// - Returns: nil if they cannot be had any more.
  private mutating func attached(
    _ indices: ClosedRange<LogIndex>, with attachment: Attachment
  ) -> [Batch]? {
    if let batches = tail.batches(holding: indices) { return whole(batches, cutTo: indices) }
    guard case .fetched(let fetched) = attachment else {
      preconditionFailure("entries \(indices) are sent, and are not at hand")
    }
    return whole(fetched.filter { $0.indices.overlaps(indices) }, cutTo: indices)
  }

  private mutating func whole(
    _ batches: some Collection<StoredBatch>, cutTo indices: ClosedRange<LogIndex>
  ) -> [Batch]? {
    checked { () throws(FormatError) in
      var whole: [Batch] = []
      whole.reserveCapacity(batches.count)
      for batch in batches { whole.append(try batch.cut(to: indices).whole()) }
      return whole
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
      // It is in a segment that is not part of the log yet: whoever lacks it asks again.
      if receiver.adopting != nil { return reactions.append(.fetched(fetch, last: 0, bytes: 0)) }
      preconditionFailure("entry \(first) is wanted: it is neither in memory nor on the disk")
    }
    fetches.begin(fetch, from: first)
    effects.append(.fetch(fetch, source, bytesMax: bytesMax))
  }

  // MARK: Snapshots

  private mutating func store(_ chunk: FileChunk, with attachment: Attachment) {
    guard case .packet(let packet) = attachment else {
      preconditionFailure("a part of a file that no message has brought")
    }
    receiver.write(packet.chunk, at: chunk.offset, of: chunk.shipment.uid, on: &snapshotLane)
  }

  /// Has the state machine captured, if the log has grown enough since the last snapshot.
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

  /// What the state machine's own snapshot holds may leave the log. What is behind the one before it stays, as that
  /// stands in for one that goes bad; and some more for followers that lag.
  mutating func kept(_ info: SnapshotInfo) {
    schedule.kept()
    healer.didVerifySnapshot(info.uid)
    let policy = schedule.policy
    let index = info.position.index
    let wanted = max(
      index - min(index, policy.entriesKept), engine.start(ofLast: policy.bytesKept) - 1)
    let fallback = snapshots.fallback(logStart: core.terms.firstIndex)?.index ?? index
    step(.tookSnapshot(info, compact: min(wanted, fallback)))
    snapshots.removeObsolete(logStart: core.terms.firstIndex, on: &snapshotLane)
  }

  /// The state machine's state goes to the disk, with what has to be said of it.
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
