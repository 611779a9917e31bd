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
    case .save(let write, let hardState):
      state.submit { (engine) throws(LogError) in try engine.save(hardState) }.map {
        writes.begin(write, $0)
      }
    case .truncate(let write, let index):
      state.entryCache.truncate(after: index)
      writes.begin(
        write,
        isWaitingForSpace
          ? nil : state.submit { (engine) throws(LogError) in try engine.truncate(after: index) })
      writes.truncate(after: index)
    case .send(let envelope, let write): send(envelope, after: write, with: attachment)
    case .fetch(let fetch, _, let after, let bytesMax, let allowsSegment):
      self.fetch(fetch, after, bytesMax, allowsSegment: allowsSegment)
    case .apply(let index):
      isCommitHintOutdated = true
      state.effects.append(.apply(through: index))
    case .resolve(let id, let outcome): state.effects.append(.resolve(id, outcome))
    case .readReady(let id, let index): state.effects.append(.readReady(id, at: index))
    case .readFailed(let id, let reason): state.effects.append(.readFailed(id, reason))
    case .storeChunk(let chunk): storeChunk(chunk, with: attachment)
    case .installSnapshot(let info): receiver.stageSnapshot(info, on: &state.snapshotLane)
    case .verifySegment(let info):
      receiver.stageSegment(IncomingSegment(info, group: group), on: &state.snapshotLane)
    case .compact(let index):
      state.submit { (engine) throws(LogError) in try engine.compact(through: index) }
      state.snapshots.removeObsolete(logStart: index + 1, on: &state.snapshotLane)
      archiveHold.didCompact(through: index)
    case .roleChanged(let role, let term, let leader):
      if leader != nil { repairer.peerBecameAvailable() }
      state.effects.append(.roleChanged(role, term, leader: leader))
    case .followerLostEntries(let peer, let acknowledged, let present):
      state.report(.followerLostEntries(peer, acknowledged: acknowledged, present: present))
    case .steppedDown(let reason): state.report(.steppedDown(reason))
    case .saveLossRecord(let record):
      state.submit { (engine) throws(LogError) in try engine.save(lossRecord: record) }
      state.report(.lossRecordChanged(record))
    case .protocolViolation(let peer, let violation):
      state.effects.append(.protocolViolation(peer, violation))
    case .halt(let reason):
      writes.dropHeldMessages()
      receiver.dropReply()
      let record: LossRecord? =
        switch reason {
        case .voteLost(let observed, _):
          LossRecord(term: observed, upperBound: nil).merged(with: core.lossRecord)
        case .inconsistentState: core.lossRecord
        default: nil
        }
      if let record {
        // Save the loss record before halting. Peers may be unable to report the rollback again.
        let ticket = state.submit { (engine) throws(LogError) in
          try engine.save(lossRecord: record)
        }
        pendingHalt = ticket.map { (reason, $0) }
      }
      if pendingHalt == nil { state.effects.append(.halt(reason)) }
    }
  }

  // MARK: Entries

  private mutating func append(_ write: WriteID, _ append: Append, with attachment: Attachment) {
    let slice = append.entries
    if append.truncates { writes.truncate(after: slice.first - 1) }
    if case .segment = append.origin { return adopt(write, append, with: attachment) }
    if append.truncates {
      state.entryCache.truncate(after: slice.first - 1)
      if !isWaitingForSpace {
        state.submit { (engine) throws(LogError) in try engine.truncate(after: slice.first - 1) }
      }
    }
    for stored in batches(of: append, with: attachment) {
      var ticket: Ticket?
      // While the disk is full, only cache the batch. `retryWritesIfDue` submits it later.
      if !isWaitingForSpace {
        didAppend(batchBytes: stored.batch.bytes.count)
        ticket = state.submit { (engine) throws(LogError) in
          try engine.append(stored.batch, from: stored.indices.lowerBound)
        }
        guard ticket != nil else { return }
      }
      state.entryCache.append(stored)
      let last = stored.indices.upperBound
      writes.begin(last == slice.last ? write : nil, ticket, last: last)
    }
  }

  /// Adds a received segment to the log after the core has accepted its entries.
  private mutating func adopt(_ write: WriteID, _ append: Append, with attachment: Attachment) {
    guard case .segment(let segment) = attachment else {
      preconditionFailure("the current event does not carry the segment to adopt")
    }
    didAppend(batchBytes: segment.info.bytes)
    clock.advance(to: segment.lastTime, at: now)
    let ticket = receiver.adopt(segment, append, isWaitingForSpace: isWaitingForSpace, &state)
    if ticket != nil || isWaitingForSpace {
      writes.begin(write, ticket, last: append.entries.lastPosition.index)
    }
  }

  private mutating func didAppend(batchBytes: Int) {
    space.bytesUntilCheck -= schedule.didAppend(batchBytes: batchBytes)
    appendedBytes &+= batchBytes
    if batchBytes >= heldBatchBytesMin { isWriterHeld = true }
  }

  var isWaitingForSpace: Bool { diskFull?.isWaiting ?? false }

  /// Returns the batches that contain the entries of `append`, limited to those entries.
  private mutating func batches(
    of append: Append, with attachment: Attachment
  ) -> [StoredBatch] {
    let slice = append.entries
    switch (append.origin, attachment) {
    case (.proposal, .entries(let entries)): return [encoded(entries, slice)]
    case (.forwarded, .packet(let packet)):
      // The batch was validated on arrival. Re-encode it now that its index and term are known.
      let entries = state.haltingOnCorruption { () throws(FormatError) in
        try PayloadBatch(packet.batches[0])
      }
      return entries.map { [encoded($0, slice)] } ?? []
    case (.noop, _):
      let opening = slice.first == recoveredLastIndex + 1 ? openingPayload : nil
      let prefix = opening ?? noopPayload
      var payload = ByteWriter(capacity: 16)
      payload.bytes(prefix.span)
      payload.u64(boot.epochID(slice.lastPosition.term))
      return [encoded(PayloadBatch([payload.finish()], kind: .noop), slice)]
    case (.configuration(let configuration), _):
      return [encoded(PayloadBatch([configuration.encoded], kind: .configuration), slice)]
    case (.received, .packet(let packet)):
      return state.haltingOnCorruption { () throws(FormatError) in
        var accepted: [StoredBatch] = []
        for batch in packet.batches where batch.header.indices.overlaps(slice.indices) {
          let stored = StoredBatch(batch, slice.indices.clamped(to: batch.header.indices))
          accepted.append(StoredBatch(try stored.trimmedBatch(), stored.indices))
        }
        return accepted
      } ?? []
    default: preconditionFailure("the current event does not carry the entries to append")
    }
  }

  private func encoded(_ entries: PayloadBatch, _ slice: LogSlice) -> StoredBatch {
    let batch = entries.encoded(
      at: slice.first, term: slice.lastPosition.term, time: clock.time(at: now), group: group,
      engine.options.compression)
    return StoredBatch(batch, batch.header.indices)
  }

  // MARK: Messages

  private mutating func send(
    _ envelope: Envelope, after write: WriteID?, with attachment: Attachment
  ) {
    // Drop the message after a fatal storage error. The node is about to halt, and the message may
    // refer to entries that could not be appended.
    guard state.pendingFailure == nil else { return }
    let effect: NodeEffect
    switch envelope.message {
    case .append(let request):
      guard let batches = request.entries.map({ batchesToSend($0.indices, with: attachment) }) ?? []
      else { return }
      effect = .send(
        Packet(envelope, batches: batches, clock: clock.lead(in: envelope.term, at: now)))
    case .propose:
      guard case .entries(let entries) = attachment else {
        preconditionFailure("the current event does not carry the proposal to forward")
      }
      let batch = entries.encoded(
        at: 1, term: 0, time: .epoch, group: group, engine.options.compression)
      effect = .send(Packet(envelope, batches: [batch]))
    case .chunk(let chunk):
      let growth = snapshotGrowthBytes
      switch sender.decide(
        on: chunk, growthBytes: growth, corruptSnapshot: repairer.corruptSnapshot, state)
      {
      case .send(let file): effect = .sendChunk(envelope, of: file)
      case .unavailable: return deferredEvents.append(.fileUnavailable(chunk.file.uid))
      case .beginWaiting:
        space.bytesUntilCheck = 0
        return
      case .keepWaiting: return
      }
    case .chunkReply(let reply)
    where reply.received != nil && state.snapshotLane.hasUnwrittenChunks:
      receiver.holdReply(envelope, after: write)
      return
    default: effect = .send(Packet(envelope))
    }
    emit(effect, after: write)
  }

  private mutating func emit(_ effect: NodeEffect, after write: WriteID?) {
    if let write, writes.hold(effect, after: write) { return }
    state.effects.append(effect)
  }

  /// Acknowledges the chunks that have been written, so that the sender can continue.
  mutating func acknowledgeChunks() {
    if let reply = receiver.nextReply(hasUnwrittenChunks: state.snapshotLane.hasUnwrittenChunks) {
      emit(.send(Packet(reply.envelope)), after: reply.write)
    }
  }

  /// Returns the batches to attach to an AppendEntries request, or `nil` if a batch is corrupt.
  private mutating func batchesToSend(
    _ indices: ClosedRange<LogIndex>, with attachment: Attachment
  ) -> [Batch]? {
    if let batches = state.entryCache.batches(covering: indices) {
      return trimmedBatches(batches, to: indices)
    }
    guard case .fetchCompleted(let fetched) = attachment else {
      preconditionFailure("entries \(indices) to send are neither cached nor fetched")
    }
    return trimmedBatches(fetched.filter { $0.indices.overlaps(indices) }, to: indices)
  }

  private mutating func trimmedBatches(
    _ batches: some Collection<StoredBatch>, to indices: ClosedRange<LogIndex>
  ) -> [Batch]? {
    state.haltingOnCorruption { () throws(FormatError) in
      var result: [Batch] = []
      result.reserveCapacity(batches.count)
      for batch in batches {
        result.append(try batch.clamped(to: indices).trimmedBatch(isFirst: result.isEmpty))
      }
      return result
    }
  }

  private mutating func fetch(
    _ fetch: FetchID, _ after: LogIndex, _ bytesMax: Int, allowsSegment: Bool
  ) {
    let first = after + 1
    if allowsSegment, first < state.entryCache.firstIndex,
      let segment = sender.segment(after: after, in: engine, repairer)
    {
      deferredEvents.append(.segmentAvailable(fetch, segment))
      return
    }
    guard let source = entries(from: first, through: core.lastPosition.index, bytesMax: bytesMax)
    else {
      // A segment received as a file cannot be read until the engine has added it to the log.
      // Report an empty read, so that the core retries later.
      if receiver.isAdopting {
        return deferredEvents.append(.fetched(fetch, last: 0, bytes: 0))
      }
      preconditionFailure("entry \(first) to fetch is neither in memory nor on disk")
    }
    state.fetches.begin(fetch, from: first)
    state.effects.append(.fetch(fetch, source, bytesMax: bytesMax))
  }

  // MARK: Snapshots

  private mutating func storeChunk(_ chunk: FileChunk, with attachment: Attachment) {
    guard case .packet(let packet) = attachment else {
      preconditionFailure("the current event does not carry the chunk to store")
    }
    if chunk.offset == 0, case .snapshot(let info) = chunk.file { makeSpace(forIncoming: info) }
    receiver.write(packet.chunk, at: chunk.offset, of: chunk.file.uid, on: &state.snapshotLane)
  }

  /// Requests a snapshot if the snapshot policy calls for one, unless a snapshot is already being
  /// taken or installed.
  mutating func takeSnapshotIfDue(isAwaited: Bool = false) {
    let newest = snapshots.newest
    let last = newest?.position.index ?? 0
    let reclaimsSpace = hasRetainedEntries && reclaimableIndex != nil
    if reclaimsSpace { compactor.didFindReclaimableSegments(at: now) }
    // The budget counts on the space of the files that are being deleted.
    if budget.isShort || budget.needsSnapshot || space.isYielding, isDeletingFiles {
      space.bytesUntilCheck = 0
      return
    }
    guard !snapshots.isTaking, !receiver.isInstalling,
      schedule.isDue(
        entries: applied - min(applied, last),
        bytes: applied < recoveredLastIndex
          ? engine.bytes(after: last) - engine.bytes(after: applied) : nil,
        lastSnapshotBytes: newest?.bytes ?? 0, retainsEntries: retention.firstIndex != nil,
        reclaimsSpace: reclaimsSpace,
        isUrgent: budget.needsSnapshot || owesSnapshot || sender.needsFreshSnapshot
          || isReplayBroken || isAwaited, at: now)
    else { return }
    state.effects.append(.captureSnapshot)
  }

  /// Compacts the log after a local snapshot has been published, and restarts the transfers that
  /// were waiting for it.
  mutating func didPublishLocalSnapshot(_ info: SnapshotInfo) {
    schedule.didPublish()
    retention.didPublish()
    measureSpace()
    repairer.didPublish(info)
    sender.updateHold(within: space, bytesKept: schedule.policy.bytesKept, &state)
    compact(after: info)
    if let stale = sender.didPublish(info) { step(.fileUnavailable(stale)) }
    state.removeObsoleteSnapshots()
    checkSpace()
    if hasRetainedEntries { takeSnapshotIfDue() }
  }

  /// Starts to write a snapshot of the state captured at `index`.
  ///
  /// The captured state is ignored in these cases:
  /// - Another local snapshot is in progress.
  /// - The core does not allow a snapshot at `index`.
  /// - The state is no more recent than the newest snapshot. As an exception, a corrupt snapshot
  ///   can be replaced by a snapshot at the same index.
  mutating func snapshotCaptured(at index: LogIndex, firstRetained: LogIndex?, time: LogTime?) {
    let newest = snapshots.newest
    guard let (position, configuration) = core.snapshotMetadata(at: index), !snapshots.isTaking,
      index > newest?.position.index ?? 0
        || index == newest?.position.index && repairer.corruptSnapshot != nil
    else { return }
    let name = SnapshotName(index: position.index, term: position.term)
    let header = SnapshotHeader(
      group: group, uid: UID(using: &state.random), name: name,
      configurationIndex: configuration.index,
      configuration: configuration.configuration.encoded,
      boundary: boundary(at: index, firstRetained: firstRetained), time: time ?? clock.time(at: now)
    )
    state.snapshots.begin(
      SnapshotInfo(
        position: position, configuration: configuration, uid: header.uid, bytes: 0,
        boundary: header.boundary, time: header.time))
    schedule.didCapture()
    retention.didCapture()
    makeSpaceForSnapshot()
    state.effects.append(.saveSnapshot(header))
  }

  /// Returns the boundary of a snapshot at `index`, which must be in the log. `firstRetained` comes
  /// from the application, so it is clamped between the previous boundary and the snapshot.
  ///
  /// If retained entries have been compacted, the previous boundary stays, so that the snapshot
  /// shows that it is incomplete without them.
  private func boundary(at index: LogIndex, firstRetained: LogIndex?) -> LogPosition {
    let previous = snapshots.newest?.boundary ?? LogPosition()
    let boundary = min(max(firstRetained ?? .max, previous.index + 1) - 1, index)
    return core.terms.term(at: boundary).map { LogPosition(term: $0, index: boundary) } ?? previous
  }
}
