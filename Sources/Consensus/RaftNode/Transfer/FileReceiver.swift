import LogBuffers
import LogFormat
import LogIO
import LogRecovery
import LogStorage
import Raft

/// Tracks a snapshot or segment from its first chunk until it is part of this node's state.
///
/// One file arrives at a time. A complete file is synced under a temporary name ("staged") and then
/// verified. The log adopts a verified segment by appending the whole file. A verified snapshot is
/// given its final name ("published") and then installed. The next file may start to arrive during
/// these steps, so each step has its own state.
///
/// Invariants:
/// - A chunk is acknowledged only after it has been written. The sender limits the amount of
///   unacknowledged data, so that limit also bounds the chunks in this node's memory.
/// - The file of an accepted segment is kept until the log has adopted it or no longer needs it.
/// - The state machine is restored from a snapshot only after the log has been durably reset.
/// - A published snapshot is always installed, because it replaces the file that the core knows.
struct FileReceiver: ~Copyable {
  /// A chunk reply, and the Raft write that must be durable before it is sent.
  struct Reply {
    var envelope: Envelope
    let write: WriteID?
  }

  private enum Installation {
    case idle
    /// The engine is resetting the log to the boundary of the snapshot.
    case resettingLog(SnapshotInfo, Ticket)
    /// The reset has failed, and will be repeated.
    case awaitingSpace(SnapshotInfo)
    /// The state machine is loading the snapshot.
    case restoring(SnapshotInfo)
  }

  /// The temporary file for incoming chunks, of segments as well as snapshots.
  static let file = DirectoryEvidence.FileNames.receivedFile

  /// The number of bytes to write between syncs of the incoming file. A single large sync at the
  /// end would delay both the log's own syncs and the completion of the transfer.
  private static let syncIntervalBytes = 8 << 20

  private var unsyncedBytes = 0
  /// The file to which a chunk was last written, and how many of its bytes have been written.
  private var written: (uid: UID, bytes: Int)?
  private var heldReply: Reply?
  /// A complete segment that has not been verified yet.
  private var staged: IncomingSegment?
  /// A received segment that the core has accepted but the engine has not yet added to the log. Its
  /// entries cannot be read in the meantime, because they are not in the entry cache.
  private var adopting: VerifiedSegment?
  private var installation = Installation.idle

  // MARK: Chunks

  /// Queues the write of a chunk. A chunk at offset 0 supersedes any incomplete file.
  mutating func write(_ bytes: Bytes, at offset: Int, of uid: UID, on lane: inout SnapshotLane) {
    var steps: [DiskStep] = []
    if offset == 0 {
      lane.cancelChunks()
      steps.append(.create(Self.file, zeros: 0))
      unsyncedBytes = 0
    }
    steps.append(.write(Self.file, bytes, at: offset))
    unsyncedBytes += bytes.count
    if unsyncedBytes >= Self.syncIntervalBytes {
      steps.append(.sync(Self.file))
      unsyncedBytes = 0
    }
    lane.append(steps, for: .writeChunk(uid, end: offset + bytes.count))
  }

  /// Records that a file has been written up to the byte offset `end`.
  mutating func didWrite(_ uid: UID, upTo end: Int) { written = (uid, end) }

  /// Holds back a reply that acknowledges unwritten chunks. It replaces any earlier reply.
  mutating func holdReply(_ envelope: Envelope, after write: WriteID?) {
    heldReply = Reply(envelope: envelope, write: write)
  }

  /// Returns the chunk reply to send, if any. Call this after a `SnapshotLane` job has finished.
  ///
  /// If all chunks have been written, this releases the held reply. Otherwise the reply remains
  /// held, and the result is a copy that acknowledges only the bytes written so far.
  mutating func nextReply(hasUnwrittenChunks: Bool) -> Reply? {
    guard hasUnwrittenChunks else { return heldReply.take() }
    guard var partial = heldReply, case .chunkReply(var reply) = partial.envelope.message,
      let written, written.uid == reply.uid
    else { return nil }
    reply.received = reply.received.map { min($0, written.bytes) }
    partial.envelope.message = .chunkReply(reply)
    return partial
  }

