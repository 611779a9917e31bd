public import RaftNode
public import RaftRuntime

/// A state machine without state, for applications that read the committed entries themselves.
public struct NoStateMachine: StateMachine {
  /// Creates the state machine.
  public init() {}

  /// Disables automatic snapshots. This state machine's snapshots are empty, so compacting the log
  /// after a snapshot would discard entries that are stored nowhere else.
  public static var snapshots: SnapshotPolicy { .onRequest }

  /// Ignores the entry.
  public func apply(_ entry: CommittedEntry) {}
  /// Captures an empty state.
  public func capture() -> StateCapture { { _ in } }
  /// Ignores the snapshot.
  public func restore(_ state: inout StateReader) {}
}
