public import LogFormat

/// A message together with its sender, recipient and term.
public struct Envelope: Hashable, Sendable {
  /// The ID of the sender.
  public var from: NodeID
  /// The ID of the recipient.
  public var to: NodeID
  /// The sender's current term (Raft section 5.1).
  ///
  /// A pre-vote also carries the current term here. Its proposed term is in `VoteRequest.term`.
  public var term: Term
  /// The request or reply.
  public var message: Message

  /// Creates an envelope for `message`.
  public init(from: NodeID, to: NodeID, term: Term, _ message: Message) {
    self.from = from
    self.to = to
    self.term = term
    self.message = message
  }
}

/// A request or reply exchanged between Raft nodes.
///
/// The enum is `indirect` because messages are copied often and never mutated.
public indirect enum Message: Hashable, Sendable {
  /// Checks whether the recipient would grant a vote in the next term (Raft dissertation 9.6).
  case preVote(VoteRequest)
  /// The reply to `preVote`.
  case preVoteReply(VoteReply)
  /// A RequestVote request (Raft section 5.2).
  case vote(VoteRequest)
  /// The reply to `vote`.
  case voteReply(VoteReply)
  /// An AppendEntries request (Raft section 5.3). A request without entries is a heartbeat.
  case append(AppendRequest)
  /// The reply to `append`. A follower also sends it to acknowledge an installed snapshot or
  /// segment, or to explain why it ignored a `chunk`.
  case appendReply(AppendReply)
  /// One chunk of a snapshot (InstallSnapshot, Raft section 7) or of a sealed segment.
  case chunk(FileChunk)
  /// The reply to `chunk`.
  case chunkReply(FileChunkReply)
  /// Instructs the recipient to start an election immediately (Raft dissertation 3.10).
  case timeoutNow
  /// A follower's ReadIndex request (Raft dissertation 6.4).
  case read(ReadRequest)
  /// The reply to `read`.
  case readReply(ReadReply)
  /// A proposal that a follower forwards to the leader, with its entries attached.
  case propose(ProposeRequest)
  /// The reply to `propose`.
  case proposeReply(ProposeReply)
  /// Requests intact copies of entries that are corrupt on the sender. The recipient can be in any
  /// role. This message is handled outside `RaftCore`.
  case repair(RepairRequest)
  /// The reply to `repair`.
  case repairReply(RepairReply)
  /// Part of a comparison of the replicas' states, or the traffic between two hosts of many groups.
  /// The runtime defines the contents and handles the message, whose term is 0.
  case runtime(Bytes)
}

/// The arguments of a RequestVote or pre-vote request.
public struct VoteRequest: Hashable, Sendable {
  /// The term of the election. For a pre-vote, this is the candidate's current term plus one.
  public var term: Term
  /// The term and index of the candidate's last log entry.
  public var last: LogPosition
  /// The recipient's incarnation according to the candidate's configuration.
  ///
  /// A recipient with this incarnation may vote even if its own log does not yet list it as a voter
  /// (Raft dissertation 4.1).
  public var voterIncarnation: UID
  /// Whether the election is part of a leadership transfer. If so, recent contact with the leader
  /// does not prevent the recipient from voting.
  public var isTransfer: Bool

  /// Creates a vote or pre-vote request.
  public init(term: Term, last: LogPosition, voterIncarnation: UID, isTransfer: Bool = false) {
    self.term = term
    self.last = last
    self.voterIncarnation = voterIncarnation
    self.isTransfer = isTransfer
  }
}

/// The result of a RequestVote or pre-vote request.
public struct VoteReply: Hashable, Sendable {
  /// The election term, echoed from the request.
  public var term: Term
  /// Whether the sender granted its vote.
  public var isGranted: Bool

  /// Creates a reply for the election in `term`.
  public init(term: Term, isGranted: Bool) {
    self.term = term
    self.isGranted = isGranted
  }
}

