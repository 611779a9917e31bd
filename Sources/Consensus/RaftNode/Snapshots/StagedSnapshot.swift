import LogFormat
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
  /// The boundary in the verified file. The leader announces a later one if its log starts there, but
  /// the state still needs the entries after this one.
  var storedBoundary: LogPosition?
}
