public import LogFormat

/// An input to `RaftCore.step`.
public enum Event: Sendable {
  /// A message arrived from a peer.
  case received(Envelope)
  /// The clock has reached or passed `RaftCore.deadline`.
  case deadline
  /// Stops the timers of a node without pending requests, until a message or a request arrives.
  ///
  /// The caller takes over failure detection, and must send `wake` if the leader may have failed.
  case sleep
  /// Restarts the timers. A node without a reachable leader campaigns as soon as it may.
  case wake
  /// Limits the cached entries to this many bytes, if that is below `RaftOptions.tailBytesMax`.
  case limitCache(bytes: Int)
  /// Proposes entries for the log. A follower forwards the proposal to the leader.
  case propose(Proposal)
  /// This write and all earlier writes are durable.
  case durable(WriteID)
  /// The entries of the oldest pending write are durable through this index. Reporting this is
  /// optional. It lets a node apply them, which can free the disk space for the others.
  case partlyDurable(through: LogIndex)
  /// A follower's current term and vote are durable, although earlier entries are not. Reporting this
  /// is optional. It lets a follower without space for those entries reply to a new leader.
  case hardStateDurable
  /// Storage failed, so pending writes will never become durable. The node halts.
  case storageFailed(String)
  /// Halts the node.
  case stop(HaltReason)
  /// Reports whether the disk has space for more entries.
  case hasSpace(Bool)
  /// Reports how much space the disk has. The leader admits proposals by the members' reports.
  case space(SpaceReport)
  /// Reports whether the leader's state machine has failed to move the oldest data that it retains.
  case cleanerBlocked(Bool)
  /// The state machine has applied all entries through this index.
  ///
  /// `lastDataIndex` is the last application entry among them, including compacted entries. It is
  /// needed only to check `Proposal.expectedLastIndex`.
  case applied(LogIndex, lastDataIndex: LogIndex = 0)
  /// An `Effect.fetch` completed. It read `bytes` bytes of entries, ending at index `last`.
  case fetched(FetchID, last: LogIndex, bytes: Int)
  /// An `Effect.fetch` found a sealed segment that starts at the requested entry and can be sent as
  /// a file.
  indirect case segmentAvailable(FetchID, SegmentInfo)
  /// Requests the index for a linearizable read (ReadIndex, Raft dissertation 6.4).
  case read(RequestID)
  /// Requests a membership change. Only the leader accepts it.
  case changeMembers(RequestID, MembershipChange)
  /// Requests a leadership transfer to another voter (Raft dissertation 3.10).
  case transferLeadership(RequestID, to: NodeID)
  /// A local snapshot is durable and has been verified.
  ///
  /// The core compacts the log through `compactThrough`, but not past the snapshot's boundary. If
  /// the disk is full, the core compacts through the boundary.
  indirect case snapshotTaken(SnapshotInfo, compactThrough: LogIndex)
  /// Requests log compaction through this index, but not past the latest snapshot. The index may be
  /// past the snapshot's boundary, so the caller must know that the entries are not retained.
  case compact(through: LogIndex)
  /// A committed, unapplied entry is unreadable and cannot be repaired because these peers have
  /// compacted it, or a follower has no space to store it.
  case entryLost(LogIndex, compactedBy: Set<NodeID>? = nil)
  /// Entries in `RecoveredState.unknownConfigurations` have become readable.
  indirect case entriesRepaired(LogSlice)
  /// The leader cannot read the entry at this index, and the members with these incarnations do not
  /// have it. Each of them must have replied in the current term, without a loss record.
  ///
  /// If they form a quorum, the entry was never committed. The leader then steps down and deletes
  /// the entry and all later entries.
  case entryAbsent(LogIndex, from: Set<UID>)
  /// The cluster's initial configuration, which this node lacked, is known. It must be durable if
  /// this node belongs to it.
  indirect case initialConfigurationRestored(Configuration)
  /// This node's storage was rolled back, so it may have lost entries that it acknowledged. The
  /// node becomes a follower and saves a loss record.
  case rolledBack
  /// The driver's reads of the log hang, so followers may never catch up. A leader steps down, and
  /// leaves the next election to the others.
  case readsStalled
  /// A local snapshot is corrupt, so compaction must not rely on it.
  case snapshotCorrupt(UID)
  /// An `Effect.installSnapshot` completed. The snapshot is durable, the log starts after its
  /// boundary and the state machine is restored.
  case snapshotInstalled(UID)
  /// An `Effect.verifySegment` completed. The segment is durable and contains these entries.
  indirect case segmentVerified(UID, LogSlice)
  /// An incoming file failed verification or could not be written.
  case fileTransferFailed(UID)
  /// A local snapshot or segment can no longer be read for sending.
  case fileUnavailable(UID)
  /// A proposal was not forwarded because there is no connection to the leader.
  case notForwarded(RequestID)
  /// Part of a large message arrived, which shows that the peer is alive.
  case receivedPartialMessage(NodeID)
  /// The connection to a peer failed. Messages in flight may have been lost.
  case unreachable(NodeID)
  /// The connections from and to a peer have closed, and a new one has failed. If the peer is the
  /// leader, this node campaigns and votes before its election timeout. A false report is safe.
  case reconnectionFailed(NodeID)
}

/// The metadata of a batch of entries to append atomically.
public struct Proposal: Hashable, Sendable {
  /// The ID under which `Effect.resolve` reports the outcome.
  public var id: RequestID
  /// The number of entries. Must be positive.
  public var count: Int
  /// The size of the batch in bytes.
  public var bytes: Int
  /// If set, the proposal is rejected unless the current term equals this value.
  public var fence: Term?
  /// If set, the proposal is rejected unless the leader's last application entry, which may be
  /// uncommitted, has this index. The index is 0 if there has never been such an entry.
  public var expectedLastIndex: LogIndex?
  /// The kind of the entries. Only `data` entries count as application entries.
  public var kind = EntryKind.data
  package var spaceUse = SpaceUse.growth
  /// The most that applying the entries adds to the state beyond their own size, in bytes.
  package var stateBytes = 0

  /// Creates a proposal, by default without a fence.
  public init(id: RequestID, count: Int, bytes: Int, fence: Term? = nil) {
    self.id = id
    self.count = count
    self.bytes = bytes
    self.fence = fence
  }
}

/// A request to change the cluster configuration (Raft section 6).
public enum MembershipChange: Hashable, Sendable {
  /// Applies the changes in one step if they add or remove at most one voter. Otherwise enters
  /// joint consensus and leaves it automatically.
  case change([MemberChange])
  /// Enters joint consensus, regardless of how many voters change.
  case joint([MemberChange], Configuration.JointTransition)
  /// Leaves joint consensus.
  case leaveJoint
}

/// Matches an `Effect.fetch` with the event that completes it.
public struct FetchID: RawRepresentable, Hashable, Sendable {
  /// The sequence number of the fetch, unique within a boot.
  public var rawValue: UInt64

  /// Creates an ID from a sequence number.
  public init(rawValue: UInt64) { self.rawValue = rawValue }
}
