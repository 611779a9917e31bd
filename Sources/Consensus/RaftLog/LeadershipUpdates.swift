import ServiceLifecycle

/// The changes of a node's `Leadership`, starting with its current value.
///
/// A slow consumer skips to the latest value. The sequence ends when the node stops, the task is
/// cancelled or the task's service shuts down gracefully.
public struct LeadershipUpdates: AsyncSequence, Sendable {
  let node: ClusterNode

  /// Creates an independent iterator.
  public func makeAsyncIterator() -> Iterator { Iterator(node: node) }

  /// An iterator over leadership changes.
  public struct Iterator: AsyncIteratorProtocol {
    fileprivate let node: ClusterNode
    fileprivate var previous: Leadership?

    /// Waits for the next change, or returns `nil` at the end of the sequence.
    public mutating func next(isolation actor: isolated (any Actor)? = #isolation) async
      -> Leadership?
    {
      guard !Task.isShuttingDownGracefully else { return nil }
      let next = await cancelWhenGracefulShutdown { [node, previous] in
        let next = await node.leadershipPublisher.next(after: previous)
        // A service group reports only the service that ends first. If the node has failed, give it
        // time to throw the cause. The group then cancels this task.
        if next == nil, case .failure? = node.outcome { try? await Task.sleep(for: .seconds(5)) }
        return next
      }
      previous = next ?? previous
      return next
    }
  }
}
