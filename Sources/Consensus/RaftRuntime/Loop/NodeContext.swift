import Raft
import RaftNode

/// The operations of `NodeLoop` that its components may use, on the event loop only.
///
/// Any of these methods can reenter the calling component or stop the node before it returns. The
/// components are therefore classes, and never call them during an access to a stored property.
///
/// A component that outlives a stage receives the context as a parameter. A component that belongs
/// to a stage may store it, because leaving the stage breaks the reference cycle.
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
