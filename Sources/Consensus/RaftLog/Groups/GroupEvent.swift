import Synchronization

/// A change to a replica on one host. Future versions may add cases.
public enum GroupEvent: Sendable {
  /// The replica has opened its log. After a failure, it is a new node.
  case started(GroupIdentity)
  /// The replica has learned of another leader, or knows of none.
  case leadershipChanged(GroupIdentity, Leadership)
  /// The replica has stopped or cannot start. The host keeps trying, unless it is `inconsistent`.
  case failed(GroupIdentity, any Error)
  /// The replica's files have been deleted, because the group was deleted or moved.
  case removed(GroupIdentity)
  /// The consumer has fallen behind, and has missed events. `GroupHost.status()` has the current state.
  case overflow
}

/// Passes a host's events to any number of consumers.
final class EventPublisher: Sendable {
  private typealias Consumer = AsyncStream<GroupEvent>.Continuation

  /// Nil once the host has stopped.
  private let consumers = Mutex<[Consumer]?>([])

  func subscribe() -> AsyncStream<GroupEvent> {
    let (stream, consumer) = AsyncStream<GroupEvent>.makeStream(
      bufferingPolicy: .bufferingNewest(65_536))
    consumer.onTermination = { [self] _ in consumers.withLock { $0?.removeAll { $0 == consumer } } }
    if consumers.withLock({ $0?.append(consumer) }) == nil { consumer.finish() }
    return stream
  }

  func publish(_ event: GroupEvent) {
    for consumer in consumers.withLock({ $0 }) ?? [] {
      if case .dropped = consumer.yield(event) { consumer.yield(.overflow) }
    }
  }

  func finish() { for consumer in consumers.withLock({ $0.take() }) ?? [] { consumer.finish() } }
}
