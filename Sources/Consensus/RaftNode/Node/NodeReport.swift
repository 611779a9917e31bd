package import LogFormat
package import LogIO
package import LogStorage
package import Raft

/// A notification for logs and metrics. The node needs no action or reply from its driver.
package enum NodeReport: Sendable {
  /// A file is corrupt, for the given reason. `missing` lists the unreadable entries, which the
  /// node requests from its peers.
  case corrupt(file: String, String, missing: [ClosedRange<LogIndex>])
  /// A corrupt file has been replaced or is no longer needed.
  case repaired(file: String)
  /// Repeated attempts have found no reachable intact copy of these entries. The node keeps trying.
  case unrepairable(file: String, ClosedRange<LogIndex>)
  /// The node is writing this loss record, or is clearing its loss record if the value is `nil`.
  case lossRecordChanged(LossRecord?)
  /// This node has stepped down as leader.
  case steppedDown(StepDownReason)
  /// A peer's incarnation differs from the configured one, for example after its disk was wiped.
  /// Its votes and acknowledgements are ignored until an operator replaces the member.
  case incarnationMismatch(NodeID, UID)
  /// A follower restarted without an entry that it had acknowledged to this leader. `present` is
  /// its last entry that may match the leader's log.
  case followerLostEntries(NodeID, acknowledged: LogPosition, present: LogPosition)
  /// A peer has shown that this node's data directory was rolled back to an earlier boot.
  case rolledBack(witness: NodeID)
  /// The disk is full, the quota is reached, or a new segment could not be created. If the node
  /// is the leader, it rejects the proposals that do not free space.
  case diskFull(LogError)
  /// The disk is no longer full.
  case diskSpaceAvailable
  /// A snapshot could not be written, verified or removed, or a file operation on an incoming
  /// segment failed. The string gives the reason. A failed sync halts the node. After other
  /// failures, the file is created or transferred again if it is still needed.
  case snapshotFailed(String)
  /// A background file operation failed, but the log remains usable. Pass the error to
  /// `StorageReporter`.
  case storageWarning(StorageError)
}