  /// Discards the held reply without sending it.
  mutating func dropReply() { heldReply = nil }

  /// Abandons a file that is invalid or could not be written.
  ///
  /// The file is removed before any other job runs, because the log may need the space.
  mutating func discard(_ uid: UID, on lane: inout SnapshotLane) {
    lane.cancelTransfer(uid)
    lane.prepend([.remove(Self.file)], for: .cleanup)
    dropReply()
    if staged?.info.uid == uid { staged = nil }
  }

  // MARK: Segments

  /// Queues a job that syncs a fully received segment and renames its file. The rename lets the
  /// next transfer reuse the temporary file name while this segment is being verified.
  mutating func stageSegment(_ segment: IncomingSegment, on lane: inout SnapshotLane) {
    staged = segment
    lane.append(
      [.sync(Self.file), .close(Self.file), .rename(Self.file, to: segment.fileName)],
      for: .stageSegment(segment.info.uid))
  }

  /// The segment to verify, or `nil` if it has been discarded or superseded.
  func stagedSegment(_ uid: UID) -> IncomingSegment? { staged?.info.uid == uid ? staged : nil }

  /// Ends a segment's verification. Returns the segment, unless it was discarded or superseded.
  mutating func finishVerification(of uid: UID) -> IncomingSegment? {
    staged?.info.uid == uid ? staged.take() : nil
  }

  /// Returns the metadata of a verified segment's entries, or `nil` if the log cannot adopt it.
  ///
  /// This is the case if its terms or configurations are invalid, or if the log already has a
  /// segment with the same UID. A duplicate UID means that this node has a truncated copy of the
  /// segment, or that the received file has the wrong UID.
  func entries(of segment: VerifiedSegment, _ engine: borrowing LogEngine) -> LogSlice? {
    let info = segment.info
    guard engine.fileName(of: info.uid) == nil else { return nil }
    var decoded: [ConfigurationEntry] = []
    for entry in segment.configurations {
      guard let configuration = try? Configuration(decoding: entry.payload.span) else { return nil }
      decoded.append(ConfigurationEntry(index: entry.index, configuration: configuration))
    }
    return LogSlice(
      info.previous.index + 1...info.last.index, runs: segment.termRuns, bytes: info.bytes,
      configurations: decoded)
  }

  /// Removes a segment's file after verification, unless the core has accepted the segment.
  func removeUnlessAdopting(_ segment: IncomingSegment, on lane: inout SnapshotLane) {
    if adopting?.info.uid != segment.info.uid { lane.remove(segment.fileName) }
  }

  var isAdopting: Bool { if case .some = adopting { true } else { false } }

  /// Adds a segment to the log after the core has accepted its entries.
  ///
  /// - Returns: The ticket of the request, or `nil` if it has to wait or the engine rejects it.
  mutating func adopt(
    _ segment: VerifiedSegment, _ append: Append, isWaitingForSpace: Bool, _ node: inout NodeState
  ) -> Ticket? {
    adopting = segment
    node.entryCache.reset(after: append.entries.last)
    guard !isWaitingForSpace else { return nil }
    if append.truncates {
      let previousIndex = append.entries.first - 1
      node.submit { (engine) throws(LogError) in try engine.truncate(after: previousIndex) }
    }
    return node.submit { (engine) throws(LogError) in try engine.adopt(segment) }
  }

  /// Returns the index after which a retry writes. A waiting segment can be added only as a whole,
  /// even if a failed truncation has left its first entries in the log.
  func retryIndex(matching index: LogIndex) -> LogIndex {
    guard let info = adopting?.info, index < info.last.index else { return index }
    return min(index, info.previous.index)
  }

