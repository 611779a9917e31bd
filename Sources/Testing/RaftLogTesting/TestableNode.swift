public import RaftLog

/// A node that a `TestCluster` can run: a `ReplicatedLog` or a `ReplicatedStateMachine`.
public protocol TestableNode: ClusterNode {}

// If `TestCluster` required the class itself, Swift would infer `ClusterNode` instead of the
// subclass from a closure with several statements.
extension ReplicatedLog: TestableNode {}
extension ReplicatedStateMachine: TestableNode {}
