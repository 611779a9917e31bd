// NoStateMachine: for a log that is read, and builds no state here.

public import RaftNode

/// What is committed is all that there is of an entry.
public struct NoStateMachine: StateMachine {
  /// It has everything, always.
  public init() {}

  /// The log is all that there is: nobody throws it away unasked.
  public static var snapshots: SnapshotPolicy { .onRequest }

  public func apply(_ entry: CommittedEntry) {}
  public func capture() -> StateCapture { { _ in } }
  public func restore(_ state: inout StateReader) {}
}