/// Identifies a period during which a follower neither restarted nor left the cluster.
///
/// Followers echo the epoch in replies. This lets the leader discard acknowledgements that were
/// sent before the follower restarted, or before it was removed and added again (raft-rs#571).
public struct ReplicationEpoch: Hashable, Sendable {
  /// The index of the configuration entry that added the follower, or 0 if it was already a member
  /// when the leader was elected.
  public var addedAt: LogIndex
  /// The follower's boot, or `nil` if the leader does not know it yet.
  public var boot: Boot?

  /// Creates an epoch. The defaults describe an existing member that has not replied yet.
  public init(addedAt: LogIndex = 0, boot: Boot? = nil) {
    self.addedAt = addedAt
    self.boot = boot
  }
}

/// The arguments of an AppendEntries request (Raft section 5.3).
public struct AppendRequest: Hashable, Sendable {
  /// The position immediately before `entries` (`prevLogTerm` and `prevLogIndex` in the paper).
  public var previous: LogPosition
  /// The entries to append, or `nil` for a heartbeat.
  public var entries: LogSlice?
  /// The leader's commit index.
  public var commit: LogIndex
  /// The follower's epoch as known to the leader.
  public var epoch: ReplicationEpoch
  /// The leader's last index at the time it learned of the follower's current boot.
  ///
  /// A follower clears its loss record once it has durably replicated the log through this index
  /// and has an entry from the leader's term.
  public var firstContactIndex: LogIndex
  /// The last entry that the follower acknowledged in this term, possibly before a restart.
  ///
  /// The follower checks its log for this entry to detect that it has lost acknowledged data.
  public var acknowledged: LogPosition?
  /// The leader's latest ReadIndex round (Raft dissertation 6.4).
  public var round: UInt64
  /// The election timeout that the leader has chosen for the follower. The follower uses its
  /// configured timeout if that is longer.
  public var electionTimeoutMilliseconds: UInt32
  /// The time on the leader's clock, if this is a periodic heartbeat. See `HeartbeatTiming`.
  public var sentAt: Duration?
  /// Whether the leader serves lease reads, and so needs `HeartbeatTiming.voteLease`.
  public var requestsLease: Bool

  /// Creates a request. Omit `entries` to create a heartbeat.
  public init(
    previous: LogPosition, entries: LogSlice? = nil, commit: LogIndex, epoch: ReplicationEpoch,
    firstContactIndex: LogIndex = 0, acknowledged: LogPosition? = nil, round: UInt64 = 0,
    electionTimeoutMilliseconds: UInt32 = 0, sentAt: Duration? = nil, requestsLease: Bool = false
  ) {
    self.previous = previous
    self.entries = entries
    self.commit = commit
    self.epoch = epoch
    self.firstContactIndex = firstContactIndex
    self.acknowledged = acknowledged
    self.round = round
    self.electionTimeoutMilliseconds = electionTimeoutMilliseconds
    self.sentAt = sentAt
    self.requestsLease = requestsLease
  }
}

/// The measurements that a follower returns for a periodic heartbeat.
public struct HeartbeatTiming: Hashable, Sendable {
  /// `AppendRequest.sentAt`, from which the leader computes the round-trip time.
  public var sentAt: Duration
  /// How long the follower will deny votes to other candidates, except during a leadership transfer
  /// (Raft dissertation 6.4.1).
  public var voteLease: Duration
  /// The peak latency of the follower's recent writes, including a write that is in progress.
  public var writeLatency: Duration
  /// The last index that the follower's state machine has applied.
  public var applied: LogIndex

  /// Creates the measurements. A negative `voteLease` is clamped to zero.
  public init(sentAt: Duration, voteLease: Duration, writeLatency: Duration, applied: LogIndex = 0)
  {
    self.sentAt = sentAt
    self.voteLease = max(voteLease, .zero)
    self.writeLatency = writeLatency
    self.applied = applied
  }
}

