import ServiceLifecycle

/// A value that is derived from a node's state: its current value, and then its newest value after
/// the node has applied more entries. Create it with `ReplicatedStateMachine.observe`.
///
/// Each element is a local read that starts only when the consumer asks for it. Nothing is
/// buffered, so a slow consumer skips values and never delays the node. Values can repeat, because
/// not every entry changes them.
///
/// The sequence waits through elections, partitions and stalls, which `ClusterNode.readiness()`
/// reports. It ends when you stop the node or the task's service shuts down gracefully. It throws the
/// errors of its closure, and `ReplicatedLogError` if the node fails or is removed from the
/// cluster, or if the task is cancelled.
///
/// A new node has no value until it has received the cluster's initial state.
public struct StateUpdates<Value: Sendable>: AsyncSequence, Sendable {
  let node: ClusterNode
  /// Reads the local state. The result holds the closure's error, which must not cause a retry.
  let read: @Sendable () async throws(ReplicatedLogError) -> Result<Value, any Error>

  /// Creates an independent iterator.
  public func makeAsyncIterator() -> Iterator { Iterator(updates: self) }

  /// Reads once the entry at `index` has arrived. Also returns the last index that had arrived.
  private func value(reflecting index: LogIndex) async throws(ReplicatedLogError)
    -> (index: LogIndex, value: Result<Value, any Error>)
  {
    while true {
      do throws(ReplicatedLogError) {
        let readable = try await node.request(nil) { (runtime) throws(ReplicatedLogError) in
          try await runtime.waitUntilReadable(index, timeout: nil)
        }
        return (readable, try await read())
      } catch {
        guard error.code == .notLeader, !error.isFromRemovedNode else { throw error }
        try? await node.preparedRuntime.waitForRetry()
      }
    }
  }

  /// An iterator over the values.
  public struct Iterator: AsyncIteratorProtocol, Sendable {
    fileprivate let updates: StateUpdates
    /// The first entry that the previous value may not have reflected.
    fileprivate var nextIndex: LogIndex = 0

    /// Waits for the next value, or returns `nil` at the end of the sequence.
    public mutating func next(isolation actor: isolated (any Actor)? = #isolation) async throws
      -> Value?
    {
      guard !Task.isShuttingDownGracefully else { return nil }
      // `cancelWhenGracefulShutdown` starts a task on the global executor, which a simulated
      // cluster does not control.
      let shutdown = Promise<Void, Never>()
      let result = await withGracefulShutdownHandler { [updates, nextIndex] in
        await cancellable {
          try await updates.value(reflecting: nextIndex)
        } when: {
          await shutdown.resultUnlessCancelled() != nil
        }
      } onGracefulShutdown: {
        shutdown.complete(.success(()))
      }
      // A shutdown may have cancelled the wait or the closure's query.
      guard !Task.isShuttingDownGracefully else { return nil }
      if case .failure(let error as ReplicatedLogError) = result, error.code == .stopped,
        updates.node.hasShutDown
      {
        return nil
      }
      let (index, value) = try result.get()
      nextIndex = index + 1
      return try value.get()
    }
  }
}
