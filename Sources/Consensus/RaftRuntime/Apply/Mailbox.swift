import Synchronization

/// A FIFO queue that passes items to another thread with one wake-up per batch.
///
/// The producer that adds an item to an empty mailbox must wake the consumer. Later items share
/// that wake-up.
final class Mailbox<Item: Sendable>: Sendable {
  private let items = Mutex<[Item]>([])

  /// Appends an item, and returns true if the caller must wake the consumer.
  func add(_ item: Item) -> Bool {
    items.withLock { items in
      items.append(item)
      return items.count == 1
    }
  }

  /// Removes and returns all items. The next call of `add` requests another wake-up.
  func takeAll() -> [Item] {
    items.withLock { items in
      defer { items = [] }
      return items
    }
  }
}
