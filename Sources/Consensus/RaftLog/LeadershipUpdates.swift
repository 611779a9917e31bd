import ServiceLifecycle

/// The changes of a node's `Leadership`, starting with its current value.
///
/// A slow consumer skips to the latest value. The sequence ends when the node stops, the task is
/// cancelled or the task's service shuts down gracefully.
public struct LeadershipUpdates: AsyncSequence, Sendable {
  let publisher: LeadershipPublisher

  /// Creates an independent iterator.
  public func makeAsyncIterator() -> Iterator { Iterator(publisher: publisher) }

  /// An iterator over leadership changes.
  public struct Iterator: AsyncIteratorProtocol {
    fileprivate let publisher: LeadershipPublisher
    fileprivate var previous: Leadership?

    /// Waits for the next change, or returns `nil` at the end of the sequence.
    public mutating func next(isolation actor: isolated (any Actor)? = #isolation) async
      -> Leadership?
    {
      guard !Task.isShuttingDownGracefully else { return nil }
      let next = await cancelWhenGracefulShutdown { [publisher, previous] in
        await publisher.next(after: previous)
      }
      previous = next ?? previous
      return next
    }
  }
}
