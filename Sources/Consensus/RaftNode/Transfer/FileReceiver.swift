import LogBuffers
import LogFormat
import LogIO
import LogStorage
import Raft

/// Tracks a snapshot or segment from its first chunk until it is part of this node's state.
///
/// One file arrives at a time. A complete file is staged (synced under a temporary name) and
/// verified. A segment is then adopted (appended to the log as a file), whereas a snapshot is
/// published (renamed to its final name) and installed. The next file may start to arrive during
/// these steps, so each step has its own state.
///
/// Invariants:
/// - A chunk is acknowledged only after it has been written, so the sender's window bounds the
///   number of chunks in memory.
/// - The file of an accepted segment is kept until the log has adopted it or no longer needs it.
/// - The state machine is restored from a snapshot only after the log has been durably reset.
struct FileReceiver {
  /// A chunk reply, and the Raft write that must be durable before it is sent.
  struct Reply {
    var envelope: Envelope
    let write: WriteID?
  }

  private enum Installation {
    case idle
    /// The engine is resetting the log to the position of the snapshot.
    case resettingLog(SnapshotInfo, Ticket)
    /// The state machine is loading the snapshot.
    case restoring(SnapshotInfo)
  }

  /// The temporary file for incoming chunks, of segments as well as snapshots.
  private static let file = "snapshot.received.tmp"

  /// The incoming file is synced at this interval. Otherwise writeback would start only when the
  /// file is complete, and delay both the log and the end of the transfer.
  private static let syncIntervalBytes = 8 << 20

  private var unsyncedBytes = 0
  /// The written prefix of the most recent file.
  private var written: (uid: UID, bytes: Int)?
  private var heldReply: Reply?
  /// A complete segment that has not been verified yet.
  private var staged: IncomingSegment?
  /// A segment that the core has accepted and the log does not yet contain. Its entries are not in
  /// the entry cache either.
  private(set) var adopting: VerifiedSegment?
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

  /// Returns the reply to send after a job of the lane has finished, if any.
  ///
  /// While chunks are unwritten, the result acknowledges only the written prefix, and the full
  /// reply remains held.
  mutating func nextReply(hasUnwrittenChunks: Bool) -> Reply? {
    guard hasUnwrittenChunks else { return heldReply.take() }
    guard var partial = heldReply, case .chunkReply(var reply) = partial.envelope.message,
      let written, written.uid == reply.uid
    else { return nil }
    reply.received = reply.received.map { min($0, written.bytes) }
    partial.envelope.message = .chunkReply(reply)
    return partial
  }

  /// Drops the held reply, so that its chunks are never acknowledged.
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

  /// Syncs a complete segment and renames it, so that the next file can arrive during verification.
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

  /// Removes a segment's file after verification, unless the core has accepted the segment.
  func removeUnlessAdopting(_ segment: IncomingSegment, on lane: inout SnapshotLane) {
    if adopting?.info.uid != segment.info.uid { lane.remove(segment.fileName) }
  }

  /// Records that the core has accepted a segment.
  mutating func beginAdoption(of segment: VerifiedSegment) { adopting = segment }

  /// Records that the segment's file now belongs to the log.
  mutating func finishAdoption() { adopting = nil }

  /// Removes an accepted segment that a snapshot has superseded.
  mutating func cancelAdoption(on lane: inout SnapshotLane) {
    if let segment = adopting.take() { lane.remove(segment.fileName) }
  }

  // MARK: Snapshots

  /// Syncs a complete snapshot and queues its verification.
  func stageSnapshot(_ info: SnapshotInfo, on lane: inout SnapshotLane) {
    let snapshot = StagedSnapshot(info: info, origin: .received, file: Self.file)
    lane.append([.sync(Self.file), .close(Self.file)], for: .stageSnapshot(snapshot))
  }

  /// Whether a published snapshot is replacing the log and the state of the state machine.
  var isInstalling: Bool { if case .idle = installation { false } else { true } }

  /// Starts to install a published snapshot. `reset` is the engine request that resets the log.
  mutating func beginInstallation(of info: SnapshotInfo, reset: Ticket) {
    installation = .resettingLog(info, reset)
  }

  /// Advances the installation to `restoring` if the log reset has become durable.
  ///
  /// - Returns: The snapshot to restore, or `nil` if this call did not advance the installation.
  mutating func beginRestore(durableTicket: Ticket) -> SnapshotInfo? {
    guard case .resettingLog(let info, let reset) = installation, reset <= durableTicket else {
      return nil
    }
    installation = .restoring(info)
    return info
  }

  /// Returns the installed snapshot, or `nil` if `uid` was not being restored.
  mutating func finishInstallation(of uid: UID) -> SnapshotInfo? {
    guard case .restoring(let info) = installation, info.uid == uid else { return nil }
    installation = .idle
    return info
  }

  mutating func cancelInstallation() { installation = .idle }

  /// Cancels the installation and returns its snapshot if the reset is among the failed requests.
  mutating func cancelInstallation(ifAffectedBy failure: FailedRequests) -> SnapshotInfo? {
    guard case .resettingLog(let info, let reset) = installation,
      failure.tickets.contains(where: { $0.contains(reset) })
    else { return nil }
    installation = .idle
    return info
  }
}
