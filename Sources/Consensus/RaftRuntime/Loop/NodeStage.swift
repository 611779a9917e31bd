import Raft
import RaftNode

/// The lifecycle of a node. A node advances in this order, and can stop in any stage.
enum NodeStage {
  case idle
  /// The node is bootstrapping a cluster, looking for one to join, or recovering its log.
  case starting(NodeStartup)
  /// The log is open and belongs to a cluster, whose configuration may not include this node.
  case member(OpenMember)
  case stopped(HaltReason)

  var startup: NodeStartup? {
    if case .starting(let startup) = self { startup } else { nil }
  }

  var member: OpenMember? {
    if case .member(let member) = self { member } else { nil }
  }

  var isStopped: Bool {
    if case .stopped = self { true } else { false }
  }

  /// Whether the log is open and the node is a member that has finished joining the cluster.
  ///
  /// While this is false, proposals and linearizable reads are rejected. Otherwise they could wait
  /// for a long time, because a joining node is still catching up and a non-member receives no
  /// entries.
  var isActiveMember: Bool {
    if case .member(let member) = self { member.node.isActiveMember } else { false }
  }

  /// The reason to report for a request that the node cannot accept in this stage.
  var rejection: RejectionReason {
    switch self {
    case .idle, .starting: .notLeader(hint: nil)
    case .member(let member): .notLeader(hint: member.node.status.leader)
    case .stopped(let reason): .halted(reason)
    }
  }
}
