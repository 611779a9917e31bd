public import RaftNode
public import RaftRuntime

/// A state machine without state, for applications that read the committed entries themselves.
public struct NoStateMachine: StateMachine {
  /// Creates the state machine.
  public init() {}

  /// Disables automatic snapshots, because compaction would discard the only copy of the data.
  public static var snapshots: SnapshotPolicy { .onRequest }

  /// Ignores the entry.
  public func apply(_ entry: CommittedEntry) {}
  /// Captures an empty state.
  public func capture() -> StateCapture { { _ in } }
  /// Ignores the snapshot.
  public func restore(_ state: inout StateReader) {}
}
