import Raft

/// A complete snapshot in a temporary file, which has yet to be verified and published.
struct StagedSnapshot {
  enum Origin {
    /// Taken of this node's state machine.
    case local
    /// Received from the leader.
    case received
  }

  let info: SnapshotInfo
  let origin: Origin
  /// The name of the temporary file.
  let file: String
}
