package import LogFormat
package import LogIO
package import LogStorage
package import Raft

/// A serial queue for disk jobs. Different lanes run concurrently.
package enum NodeLane: Int, Sendable, CaseIterable {
  /// Writes batches, manifest edits and votes.
  case writer
  /// Preallocates, seals and deletes segments.
  case background
  /// Writes incoming files, and publishes and deletes snapshots.
  case snapshots
  /// Writes a snapshot of the local state machine (see `SnapshotWriter`).
  case capture
}

/// An action that a node requests from its driver.
///
/// The driver executes effects in order. It does not wait for slow operations, but starts them and
/// later reports their completion with a `NodeEvent`.
package enum NodeEffect: Sendable {
  /// Send a message immediately.
  case send(Packet)
  /// Read the chunk that the message describes from the named file, and send it with the message.
  /// Report `fileUnavailable` if the file cannot be read.
  indirect case sendChunk(Envelope, of: String)
  /// Run a disk job on a lane, then report `jobCompleted`.
  case execute(NodeLane, DiskJob)
  /// Read batches from the source, then report `fetched`.
  indirect case fetch(FetchID, EntrySource, bytesMax: Int)
  /// Verify a segment received from a peer, then report `segmentVerified`.
  indirect case verifySegment(IncomingSegment)
  /// Verify or rebuild a local segment, then report `segmentScrubbed`. There is no time limit.
  indirect case scrubSegment(UID, SegmentScrub)
  /// Run the scrub on `FileScrub.lane`, between two disk steps, then report `filesScrubbed`.
  indirect case scrubFiles(FileScrub)
  /// Complete a proposal, membership change or leadership transfer.
  case resolve(RequestID, RequestOutcome)
  /// Serve a linearizable read once the state machine has applied this index.
  case readReady(RequestID, at: LogIndex)
  /// Fail a linearizable read.
  case readFailed(RequestID, RejectionReason)
  /// Apply the entries through this index. `Node.entries(from:through:bytesMax:)` locates them.
  case apply(through: LogIndex)
  /// Capture the state of the state machine, then report `snapshotCaptured`.
  case captureSnapshot
  /// Write this header and the captured state using `SnapshotWriter`, then report `snapshotSaved`.
  indirect case saveSnapshot(SnapshotHeader)
  /// Check that the file is an intact copy of the given snapshot, then report `snapshotVerified`.
  indirect case verifySnapshot(file: String, SnapshotInfo)
  /// Restore the state machine from this snapshot, then report `snapshotRestored`.
  case restoreSnapshot(SnapshotName, UID)
  /// The node's role, term or known leader changed.
  case roleChanged(RoleKind, Term, leader: NodeID?)
  /// A peer violated the protocol. Close the connection to it.
  case protocolViolation(NodeID, ProtocolViolation)
  /// Record a notification in the diagnostic log or the metrics.
  indirect case report(NodeReport)
  /// The node has stopped participating in the cluster.
  case halt(HaltReason)
  /// The shutdown has finished: either the log was closed, or a storage failure prevented a clean
  /// close.
  case closed
}