  /// Resubmits a segment that was waiting for disk space, and returns the request's ticket. Returns
  /// `nil` if no such segment starts at `matchIndex + 1`, or if the engine rejects the request.
  ///
  /// `matchIndex` is the last index at which the engine's log matches the core's log.
  func retryAdoption(after matchIndex: LogIndex, _ node: inout NodeState) -> Ticket? {
    guard let segment = adopting, segment.info.previous.index == matchIndex else { return nil }
    return node.submit { (engine) throws(LogError) in try engine.adopt(segment) }
  }

  /// Ends the adoption once the log contains the segment, or its entries are durable without it.
  mutating func endAdoptionIfDone(_ node: inout NodeState) {
    guard let segment = adopting else { return }
    if node.engine.fileName(of: segment.info.uid) != nil {
      adopting = nil
    } else if node.core.durableIndex >= segment.info.last.index {
      adopting = nil
      node.snapshotLane.remove(segment.fileName)
    }
  }

  // MARK: Snapshots

  /// Queues a job that syncs a fully received snapshot. Verification starts when the job succeeds.
  func stageSnapshot(_ info: SnapshotInfo, on lane: inout SnapshotLane) {
    let snapshot = StagedSnapshot(info: info, origin: .received, file: Self.file)
    lane.append([.sync(Self.file), .close(Self.file)], for: .stageSnapshot(snapshot))
  }

  /// Whether a received snapshot is being installed: either the log is being reset, or the state
  /// machine is being restored.
  var isInstalling: Bool { if case .idle = installation { false } else { true } }

  /// Starts to install a published snapshot by resetting the log to begin after its boundary.
  mutating func install(_ info: SnapshotInfo, _ node: inout NodeState) {
    let ticket = node.submit { (engine) throws(LogError) in
      try engine.reset(after: info.boundary.index, term: info.boundary.term)
    }
    installation = ticket.map { .resettingLog(info, $0) } ?? .idle
  }

  /// Advances the installation to `restoring` if the log reset has become durable.
  ///
  /// - Returns: The snapshot to restore, or `nil` if this call did not advance the installation.
  mutating func beginRestore(_ node: inout NodeState) -> SnapshotInfo? {
    let durableTicket = node.engine.durableTicket
    guard case .resettingLog(let info, let reset) = installation, reset <= durableTicket else {
      return nil
    }
    installation = .restoring(info)
    // If the log contains the snapshot's boundary, it keeps the entries after it.
    if node.core.terms.contains(info.boundary) {
      node.entryCache.trim(before: info.boundary.index + 1)
    } else {
      node.entryCache.reset(after: info.boundary.index)
    }
    return info
  }

  /// Ends the installation and returns its snapshot. Returns `nil` and changes nothing if `uid` was
  /// not being restored.
  mutating func finishInstallation(of uid: UID) -> SnapshotInfo? {
    guard case .restoring(let info) = installation, info.uid == uid else { return nil }
    installation = .idle
    return info
  }

  mutating func cancelInstallation() { installation = .idle }

  /// Handles a reset of the log that has failed for lack of space. If it was only queued behind the
  /// failed request, it is repeated at once, because it frees the space.
  mutating func handle(_ failure: FailedRequests, applied: LogIndex, _ node: inout NodeState) {
    guard case .resettingLog(let info, let reset) = installation,
      failure.tickets.contains(where: { $0.contains(reset) })
    else { return }
    if failure.tickets.contains(where: { $0.lowerBound < reset }) { return install(info, &node) }
    installation = .awaitingSpace(info)
    // The reset would delete these entries too, and a compaction needs no new segment.
    let last = min(
      applied, node.engine.durableIndex, node.engine.lastIndex, info.boundary.index - 1)
    if last >= node.engine.firstIndex {
      node.submit { (engine) throws(LogError) in try engine.compact(through: last) }
    }
  }

  mutating func retryReset(_ node: inout NodeState) {
    if case .awaitingSpace(let info) = installation { install(info, &node) }
  }
}