/// A follower's reply to an AppendEntries request.
public struct AppendReply: Hashable, Sendable {
  /// How the follower handled the request.
  public enum Result: Hashable, Sendable {
    /// The follower's log matches the leader's and is durable through this index.
    case matched(LogIndex)
    /// The consistency check failed because the entry at `previous` is missing or has a different
    /// term. `hint` is the last position at which the two logs can match.
    case rejected(previous: LogIndex, hint: LogPosition)
    /// The request was ignored because it did not carry the follower's current boot.
    case bootMismatch
    /// The request was ignored because its term is lower than the follower's.
    case staleTerm
    /// The follower is alive, but is installing a snapshot or still receiving a large message.
    case busy
    /// The follower lost the committed entry at this index before applying it, and needs a snapshot
    /// that covers the index. Until it has recovered, it accepts no entries from this leader.
    case entryLost(LogIndex)
  }

  /// The outcome of the request.
  public var result: Result
  /// The epoch that the leader sent, with `boot` set to the follower's current boot.
  public var epoch: ReplicationEpoch
  /// The ReadIndex round, echoed from the request, or 0 if this reply confirms no round.
  public var round: UInt64
  /// The measurements, if the request was a periodic heartbeat and this reply was sent at once.
  public var timing: HeartbeatTiming?
  /// The follower's disk space, unless that is unlimited.
  package var space: SpaceReport?

  /// Creates a reply.
  public init(
    _ result: Result, epoch: ReplicationEpoch, round: UInt64 = 0, timing: HeartbeatTiming? = nil
  ) {
    self.result = result
    self.epoch = epoch
    self.round = round
    self.timing = timing
  }
}

/// A file that the leader sends to a follower byte for byte.
public enum TransferFile: Hashable, Sendable {
  /// A state machine snapshot.
  case snapshot(SnapshotInfo)
  /// A sealed log segment that contains only committed entries.
  case segment(SegmentInfo)

  /// The unique ID of the file.
  public var uid: UID {
    switch self {
    case .snapshot(let info): info.uid
    case .segment(let info): info.uid
    }
  }

  /// The file size in bytes.
  public var bytes: Int {
    switch self {
    case .snapshot(let info): info.bytes
    case .segment(let info): info.bytes
    }
  }

  /// The position of the last entry that the file covers.
  public var last: LogPosition {
    switch self {
    case .snapshot(let info): info.position
    case .segment(let info): info.last
    }
  }

  var isSnapshot: Bool { if case .snapshot = self { true } else { false } }
}

/// Describes one chunk of a file transfer. The data is attached outside the core.
public struct FileChunk: Hashable, Sendable {
  /// The file being transferred.
  public var file: TransferFile
  /// The byte offset of the chunk within the file.
  public var offset: Int
  /// The length of the chunk in bytes.
  public var bytes: Int
  /// The follower's epoch as known to the leader.
  public var epoch: ReplicationEpoch
  /// The leader's last index at the time it learned of the follower's current boot.
  public var firstContactIndex: LogIndex

  /// Creates a chunk for a byte range of `file`.
  public init(
    file: TransferFile, offset: Int, bytes: Int, epoch: ReplicationEpoch,
    firstContactIndex: LogIndex
  ) {
    self.file = file
    self.offset = offset
    self.bytes = bytes
    self.epoch = epoch
    self.firstContactIndex = firstContactIndex
  }
}

/// A follower's report on the progress of a file transfer.
public struct FileChunkReply: Hashable, Sendable {
  /// The unique ID of the file.
  public var uid: UID
  /// The number of contiguous bytes received, or `nil` if the follower declines the file.
  ///
  /// If a segment is declined, the leader falls back to AppendEntries. If a snapshot is declined,
  /// the leader checks its own copy for corruption.
  public var received: Int?
  /// The epoch, echoed from the chunk.
  public var epoch: ReplicationEpoch

  /// Creates a reply for the file `uid`.
  public init(uid: UID, received: Int?, epoch: ReplicationEpoch) {
    self.uid = uid
    self.received = received
    self.epoch = epoch
  }
}

/// Identifies a proposal, read, membership change or leadership transfer.
///
/// The caller assigns IDs and must not reuse one within a boot.
public struct RequestID: RawRepresentable, Hashable, Sendable {
  /// The number assigned by the caller.
  public var rawValue: UInt64

  /// Creates an ID from a number that is unique within this boot.
  public init(rawValue: UInt64) { self.rawValue = rawValue }
}

