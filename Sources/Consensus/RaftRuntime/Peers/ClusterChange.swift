package import LogFormat
package import Raft

/// A request to change a cluster's members or its leader. Only the leader accepts it.
package enum ClusterChange: Sendable {
  /// Adds the node at an address, or updates the address of an existing member.
  case add(PeerAddress, as: Suffrage, replacing: NodeID?)
  /// Makes a learner a voter once it has caught up.
  case promote(NodeID)
  case remove(NodeID)
  /// Proposes a membership change as given, without contacting new members first.
  case reconfigure(MembershipChange)
  case transferLeadership(to: NodeID)
}
