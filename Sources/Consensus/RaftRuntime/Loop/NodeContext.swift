import Raft
import RaftNode

/// The operations of `NodeDriver` that its components may use, on the event loop only.
///
/// Any of these methods can call back into the calling component, or stop the node, before it
/// returns. Such a callback must not violate Swift's exclusive access rule. Components are
/// therefore classes, and must not call these methods during an access to one of their stored
/// properties.
///
/// The loop retains its components, so a component that stores the context creates a reference
/// cycle. This is safe for a component that belongs to one `NodeStage`, because the loop releases
/// the component when it leaves that stage. Other components normally receive the context as a
/// parameter.
protocol NodeContext: AnyObject, Sendable {
  var stage: NodeStage { get }

  /// Delivers an event to the node, or queues it if a step is in progress. Does nothing unless the
  /// stage is `member`.
  func step(_ event: consuming NodeEvent)

  /// Runs a periodic task after `delay`. If the node sleeps by then, the task waits until it wakes, or
  /// until the time that `deadline` returns.
  func repeatTask(
    after delay: Duration, deadline: @escaping @Sendable () -> Duration?,
    _ task: @escaping @Sendable () -> Void)

  /// Appends an entry that changes nothing, if this node leads. A failure is ignored.
  func proposeTick()

  /// Halts the node because its state machine threw an error.
  func stateMachineFailed(_ reason: String)

  /// Stops the node immediately and fails all pending requests. Only the first call has an effect.
  func finish(_ error: (any Error)?)
}

extension NodeContext {
  func repeatTask(after delay: Duration, _ task: @escaping @Sendable () -> Void) {
    repeatTask(after: delay, deadline: { nil }, task)
  }
}