/// A proposal that a follower forwards to the leader.
public struct ProposeRequest: Hashable, Sendable {
  /// The metadata of the proposed entries.
  public var proposal: Proposal
  /// The follower's boot. Request IDs and sequence numbers are unique only within a boot.
  public var boot: Boot
  /// A number that increases with each forwarded proposal. The leader uses it to drop duplicate and
  /// reordered requests. It skips a value once the follower has learned that it must retry.
  public var sequence: UInt64

  /// Creates a request that forwards `proposal`.
  public init(proposal: Proposal, boot: Boot, sequence: UInt64) {
    self.proposal = proposal
    self.boot = boot
    self.sequence = sequence
  }
}

/// The reply to a forwarded proposal.
public struct ProposeReply: Hashable, Sendable {
  /// The ID of the proposal.
  public var id: RequestID
  /// The follower's boot, echoed from the request.
  public var boot: Boot
  /// The outcome of the proposal.
  public var outcome: RequestOutcome

  /// Creates a reply to the proposal `id`.
  public init(id: RequestID, boot: Boot, outcome: RequestOutcome) {
    self.id = id
    self.boot = boot
    self.outcome = outcome
  }
}

/// A request for copies of entries that the sender can no longer read from its own disk.
public struct RepairRequest: Hashable, Sendable {
  /// The index of the first requested entry, or 0 to request the cluster's initial configuration.
  public var first: LogIndex
  /// The index of the last requested entry.
  public var last: LogIndex
  /// Whether the recipient may reply with the intact entries of a batch that is partly corrupt.
  public var acceptsPartialBatch: Bool

  /// Creates a request for the entries `first...last`.
  public init(first: LogIndex, last: LogIndex, acceptsPartialBatch: Bool = false) {
    self.first = first
    self.last = last
    self.acceptsPartialBatch = acceptsPartialBatch
  }
}

/// The reply to a `RepairRequest`.
///
/// The sender attaches as many entries as fit in one message, starting at `first`. It attaches none
/// if they are unavailable.
public struct RepairReply: Hashable, Sendable {
  /// The index of the first requested entry.
  public var first: LogIndex
  /// The sender's last compacted index. Entries up to this index exist only in its snapshots.
  public var compacted: LogIndex
  /// The term of the sender's entry at `first`, even if that entry is corrupt, or 0 if there is
  /// none.
  public var term: Term
  /// Whether the sender may have lost entries, in which case a missing entry proves nothing.
  public var mayHaveLostEntries: Bool
  /// The end of the sender's corrupt entries from `first` on, or 0 if it knows of none.
  public var corruptThrough: LogIndex
  /// The last entry that the sender has applied.
  public var applied: LogIndex

  /// Creates a reply to the request that starts at `first`.
  public init(
    first: LogIndex, compacted: LogIndex, term: Term = 0, mayHaveLostEntries: Bool = false,
    corruptThrough: LogIndex = 0, applied: LogIndex = 0
  ) {
    (self.corruptThrough, self.applied) = (corruptThrough, applied)
    self.first = first
    self.compacted = compacted
    self.term = term
    self.mayHaveLostEntries = mayHaveLostEntries
  }
}

/// A follower's ReadIndex request (Raft dissertation 6.4).
public struct ReadRequest: Hashable, Sendable {
  /// The ID of the read on the follower.
  public var id: RequestID
  /// The follower's boot. Request IDs are unique only within a boot.
  public var boot: Boot

  /// Creates a request for the read `id`.
  public init(id: RequestID, boot: Boot) {
    self.id = id
    self.boot = boot
  }
}

/// The reply to a ReadIndex request.
public struct ReadReply: Hashable, Sendable {
  /// The ID of the read, echoed from the request.
  public var id: RequestID
  /// The follower's boot, echoed from the request.
  public var boot: Boot
  /// The index that the follower must apply before serving the read, or `nil` if the request
  /// failed.
  public var index: LogIndex?

  /// Creates a reply to the read `id`.
  public init(id: RequestID, boot: Boot, index: LogIndex?) {
    self.id = id
    self.boot = boot
    self.index = index
  }
}
