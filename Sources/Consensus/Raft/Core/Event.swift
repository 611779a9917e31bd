// Event: what happens to a node. One at a time goes into `RaftCore.step`.

public import LogFormat

public enum Event: Sendable {
  /// A message arrived.
  case received(Envelope)
  /// The time of `RaftCore.deadline` has come, or more.
  case deadline
  /// Entries that somebody wants in the log.
  case propose(Proposal)
  /// This write, and all before it, are on the disk.
  case durable(WriteID)
  /// The disk failed; nothing that is not durable yet will ever be.
  case storageFailed(String)
  /// This node shall take no further part.
  case stop(HaltReason)
  /// Whether there is room on the disk for more entries.
  case hasSpace(Bool)
  /// The state machine has everything up to here.
  case applied(LogIndex)
  /// Entries that a `fetch` asked for.
  case fetched(FetchID, last: LogIndex, bytes: Int)
  /// What a `fetch` asked for begins a sealed segment, which can be sent as it is.
  indirect case offered(FetchID, SegmentInfo)
  /// At which index is a read linearizable?
  case read(RequestID)
  case changeMembers(RequestID, MembershipChange)
  /// Another voter shall lead.
  case transfer(RequestID, to: NodeID)
  /// The state machine's state is on the disk, was read back, and holds what it should: the log may forget entries up
  /// to `compact`, and all that it holds where the disk is full.
  indirect case tookSnapshot(SnapshotInfo, compact: LogIndex)
  /// Entries up to here are of no use any more: the log lets go of them, as far as the newest snapshot holds them.
  case compact(through: LogIndex)
  /// This entry, which is committed and not applied yet, cannot be read any more, and the others have it in snapshots alone.
  case lacks(LogIndex)
  /// A snapshot of this node is not what was written: the log must not need it.
  case snapshotCorrupt(UID)
  /// The snapshot that an `install` names is on the disk, the log begins behind it, and the state
  /// machine has it.
  case installed(UID)
  /// The segment that an `inspect` names holds these entries, and is on the disk.
  indirect case arrived(UID, LogSlice)
  /// A file that was received is not what it was said to be, or could not be written.
  case shipmentFailed(UID)
  /// The snapshot or segment of this name cannot be read any more.
  case fileGone(UID)
  /// A proposal that was to be passed on never left: there is no connection to the leader.
  case notForwarded(RequestID)
  /// Something long that a peer says is arriving.
  case hears(NodeID)
  /// The connection to a peer broke: what was on its way to it may be lost.
  case unreachable(NodeID)
}

/// Entries for the log, all of them or none.
public struct Proposal: Hashable, Sendable {
  public var id: RequestID
  /// How many.
  public var count: Int
  /// Bytes of the batch that holds them.
  public var bytes: Int
  /// They are refused unless this is the current term.
  public var fence: Term?

  public init(id: RequestID, count: Int, bytes: Int, fence: Term? = nil) {
    self.id = id
    self.count = count
    self.bytes = bytes
    self.fence = fence
  }
}

public enum MembershipChange: Hashable, Sendable {
  /// In one step where that is safe, through a joint configuration that ends by itself where not.
  case change([MemberChange])
  /// Through a joint configuration, which ends as it is said here.
  case joint([MemberChange], Configuration.JointTransition)
  /// Ends the joint configuration.
  case leaveJoint
}

/// Names a request for entries that are not in memory any more.
public struct FetchID: RawRepresentable, Hashable, Sendable {
  public var rawValue: UInt64

  public init(rawValue: UInt64) { self.rawValue = rawValue }
}
