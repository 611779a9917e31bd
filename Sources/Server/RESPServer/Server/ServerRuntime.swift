import LogFormat
import Raft
import RaftLog

/// What the server needs from a node's runtime, apart from proposing commands and reading state.
///
/// `NodeHandle` documents the members, most of which must be used on the event loop.
protocol ServerRuntime: Sendable {
  // For retrying requests, and failing and draining clients.
  var isStopped: Bool { get }
  func retryLater(_ attempt: @escaping () -> Void)
  var outage: Outage? { get }
  func explain(_ error: ReplicatedLogError) -> ReplicatedLogError
  func resign(then completion: @escaping @Sendable () -> Void)

  // For `WAIT` and Sentinel.
  var disconnectedLeader: NodeID? { get }
  var currentStatus: Status? { get }
  var currentReadiness: Readiness? { get }

  // For expiry and log cleaning.
  var time: LogTime { get }
  var leaderTerm: Term? { get }
  func cleaningGoal(slackBytes: Int) -> (bytes: Int, isNeeded: Bool)?
  func setCleanerBlocked(_ isBlocked: Bool)

  // For loading stream records from the log.
  var host: any NodeHost { get }
  var commitIndex: LogIndex { get }
  func pinEntries(from index: LogIndex) -> LogPin
  func readEntries(
    from first: LogIndex, through last: LogIndex,
    _ reply: @escaping @Sendable (Result<CommittedPage, ReplicatedLogError>) -> Void)
}

extension NodeHandle: ServerRuntime {}

extension ClusterNode {
  /// The runtime of a prepared node. Unlike an existential, the opaque type keeps calls direct.
  var runtime: some ServerRuntime { preparedRuntime }
}
