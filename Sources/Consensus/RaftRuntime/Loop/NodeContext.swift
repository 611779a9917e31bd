import Raft
import RaftNode

/// The operations of `NodeLoop` that its components may use, on the event loop only.
///
/// Any of these methods can reenter the calling component or stop the node before returning. To
/// avoid overlapping accesses, components are classes and never call these methods while accessing
/// a stored property.
///
/// A component that exists in more than one `NodeStage` normally receives the context as a
/// parameter. A component owned by a single stage may store the context, because leaving that stage
/// breaks the reference cycle.
protocol NodeContext: AnyObject, Sendable {
  var stage: NodeStage { get }

  /// Delivers an event to the node, or queues it if a step is in progress. Does nothing unless the
  /// stage is `member`.
  func step(_ event: consuming NodeEvent)

  /// Halts the node because its state machine threw an error.
  func stateMachineFailed(_ reason: String)

  /// Stops the node immediately and fails all pending requests. Only the first call has an effect.
  func finish(_ error: (any Error)?)
}
