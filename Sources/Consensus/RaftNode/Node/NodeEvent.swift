package import LogBuffers
package import LogFormat
package import LogIO
package import LogStorage
package import Raft

/// An input to `Node.step`.
package enum NodeEvent: Sendable {
  /// A decoded and validated message arrived from the peer with the given incarnation.
  case received(Packet, from: UID)
  /// `Node.deadline` has passed.
  case deadline
  /// A client proposes entries, which are appended atomically.
  case propose(RequestID, [Bytes], ProposalOptions)
  /// A client requests a linearizable read.
  case read(RequestID)
  /// A client requests a membership change.
  case changeMembers(RequestID, MembershipChange)
  /// A client requests a leadership transfer.
  case transferLeadership(RequestID, to: NodeID)
  /// The disk job of an `execute` effect finished. The failure is `nil` on success.
  case jobCompleted(JobID, StepFailure?)
  /// A `fetch` effect finished.
  case fetched(FetchID, Result<[StoredBatch], LogError>)
  /// An entry could not be read, so the node should scrub its segment.
  ///
  /// `isRequired` means that the state machine cannot continue without the entry. A node without
  /// peers halts if a required entry is corrupt.
  case entryUnreadable(LogIndex, isRequired: Bool)
  /// A `scrubSegment` effect finished.
  indirect case segmentScrubbed(UID, Result<SegmentHealth, LogError>)
  /// A `scrubFiles` effect finished.
  indirect case filesScrubbed(Result<[FileScrub.Fault], StorageError>)
  /// A client requests a scrub of the log, its metadata and the snapshots.
  case scrub
  /// See `Event.readsStalled`.
  case readsStalled
  /// See the cases of `Event` with the same names.
  case sleep, wake
  case limitCache(bytes: Int)
  /// The periodic result of `StorageDirectory.measureCapacity`. Without it, the node notices a full
  /// disk only when a write fails.
  case capacityMeasured(Int)
  /// Other groups need space on a shared disk. The node takes a snapshot, and deletes the files that
  /// it can spare. With `endingHolds`, that includes the entries that a reader or the archive lacks.
  case releaseSpace(endingHolds: Bool)
  /// The state machine has applied all entries through this index.
  ///
  /// `firstRetained` is the first index that the log must keep, or `nil` if the state machine
  /// retains no entries. See `Event.applied` for `lastDataIndex`. Only a state machine that
  /// moves retained data has `liveData`.
  case applied(
    LogIndex, firstRetained: LogIndex? = nil, lastDataIndex: LogIndex = 0, liveData: LiveData? = nil
  )
  /// See `Event.cleanerBlocked`.
  case cleanerBlocked(Bool)
  /// The state machine could not capture its state for a snapshot.
  case captureFailed
  /// The driver has raised `Node.firstPinned` or the index of `Node.archiveHold`.
  case unpinned
  /// A peer has reported the removal of this node, or a leader has contacted it again.
  case removalReported(Bool)
  /// The state machine failed to apply an entry or to restore a snapshot.
  case stateMachineFailed(String)
  /// The state machine captured its state at this index. If the node needs the snapshot, it emits
  /// `saveSnapshot` in the same step.
  /// `time` is that of the entry at the index.
  case snapshotCaptured(LogIndex, firstRetained: LogIndex? = nil, time: LogTime? = nil)
  /// A `saveSnapshot` effect finished. The result is the size of the synced file in bytes.
  case snapshotSaved(UID, Result<Int, any Error>)
  /// A `verifySnapshot` effect finished. `isValid` is `nil` after a transient error.
  /// `stateBytes` is the uncompressed size of a valid one, and `boundary` the one in its file.
  case snapshotVerified(UID, isValid: Bool?, stateBytes: Int = 0, boundary: LogPosition? = nil)
  /// A `verifySegment` effect finished. The segment is `nil` if the file does not match the
  /// sender's description.
  indirect case segmentVerified(UID, Result<VerifiedSegment?, LogError>)
  /// A `restoreSnapshot` effect finished.
  case snapshotRestored(UID)
  /// The snapshot or segment file of a `sendChunk` effect can no longer be read.
  case fileUnavailable(UID)
  /// A message was not sent because there is no connection to its recipient.
  indirect case notSent(Envelope)
  /// A peer reports the highest term that it has received from this node's incarnation, possibly
  /// during an earlier boot. If the stored term is lower, the node has lost its hard state. It
  /// saves a loss record and halts.
  case peerObservedTerm(Term)
  /// A peer has seen a boot or an acknowledged entry that this data directory does not contain. The
  /// node steps down if it leads, and writes a loss record.
  case peerObservedRollback(NodeID)
  /// Part of a large message arrived from the peer with the given ID and incarnation.
  case receivedPartialMessage(NodeID, from: UID)
  /// A node of this cluster, which the configuration may not list, has answered a handshake.
  case handshakeCompleted(NodeID)
  /// The connection to a peer was lost.
  case unreachable(NodeID)
  /// See `Event.reconnectionFailed`.
  case reconnectionFailed(NodeID)
  /// The node should halt, finish its pending writes and close the log.
  case close
}
