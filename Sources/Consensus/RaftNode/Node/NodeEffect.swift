// NodeEffect: what whoever runs a node has to do about an event, in order; what takes its time is begun,
// and its end is an event of its own.

package import LogFormat
package import LogIO
package import LogStorage
package import Raft

/// Who carries a job of the disk out. Each lane has one job out at most; lanes run beside each other.
package enum NodeLane: Int, Sendable, CaseIterable {
  /// Batches, manifest edits, votes.
  case writer
  /// Spares, seals, removals.
  case background
  /// Snapshots.
  case snapshots
  /// The state of this node's own machine, while that is written (`SnapshotWriter`).
  case capture
}

package enum NodeEffect: Sendable {
  /// Send a message, now.
  case send(Packet)
  /// Send a message with a part of this file, read as the message says; if that is not there any more, tell with
  /// `fileGone`.
  indirect case sendChunk(Envelope, of: String)
  /// Carry a job out, and tell with `finished`.
  case execute(NodeLane, DiskJob)
  /// Read batches, mostly from the disk, and tell with `fetched`.
  indirect case fetch(FetchID, EntrySource, bytesMax: Int)
  /// Read a segment that another node has sent, and tell with `inspected`.
  indirect case inspect(IncomingSegment)
  /// Look at a segment, for as long as that takes, and tell with `examined`.
  indirect case examine(UID, SegmentScrub)
  /// What became of a proposal, a change of members or a transfer.
  case resolve(RequestID, RequestOutcome)
  /// A read is linearizable as soon as the state machine has applied this index.
  case readReady(RequestID, at: LogIndex)
  case readFailed(RequestID, RejectionReason)
  /// Entries up to here may be applied: `Node.entries(from:)` has them, or says where they lie.
  case apply(through: LogIndex)
  /// A snapshot is due: capture the state machine's state, and tell with `captured`.
  case capture
  /// Write the state that was captured just now behind this header, as `SnapshotWriter` says, and tell with `saved`.
  indirect case save(SnapshotHeader)
  /// Read a snapshot's file, all of it, and tell with `verified` whether it is the one that is named.
  indirect case verify(file: String, SnapshotInfo)
  /// Give the state machine the state of this snapshot, and tell with `restored`.
  case restore(SnapshotName, UID)
  /// This node plays another part from now on.
  case role(RoleKind, Term, leader: NodeID?)
  /// A peer broke the protocol; the connection to it should end.
  case misbehaved(NodeID, ProtocolViolation)
  /// Log or count a notification.
  indirect case report(NodeReport)
  /// This node takes no further part.
  case halt(HaltReason)
  /// The log is closed: nothing more will come of this node.
  case closed
}
