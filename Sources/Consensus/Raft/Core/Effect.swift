public import LogFormat

/// An action that the caller of `RaftCore.step` must execute.
///
/// Execute effects in order before the next step. For slow operations such as disk I/O, start the
/// operation and report its completion later as an `Event`.
public enum Effect: Sendable {
  /// Append entries to the log, then report `Event.durable`.
  indirect case append(WriteID, Append)
  /// Persist the term and vote, then report `Event.durable`.
  case save(WriteID, HardState)
  /// Send a message.
  ///
  /// If `after` is set, hold the message until that write is durable. Drop it if the write fails.
  case send(Envelope, after: WriteID?)
  /// Read the entries that follow index `after` from disk, for replication to a follower.
  ///
  /// Read as many complete batches as fit in `bytesMax`, and at least one. Then report
  /// `Event.fetched`. If the follower still needs the entries, the core sends them while handling
  /// that event.
  ///
  /// If `allowsSegment` is true and a sealed segment starts at index `after + 1`, the caller may
  /// report `Event.segmentAvailable` instead.
  case fetch(FetchID, for: NodeID, after: LogIndex, bytesMax: Int, allowsSegment: Bool)
  /// Apply entries through this index to the state machine. They are committed and locally durable.
  /// Skip the entries that a restored snapshot already includes.
  case apply(through: LogIndex)
  /// Complete a proposal, membership change or leadership transfer. Emitted exactly once per
  /// request.
  case resolve(RequestID, RequestOutcome)
  /// Serve the read once the state machine has applied this index. The read is then linearizable.
  case readReady(RequestID, at: LogIndex)
  /// Fail the read. The client can safely retry it.
  case readFailed(RequestID, RejectionReason)
  /// Write the file chunk that is attached to the message being processed.
  indirect case storeChunk(FileChunk)
  /// Verify the entire received segment, then report `Event.segmentVerified`.
  indirect case verifySegment(SegmentInfo)
  /// Verify the received snapshot, make the log start after its boundary and restore the state
  /// machine from it. Then report `Event.snapshotInstalled`.
  indirect case installSnapshot(SnapshotInfo)
  /// Delete log entries through this index. A snapshot covers them.
  case compact(through: LogIndex)
  /// Reports the node's role, term and known leader after a transition.
  case roleChanged(RoleKind, Term, leader: NodeID?)
  /// Reports why the leader stepped down, for diagnostics.
  case steppedDown(StepDownReason)
  /// Reports that a follower restarted without an entry that it had acknowledged, for diagnostics.
  /// `present` is its last entry that may match the leader's log. Emitted once per follower boot.
  indirect case followerLostEntries(NodeID, acknowledged: LogPosition, present: LogPosition)
  /// Persist the loss record, or clear it if the value is `nil`.
  case saveLossRecord(LossRecord?)
  /// Delete the entries after this index, then report `Event.durable`.
  case truncate(WriteID, after: LogIndex)
  /// Close the connection to a peer that violated the protocol.
  case protocolViolation(NodeID, ProtocolViolation)
  /// Stop the node. The core no longer participates in the protocol.
  case halt(HaltReason)
}

/// A write that appends entries to the log and replaces any conflicting suffix.
public struct Append: Hashable, Sendable {
  /// The source of the entries' payloads.
  public enum Origin: Hashable, Sendable {
    /// A local proposal.
    case proposal(RequestID)
    /// A follower's proposal, attached to the message being processed.
    case forwarded(NodeID, RequestID)
    /// The no-op entry that a leader appends at the start of its term (Raft section 8).
    case noop
    /// A configuration entry created by this leader.
    case configuration(Configuration)
    /// The AppendEntries request being processed.
    case received
    /// A segment file that was received from the leader and verified. The entire file becomes part
    /// of the log.
    case segment(UID)
  }

  /// Where the caller finds the payloads.
  public var origin: Origin
  /// The metadata of the entries to append.
  public var entries: LogSlice
  /// Whether the same write must first remove existing entries at or after `entries.first`.
  public var truncates: Bool

  /// Creates a write that appends `entries`.
  public init(_ origin: Origin, _ entries: LogSlice, truncates: Bool) {
    self.origin = origin
    self.entries = entries
    self.truncates = truncates
  }
}

/// The outcome of a proposal, membership change or leadership transfer.
public enum RequestOutcome: Hashable, Sendable {
  /// The entries were committed, and the last one is at this position.
  ///
  /// For a leadership transfer, this means only that this node is no longer the leader.
  case done(LogPosition)
  /// The request did not take effect and never will.
  ///
  /// The exception is a leadership transfer that is aborted after the leader has sent TimeoutNow.
  /// The target may still win the election.
  case rejected(RejectionReason)
  /// The request may or may not take effect, for example because the leader changed or its reply
  /// was lost.
  case unknown
}

/// The reason a request was rejected.
public enum RejectionReason: Hashable, Sendable {
  /// The request needs a leader, but this node is not the leader and could not complete the request
  /// through one. `hint` is the leader, if known.
  ///
  /// A read on a follower also fails with this reason if the leader rejects it for any reason.
  case notLeader(hint: NodeID?)
  /// Too many bytes are waiting to be committed, or too many reads are waiting for a read index.
  case overloaded(waiting: Int, limit: Int, unit: LoadUnit)
  /// The proposal's fence does not match the current term.
  case fenced(current: Term)
  /// The last application entry has this index, which is not `Proposal.expectedLastIndex`.
  case unexpectedIndex(last: LogIndex)
  /// A leadership transfer is in progress.
  case transferring(to: NodeID)
  /// The leader has not yet committed an entry in its term (Raft dissertation 6.4). For a
  /// conditional proposal, it must also have applied that entry. If disks are limited, it must
  /// know the space of a quorum.
  case leaderNotReady
  /// The previous membership change, at this index, is not yet committed.
  case changePending(at: LogIndex)
  /// The membership change cannot be applied to the active configuration.
  case invalidChange(ConfigurationError)
  /// The target of a leadership transfer is already the leader or is not a voter. During joint
  /// consensus, the target must be a voter in the new configuration.
  case noSuchVoter(NodeID)
  /// A read or leadership transfer did not complete in time. The limit is one election timeout on
  /// the leader, and two election timeouts for a read on a follower.
  case timedOut
  /// The node has halted.
  case halted(HaltReason)
  /// An entry, or the entire proposal, exceeds the log's size limit in bytes.
  case tooLarge(bytes: Int, limit: Int)
  /// The proposal has more entries than fit in one batch.
  case tooManyEntries(entries: Int, limit: Int)
  /// The disk is full.
  case noSpace
  /// The proposal will fit once a snapshot, a repack or the cleaner has freed space.
  case reclaimingSpace
  /// The proposal exceeds the size, in bytes, for which the disks are large enough.
  case tooLargeForDisk(bytes: Int, limit: Int)
  /// The proposal is empty, has a negative size or would overflow the log index.
  case malformed

  /// The unit of the values in `overloaded`.
  public enum LoadUnit: String, Hashable, Sendable {
    /// Bytes of proposed entries.
    case bytes
    /// Read requests.
    case reads
  }
}

/// A node's role in the Raft protocol.
public enum RoleKind: String, Hashable, Sendable, CaseIterable {
  /// The node replicates a leader's log or is waiting for a leader. Learners also have this role.
  case follower
  /// The node is running a pre-vote and has not incremented its term (Raft dissertation 9.6).
  case preCandidate
  /// The node has incremented its term and is requesting votes.
  case candidate
  /// The node accepts proposals and replicates them to followers.
  case leader
  /// The node has stopped participating in the protocol.
  case halted
}
