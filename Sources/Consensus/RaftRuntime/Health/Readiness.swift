/// Whether a node can serve requests and, if it cannot, why.
///
/// A node is ready if it could have completed a linearizable read within the last few seconds, and
/// neither its disk, its state machine nor the commit index is stuck. It stays ready during an
/// ordinary election, and with a full disk for as long as it can serve reads.
public struct Readiness: Hashable, Sendable, CustomStringConvertible {
  /// A cause of unreadiness. Future versions may add reasons, so a `switch` needs a `default` case.
  public struct Reason: Hashable, Sendable, CustomStringConvertible {
    /// The name of the reason.
    public let description: String

    /// The node has not been run, is opening its log or forming its cluster, or is waiting for its
    /// first contact with a leader.
    public static let starting = Reason(description: "starting")
    /// The node has not been added to the cluster, or has not finished joining.
    public static let joining = Reason(description: "joining")
    /// The node is replaying its log, or its state is several seconds behind the leader's.
    public static let catchingUp = Reason(description: "catchingUp")
    /// The node cannot exchange messages with a leader, or the leader cannot commit.
    public static let noQuorum = Reason(description: "noQuorum")
    /// A read, write or sync of the log has exceeded `NodeConfiguration.stallTimeout`.
    public static let diskStalled = Reason(description: "diskStalled")
    /// A call of the state machine, or a read of the entries for it, has exceeded
    /// `NodeConfiguration.stallTimeout`.
    public static let stateMachineStalled = Reason(description: "stateMachineStalled")
    /// The state machine cannot proceed until unreadable entries have been repaired.
    public static let awaitingRepair = Reason(description: "awaitingRepair")
    /// The node was removed from the cluster.
    public static let removed = Reason(description: "removed")
    /// The node is shutting down gracefully, or has done so.
    public static let shuttingDown = Reason(description: "shuttingDown")
    /// The node has failed. `ClusterNode.run()` throws the cause.
    public static let halted = Reason(description: "halted")
  }

  /// The reason that the node is not ready, or `nil` if it is ready.
  public let reason: Reason?
  /// A human-readable explanation, with a remedy if there is one. The wording may change.
  public let message: String

  package init(_ reason: Reason?, _ message: String) {
    self.reason = reason
    self.message = message
  }

  /// Whether the node can serve requests.
  public var isReady: Bool { reason == nil }
  /// `ready`, or the reason followed by the message.
  public var description: String { reason.map { "\($0): \(message)" } ?? message }
}

extension Readiness {
  package static let ready = Readiness(nil, "ready")
  package static let starting = Readiness(
    .starting,
    "the node is recovering its log or forming its cluster; a new cluster forms only when all "
      + "initial members are running")
  package static let shuttingDown = Readiness(.shuttingDown, "the node was asked to stop")
  package static let removed = Readiness(
    .removed, "this node was removed from the cluster; use another node, and stop this one")
}
