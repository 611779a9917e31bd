package import LogFormat
package import Raft
import RaftNode

/// A `NodeHost` that shares its resources with other groups, and detects failures for a node that
/// sleeps. All calls are on the node's event loop.
package protocol SharedHost: NodeHost {
  /// How long a group stays awake without new entries, or nil if it never sleeps.
  var idleTimeout: Duration? { get }
  /// The lowest version that the group's founders supported, and the hosts that should be members.
  var plan: (foundingVersion: Int?, hosts: [NodeID]) { get }
  /// What this replica's log had committed and synced when its last node stopped, if the host has kept
  /// running since. A log with this incarnation that ends earlier has been rolled back.
  var lastCommit: (incarnation: UID, index: LogIndex)? { get set }
  /// Returns whether packets reach the peer's replica. If that ends, the host reports it.
  func isConnected(to peer: NodeID) -> Bool
  /// Sends a notice, in order with the packets.
  func send(_ notice: SleepNotice, to peer: NodeID)
  func nodeDidChange(isAsleep: Bool)
  func nodeDidChange(_ leadership: Leadership)
  func nodeWasRolledBack()
  /// Calls `NodeHandle.alarmDidFire` soon after the earliest time that was set since its last call.
  func setAlarm(at time: Duration)
  /// Returns the node's share of the disk and of the memory for cached entries, in bytes. A share
  /// lapses when the node sleeps.
  func grant(usedBytes: Int, liveBytes: Int, unsyncedBytes: Int) -> (disk: Int, cache: Int)
}

extension SharedHost {
  /// Returns the index of `lastCommit`, if the node's log has lost that entry without knowing it.
  func missingCommit(of member: OpenMember) -> LogIndex? {
    let status = member.node.status
    guard let (incarnation, index) = lastCommit, incarnation == member.node.incarnation,
      status.last.index < index, status.lossRecord == nil
    else { return nil }
    return index
  }
}

/// What the replicas of a group tell each other about sleep.
package enum SleepNotice: Sendable {
  /// The leader has stopped its heartbeats. Its log is committed, and ends at this position.
  case asleep(LogPosition)
  /// A follower needs heartbeats.
  case awake
}

/// The origin of a group that its hosts have agreed on, which replaces `ClusterBootstrap`.
package enum GroupOrigin: Sendable {
  /// The data directory must already have a log.
  case unknown
  /// A new directory founds the group if `founders` lists its incarnation, and otherwise joins it.
  /// The group is known to have committed a configuration at `settledIndex`.
  case known(UID, founders: [Member], settledIndex: LogIndex)
}
