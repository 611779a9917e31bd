// NodeEvent: what happens to a node. One at a time goes into `Node.step`.

package import LogBuffers
package import LogFormat
package import LogIO
package import LogStorage
package import Raft

package enum NodeEvent: Sendable {
  /// A message arrived, decoded and checked, from the directory of this incarnation.
  case received(Packet, from: UID)
  /// The time of `Node.deadline` has come, or more.
  case deadline
  /// Entries that somebody wants in the log, all of them or none.
  case propose(RequestID, [Bytes], fence: Term?)
  case read(RequestID)
  case changeMembers(RequestID, MembershipChange)
  case transfer(RequestID, to: NodeID)
  /// A job of the disk was carried out, or failed.
  case finished(JobID, StepFailure?)
  /// A `fetch` has ended.
  case fetched(FetchID, Result<[StoredBatch], LogError>)
  /// An entry of the log could not be read. It is looked at; a node that is alone ends if it is damaged, and vital: the
  /// state machine cannot go on without it.
  case unreadable(LogIndex, isVital: Bool)
  /// An `examine` has ended.
  indirect case examined(UID, Result<SegmentHealth, LogError>)
  /// All of the log shall be read, and the newest snapshot, to find what is damaged.
  case scrub
  /// The state machine has everything up to here.
  case applied(LogIndex)
  /// The state machine could not apply an entry, or take a snapshot's state.
  case stateMachineFailed(String)
  /// The state machine's state as of this entry can be written, if `save` asks for that now.
  case captured(LogIndex)
  /// What `save` asked for is synced, in so many bytes; or failed.
  case saved(UID, Result<Int, any Error>)
  /// A snapshot's file was read back: is it what it should be?
  case verified(UID, isSound: Bool)
  /// An `inspect` has ended: with nothing for what is not the segment that it was said to be.
  indirect case inspected(UID, Result<VerifiedSegment?, LogError>)
  /// The state machine has the state of the snapshot of this name.
  case restored(UID)
  /// The file of a snapshot or of a segment cannot be read any more.
  case fileGone(UID)
  /// A message never left: there is no connection to whom it was for.
  indirect case notSent(Envelope)
  /// A peer has heard this directory speak in this term, now or in an earlier life.
  case wasHeard(Term)
  /// Something long that a directory says in the name of a peer is arriving.
  case hears(NodeID, from: UID)
  /// The connection to a peer broke.
  case unreachable(NodeID)
  /// This node shall stop: what it was asked to write is finished, and the log closed.
  case close
}
